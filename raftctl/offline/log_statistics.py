"""Counts a log's entries and bytes, and how fast it grew."""

import heapq
from collections.abc import Sequence
from datetime import datetime
from itertools import pairwise
from typing import Any, NamedTuple

import msgspec

from raftctl.offline.log_entries import data_length, operation, summary_of
from raftnode.wire.client import LogEntryView


class Tally(msgspec.Struct):
    """The number of entries, the size of their data, and their first and last index."""

    entries: int = 0
    bytes: int = 0
    first: int = 0
    last: int = 0

    def add(self, view: LogEntryView) -> None:
        """Count an entry. Entries must come in order."""
        entry = view.entry
        self.entries += 1
        self.bytes += data_length(view)
        self.first = self.first or entry.index
        self.last = entry.index

    def record(self) -> dict[str, int]:
        """Return it as JSON."""
        return {"entries": self.entries, "bytes": self.bytes, "first_index": self.first, "last_index": self.last}


class Rate(NamedTuple):
    """How many entries came between two known times."""

    first: int
    last: int
    begun: str
    ended: str
    per_second: float


class Statistics(msgspec.Struct):
    """What was counted. `limit` is how many of the biggest entries are kept."""

    limit: int
    total: Tally = msgspec.field(default_factory=Tally)
    kinds: dict[str, Tally] = {}
    operations: dict[str, Tally] = {}
    terms: dict[int, Tally] = {}
    _biggest: list[tuple[int, int, dict[str, Any]]] = []
    """(bytes, -index, record). Of two entries with the same size, the earlier one comes first."""

    def add(self, view: LogEntryView) -> None:
        """Count an entry, without keeping its data."""
        entry = view.entry
        size, kind = data_length(view), entry.kind.name.lower()
        for tally in (self.total, self.kinds.setdefault(kind, Tally()), self.terms.setdefault(entry.term, Tally())):
            tally.add(view)
        if kind == "command":
            self.operations.setdefault(operation(view), Tally()).add(view)
        if len(self._biggest) >= self.limit:
            if not self.limit or (size, -entry.index) < self._biggest[0][:2]:
                return
            heapq.heappop(self._biggest)
        shown = {"index": entry.index, "term": entry.term, "kind": kind, "bytes": size, "summary": summary_of(view)}
        heapq.heappush(self._biggest, (size, -entry.index, shown))

    @property
    def biggest(self) -> list[dict[str, Any]]:
        """The biggest entries as JSON, the biggest first."""
        return [shown for _, _, shown in sorted(self._biggest, key=lambda item: item[:2], reverse=True)]

    def record(self) -> dict[str, Any]:
        """Return it all as JSON."""
        return {
            "entries": self.total.entries,
            "bytes": self.total.bytes,
            "kinds": [{"kind": k, **t.record()} for k, t in self.kinds.items()],
            "operations": [{"operation": o, **t.record()} for o, t in self.operations.items()],
            "terms": [{"term": n, **t.record()} for n, t in self.terms.items()],
            "biggest": self.biggest,
        }


def rates(snapshots: Sequence[tuple[int, str]]) -> list[Rate]:
    """Return how fast the log grew from each snapshot to the next; `snapshots` are (last entry, RFC 3339 time).

    A snapshot that is not later than the one before, for example because a clock was set back, gives no rate.
    """
    found = []
    for (first, begun), (last, ended) in pairwise(sorted(snapshots)):
        try:
            seconds = (datetime.fromisoformat(ended) - datetime.fromisoformat(begun)).total_seconds()
        except ValueError, TypeError:
            # A snapshot may have a time that cannot be parsed.
            continue
        if seconds > 0:
            found.append(Rate(first + 1, last, begun, ended, round((last - first) / seconds, 3)))
    return found
