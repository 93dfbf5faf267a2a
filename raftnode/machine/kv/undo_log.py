"""The former records of changed keys, so that all parts of a long list show the same state.

    first part of a list        the next part asks for the revision of the first
            |                              |
    --------+--[ change  change  change ]--+---    revisions grow to the right

A machine keeps them from the first part of a list on, as long as lists ask for them. They are not part of its state.
"""

from bisect import bisect_right
from collections.abc import Iterator
from heapq import merge
from typing import Final

UNDO_CHANGES_MAX: Final = 32_768
UNDO_BYTES_MAX: Final = 16 * 1024 * 1024
CHANGE_OVERHEAD_BYTES: Final = 128
"""The approximate overhead of a change, without its key and record."""


class UndoLog:
    """The latest changes after revision `since`: which key changed, and its record before that."""

    def __init__(self, since: int, changes_max: int = UNDO_CHANGES_MAX, bytes_max: int = UNDO_BYTES_MAX) -> None:
        self.since = since
        self._changes_max = changes_max
        self._bytes_max = bytes_max
        self._revisions: list[int] = []
        self._keys: list[bytes] = []
        self._former: list[bytes | None] = []
        self._bytes = 0
        self._is_wanted = True
        """Whether a list has asked for a part since changes were last forgotten."""

    def append(self, revision: int, key: bytes, former: bytes | None) -> bool:
        """Record that `key` changed at `revision`; `former` is its record before, None if it did not exist.

        Returns False if no list needs this any more.
        """
        self._revisions.append(revision)
        self._keys.append(key)
        self._former.append(former)
        self._bytes += _size(key, former)
        if len(self._keys) <= self._changes_max and self._bytes <= self._bytes_max:
            return True
        return self._is_wanted and self._forget()

    def read(
        self, revision: int, start: bytes, prefix: bytes, present: Iterator[tuple[bytes, bytes]]
    ) -> Iterator[tuple[bytes, bytes]] | None:
        """Return the keys from `start` on as they were at `revision`, in order; None if that is not known any more.

        `present` has them as they are now, and may go beyond those that begin with `prefix`.
        """
        if revision < self.since:
            return None
        self._is_wanted = True
        begin = bisect_right(self._revisions, revision)
        # The first change of a key counts, so it comes last.
        former = dict(zip(reversed(self._keys[begin:]), reversed(self._former[begin:]), strict=True))
        were = sorted(
            (key, record)
            for key, record in former.items()
            if record is not None and key >= start and key.startswith(prefix)
        )
        return merge((item for item in present if item[0] not in former), were)

    def _forget(self) -> bool:
        """Forget the older half, and more if the rest is too large."""
        forgotten = 0
        while len(self._keys) - forgotten > self._changes_max // 2 or self._bytes > self._bytes_max // 2:
            self._bytes -= _size(self._keys[forgotten], self._former[forgotten])
            forgotten += 1
        self.since = self._revisions[forgotten - 1]
        del self._revisions[:forgotten], self._keys[:forgotten], self._former[:forgotten]
        self._is_wanted = False
        return True


def _size(key: bytes, former: bytes | None) -> int:
    return CHANGE_OVERHEAD_BYTES + len(key) + len(former or b"")
