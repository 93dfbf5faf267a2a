"""Remembers the lowest and the highest time in each span of committed entries, so that a search can skip most spans.

The spans are fixed ranges of indexes, which are much shorter than a segment, and the same on all members. A node learns
their times from the entries that it applies or reads anyway. So a start reads nothing for them, and forgets them.
"""

from dataclasses import dataclass
from itertools import islice
from typing import Final

from raftnode.core.types import LogEntry
from raftnode.wire.client import TimeSpan
from raftnode.wire.entries import SPAN_ENTRIES, extreme_times

SPANS_AT_ONCE: Final = 10_000
"""The most spans in one answer. A client reads the entries of the others."""


@dataclass(slots=True)
class _Span:
    following: int
    """The times are those of the span's entries before this index."""
    lowest_ms: int = 0
    highest_ms: int = 0
    """Both are 0 until an entry has a time."""


class LogTimes:
    """The times of the spans that a node has seen from their first entry on."""

    def __init__(self) -> None:
        self._spans: dict[int, _Span] = {}
        """By the index of their first entry."""

    def note(self, entries: list[LogEntry], first_index: int) -> None:
        """Take consecutive committed entries of a log that begins at `first_index`."""
        begin, end = entries[0].index, entries[-1].index + 1
        for first in range(begin - (begin - 1) % SPAN_ENTRIES, end, SPAN_ENTRIES):
            span = self._spans.get(first)
            if span is None:
                if first < begin:
                    continue
                span = self._spans[first] = _Span(first)
                self._forget_before(first_index)
            following = min(end, first + SPAN_ENTRIES)
            if begin <= span.following < following:
                lowest, highest = extreme_times(entries[span.following - begin : following - begin])
                if lowest and not 0 < span.lowest_ms <= lowest:
                    span.lowest_ms = lowest
                span.highest_ms = max(span.highest_ms, highest)
                span.following = following

    def complete(self) -> list[TimeSpan]:
        """Return the spans whose entries were all seen."""
        return [
            TimeSpan(first, span.following - 1, span.lowest_ms, span.highest_ms)
            for first, span in islice(self._spans.items(), SPANS_AT_ONCE)
            if span.following == first + SPAN_ENTRIES
        ]

    def _forget_before(self, index: int) -> None:
        for first in [first for first in self._spans if first < index]:
            del self._spans[first]
