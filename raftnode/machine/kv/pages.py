"""The packed records of a store, found by key and read in the order of the keys: a list of small dicts.

    starts     b""            b"f"           b"r"
    pages      {b, a, d}      {k, f, h}      {z, r}        each holds the keys from its start to the next one's

A page is sorted when it is read. One large dict with a sorted list of its keys takes longer for a new key, and twice
as long to read in order, because neighboring keys are far apart in memory.

While a snapshot or a digest is under way, a page that it has not read yet is copied before it changes. This happens
once for a page, and costs far less than to keep the former record of each key that is written.
"""

from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Iterator
from typing import Final

PAGE_KEYS_MAX: Final = 340
"""A dict with 512 slots holds one more, and a dict with 256 slots holds 170: half a page takes half the memory."""


class PagesLeft:
    """The pages of a store that are still to be read, in the order of their keys. Each is given once."""

    __slots__ = ("_pages", "ids")

    def __init__(self, pages: list[dict[bytes, bytes]]) -> None:
        self._pages = pages[::-1]
        self.ids = set(map(id, pages))

    def __len__(self) -> int:
        return len(self._pages)

    def pop(self) -> dict[bytes, bytes]:
        """Give the next page, which may change from now on: read it at once."""
        page = self._pages.pop()
        self.ids.remove(id(page))
        return page

    def clear(self) -> None:
        """Give up the rest."""
        self._pages.clear()
        self.ids.clear()


class Pages:
    """Packed records by key."""

    __slots__ = ("_pages", "_protected", "_starts")

    def __init__(self, records: Iterable[tuple[bytes, bytes]] = ()) -> None:
        """Keys and records in the order of the keys."""
        self._starts = [b""]
        self._pages: list[dict[bytes, bytes]] = [{}]
        self._protected: list[set[int]] = []
        """The ids of the pages that are copied before they change: a set for each reader, empty when that is done."""
        self.extend(records)

    def __len__(self) -> int:
        return sum(map(len, self._pages))

    def read_all(self) -> PagesLeft:
        """Return all pages. They stay as they are now, whatever changes, until they are read or given up."""
        pages = PagesLeft(self._pages)
        self._protected = [ids for ids in self._protected if ids] + [pages.ids]
        return pages

    def page_of(self, key: bytes) -> dict[bytes, bytes]:
        """Return the page in which to add or remove `key`. `split()` it if it then has over PAGE_KEYS_MAX keys."""
        at = bisect_right(self._starts, key) - 1
        if self._protected:
            self._unshare(at)
        return self._pages[at]

    def _unshare(self, at: int) -> None:
        """Replace a page by a copy if a reader still needs it, and forget the readers that are done."""
        for ids in self._protected:
            if id(self._pages[at]) in ids:
                self._pages[at] = self._pages[at].copy()
            elif not ids:
                self._protected = [ids for ids in self._protected if ids]

    def get(self, key: bytes) -> bytes | None:
        """Return the record of `key`, if there is one."""
        return self._pages[bisect_right(self._starts, key) - 1].get(key)

    def put(self, key: bytes, packed: bytes) -> None:
        """Add or replace the record of `key`."""
        page = self.page_of(key)
        page[key] = packed
        if len(page) > PAGE_KEYS_MAX:
            self.split(key)

    def split(self, key: bytes) -> None:
        """Make two pages of the one that `key` is in."""
        at = bisect_right(self._starts, key) - 1
        page = self._pages[at]
        keys = sorted(page)
        middle = len(keys) // 2
        self._pages[at : at + 1] = [{k: page[k] for k in keys[:middle]}, {k: page[k] for k in keys[middle:]}]
        self._starts.insert(at + 1, keys[middle])

    def delete(self, key: bytes) -> None:
        """Remove `key`, which is there."""
        page = self.page_of(key)
        del page[key]
        if not page and len(self._pages) > 1:
            at = bisect_right(self._starts, key) - 1
            del self._pages[at], self._starts[at]
            self._starts[0] = b""

    def extend(self, records: Iterable[tuple[bytes, bytes]]) -> None:
        """Add records whose keys are above all that are there, in their order."""
        page = self._pages[-1]
        for key, packed in records:
            if len(page) >= PAGE_KEYS_MAX:
                page = {}
                self._pages.append(page)
                self._starts.append(key)
            page[key] = packed

    def read_from(self, start: bytes) -> tuple[dict[bytes, bytes], list[bytes], bytes | None]:
        """Return the page that `start` lies in, its keys from there on in order, and where the next page begins."""
        at = bisect_right(self._starts, start) - 1
        keys = sorted(self._pages[at])
        following = self._starts[at + 1] if at + 1 < len(self._starts) else None
        return self._pages[at], keys[bisect_left(keys, start) :], following

    def items_from(self, start: bytes) -> Iterator[tuple[bytes, bytes]]:
        """Give the keys from `start` on with their records, in order. Nothing may change until the last is read."""
        following: bytes | None = start
        while following is not None:
            page, keys, following = self.read_from(following)
            for key in keys:
                yield key, page[key]
