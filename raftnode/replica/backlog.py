"""The committed entries that wait to be applied."""

from collections import deque
from itertools import islice

from raftnode.core.storage import data_bytes
from raftnode.core.types import LogEntry


class Backlog:
    """Entries in the order of the log. No operation depends on how many others wait, because a million may."""

    def __init__(self) -> None:
        self.entries: deque[LogEntry] = deque()
        self.size_bytes = 0
        """The size of their data."""

    def add(self, entries: list[LogEntry]) -> None:
        """Append the next committed entries."""
        self.entries.extend(entries)
        self.size_bytes += data_bytes(entries)

    def peek(self, count: int) -> list[LogEntry]:
        """Return at most this many of the first entries."""
        return list(islice(self.entries, count))

    def drop(self, first: list[LogEntry]) -> int:
        """Remove these first entries, and return the size of their data."""
        for _ in first:
            self.entries.popleft()
        size = data_bytes(first)
        self.size_bytes -= size
        return size
