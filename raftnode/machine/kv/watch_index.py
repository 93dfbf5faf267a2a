"""Finds the watches that a change wakes. Even with a million watches, a write looks only at those for its key."""

from collections import Counter
from collections.abc import Iterator
from typing import Final, Protocol


class IndexedWatch(Protocol):
    """Waits for a change of a key that begins with `prefix`. The change of another key may wake it too."""

    prefix: bytes

    def wake(self, revision: int) -> None:
        """Called with the revision of the first such change. It then no longer waits."""


PREFIX_BYTES_MAX: Final = 64
"""Longer prefixes are cut to this, which bounds the work of a write. A watch that is woken for nothing sleeps again."""


class WatchIndex:
    """The watches by prefix. In practice the prefixes have few lengths, so a changed key is cut to each of these."""

    def __init__(self) -> None:
        self._watches: dict[bytes, dict[IndexedWatch, None]] = {}
        self._counts: Counter[int] = Counter()
        """How many prefixes have each length."""
        self.lengths: list[int] = []
        """The lengths in their order; empty if nothing waits."""

    def add(self, watch: IndexedWatch) -> None:
        """Let `watch` wait."""
        prefix = watch.prefix[:PREFIX_BYTES_MAX]
        found = self._watches.get(prefix)
        if found is not None:
            found[watch] = None
            return
        self._watches[prefix] = {watch: None}
        self._count(len(prefix), 1)

    def remove(self, watch: IndexedWatch) -> None:
        """Do not let `watch` wait any more. Harmless if it does not wait."""
        prefix = watch.prefix[:PREFIX_BYTES_MAX]
        found = self._watches.get(prefix)
        if found is not None:
            found.pop(watch, None)
            if not found:
                self._forget(prefix)

    def wake(self, key: bytes, revision: int) -> None:
        """Wake all that wait for a change of `key`."""
        for length in self.lengths:
            if length > len(key):
                break
            if (prefix := key[:length]) in self._watches:
                for watch in self._forget(prefix):
                    watch.wake(revision)

    def wake_all(self, revision: int) -> None:
        """Wake all watches: any key may have changed."""
        for prefix in list(self._watches):
            for watch in self._forget(prefix):
                watch.wake(revision)

    def _forget(self, prefix: bytes) -> Iterator[IndexedWatch]:
        watches = self._watches.pop(prefix)
        self._count(len(prefix), -1)
        return iter(watches)

    def _count(self, length: int, change: int) -> None:
        self._counts[length] += change
        if self._counts[length] == max(change, 0):
            # This was the first prefix of its length, or the last one is gone.
            self.lengths = sorted(+self._counts)
