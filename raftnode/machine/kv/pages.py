"""The packed records of a store, found by key and read in the order of the keys: a list of short sorted lists.

    starts                    b"f"           b"r"
    pages      [a, b, d]      [f, h, k]      [r, z]        each holds the keys up to the next one's start

While a snapshot or a digest is under way, a page that it has not read yet is copied before it changes. This happens
once for a page, and costs far less than to keep the former record of each key that is written.
"""

from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Iterator
from itertools import chain
from typing import Final

from raftnode.machine.kv.record import (
    ABOVE,
    ESCAPED_ZERO,
    NAME_END,
    NUMBERS_AT,
    ZERO,
    key_of,
    name_of,
    numbers_at,
    pack_numbers,
)

PAGE_KEYS_MAX: Final = 256

OVERHEAD_BYTES: Final = 126
"""What a record counts beyond its length. It is an average: a node needs about half of it, and a gateway twice."""


class PagesLeft:
    """The pages of a store that are still to be read, in the order of their keys. Each is given once."""

    __slots__ = ("_pages", "ids")

    def __init__(self, pages: list[list[bytes]]) -> None:
        self._pages = pages[::-1]
        self.ids = set(map(id, pages))

    def __len__(self) -> int:
        return len(self._pages)

    def pop(self) -> list[bytes]:
        """Give the records of the next page."""
        page = self._pages.pop()
        self.ids.remove(id(page))
        # From now on, the store may change the page itself.
        return page.copy()

    def clear(self) -> None:
        """Give up the rest."""
        self._pages.clear()
        self.ids.clear()


class Pages:
    """Packed records by key. Every read and every write comes through here: fewer calls count more than short lines."""

    __slots__ = ("_pages", "_protected", "_starts", "size_bytes")

    def __init__(self, records: Iterable[bytes] = ()) -> None:
        """`records` are in the order of their keys."""
        self._starts: list[bytes] = []
        """The name at which each page begins, except the first."""
        self._pages: list[list[bytes]] = [[]]
        self._protected: list[set[int]] = []
        """The ids of the pages that are copied before they change: a set for each reader, empty when that is done."""
        self.size_bytes = 0
        """The lengths of all records, with their overhead."""
        self.extend(records)

    def __len__(self) -> int:
        return sum(map(len, self._pages))

    def read_all(self) -> PagesLeft:
        """Return all pages. They stay as they are now, whatever changes, until they are read or given up."""
        pages = PagesLeft(self._pages)
        self._protected = [ids for ids in self._protected if ids] + [pages.ids]
        return pages

    def get(self, key: bytes) -> bytes | None:
        """Return the record of `key`, if there is one."""
        name = key.replace(ZERO, ESCAPED_ZERO)
        page = self._pages[bisect_right(self._starts, name)]
        end = bisect_left(page, name + ABOVE)
        return packed if end and (packed := page[end - 1]) > name else None

    def write(self, key: bytes, value: bytes, revision: int) -> tuple[bytes, bytes | None, int]:
        """Give `key` a value. Return its new record, its former one, and that one's revision (0: there was none)."""
        name = key.replace(ZERO, ESCAPED_ZERO)
        number = bisect_right(self._starts, name)
        page = self._own(number) if self._protected else self._pages[number]
        end = bisect_left(page, name + ABOVE)
        if end and (old := page[end - 1]) > name:
            created, previous, version = numbers_at(old, NUMBERS_AT)
            page[end - 1] = new = b"".join((name, NAME_END, value, pack_numbers(created, revision, version + 1)))
            self.size_bytes += len(new) - len(old)
            return new, old, previous
        page.insert(end, new := b"".join((name, NAME_END, value, pack_numbers(revision, revision, 1))))
        self.size_bytes += len(new) + OVERHEAD_BYTES
        if len(page) > PAGE_KEYS_MAX:
            self._split(number)
        return new, None, 0

    def put(self, key: bytes, packed: bytes) -> None:
        """Add or replace the record of `key`."""
        name = name_of(key)
        number = bisect_right(self._starts, name)
        page = self._own(number)
        start, end = bisect_left(page, name), bisect_left(page, name + ABOVE)
        self.size_bytes += len(packed) + (-len(page[start]) if start < end else OVERHEAD_BYTES)
        page[start:end] = (packed,)
        if len(page) > PAGE_KEYS_MAX:
            self._split(number)

    def delete(self, key: bytes) -> bytes | None:
        """Remove and return the record of `key`, if there is one."""
        name = key.replace(ZERO, ESCAPED_ZERO)
        number = bisect_right(self._starts, name)
        page = self._own(number) if self._protected else self._pages[number]
        end = bisect_left(page, name + ABOVE)
        if not end or page[end - 1] < name:
            return None
        if len(page) == 1 and self._starts:
            del self._pages[number], self._starts[max(number - 1, 0)]
        self.size_bytes -= len(page[end - 1]) + OVERHEAD_BYTES
        return page.pop(end - 1)

    def _own(self, number: int) -> list[bytes]:
        """Return a page that may change: a copy, if a reader still needs it. Forget the readers that are done."""
        page = self._pages[number]
        for ids in self._protected:
            if id(page) in ids:
                page = self._pages[number] = page.copy()
            elif not ids:
                self._protected = [ids for ids in self._protected if ids]
        return page

    def _split(self, number: int) -> None:
        """Split a page in half. The caller has made sure that no reader needs it."""
        page = self._pages[number]
        middle = len(page) // 2
        self._pages.insert(number + 1, page[middle:])
        self._starts.insert(number, name_of(key_of(page[middle])))
        del page[middle:]

    def extend(self, records: Iterable[bytes]) -> None:
        """Add records whose keys are above all that are there, in their order."""
        page = self._own(-1)
        for packed in records:
            if len(page) >= PAGE_KEYS_MAX:
                page = []
                self._pages.append(page)
                self._starts.append(name_of(key_of(packed)))
            page.append(packed)
            self.size_bytes += len(packed) + OVERHEAD_BYTES

    def between(self, start: bytes, end: bytes) -> Iterator[bytes]:
        """Give the records of the keys from `start` up to `end` (empty: no limit), in order. It copies no key."""
        return chain.from_iterable(self._slices(start, end))

    def count(self, start: bytes, end: bytes, most: int) -> int:
        """Return how many records `between()` gives, up to `most`."""
        pages, first, last = self._pages, name_of(start), name_of(end)
        low, high = bisect_right(self._starts, first), bisect_right(self._starts, last) if end else len(pages) - 1
        if high < low:
            return 0
        in_last_page = bisect_left(pages[high], last) if end else len(pages[high])
        return max(0, min(most, sum(map(len, pages[low:high])) + in_last_page - bisect_left(pages[low], first)))

    def _slices(self, start: bytes, end: bytes) -> Iterator[list[bytes]]:
        first, last = name_of(start), name_of(end)
        for number in range(bisect_right(self._starts, first), len(self._pages)):
            page = self._pages[number]
            stop = bisect_left(page, last) if end else len(page)
            yield page[bisect_left(page, first) : stop]
            if stop < len(page):
                return
