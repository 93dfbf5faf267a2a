"""The data of log entries, and their statistics: counts and bytes by kind, operation and term, the biggest, the rate.

Always get the data of an entry here, so that missing data is never taken for empty data: entries from a bundle without
values have none.
"""

import heapq
from collections.abc import Sequence
from dataclasses import dataclass, field
from datetime import datetime
from itertools import pairwise
from typing import Any, Final, Literal, NamedTuple

from raftctl.output.text import bytes_field
from raftnode.cli_common.advice import advise
from raftnode.cli_common.errors import ConditionFalse
from raftnode.config.values import rfc3339
from raftnode.wire.calls import Call, describe_call, read_call
from raftnode.wire.client import LogEntryView
from raftnode.wire.entries import OpenEntry, Stamp, decode_entry, describe_data, read_entry, stamp_of
from raftnode.wire.frame import UNREADABLE, FrameError
from raftnode.wire.kv import (
    Clock,
    CompareAndSet,
    Delete,
    DeletePrefix,
    Expire,
    Increment,
    KvCommand,
    Put,
    PutExpiring,
    Renew,
    Transact,
    decode_command,
    describe_command,
)
from raftnode.wire.leases import Grant, Revoke
from raftnode.wire.txn import DeleteRange, Txn

KindName = Literal["command", "noop", "configuration", "level"]
KINDS: Final[tuple[KindName, ...]] = ("command", "noop", "configuration", "level")
"""The kinds of entries by their number on the wire."""
SHORT_KINDS: Final = {"configuration": "config"}
"""The names that the table on a terminal has instead."""

OPERATIONS: dict[type[KvCommand], str] = {
    Put: "put",
    CompareAndSet: "compare-and-set",
    Delete: "delete",
    Increment: "increment",
    PutExpiring: "put",
    Expire: "expire",
    DeletePrefix: "delete",
    Transact: "transaction",
    Renew: "renew",
    Clock: "clock",
    Txn: "transaction",
    DeleteRange: "delete",
    Grant: "grant",
    Revoke: "revoke",
}
OPEN_SESSION = "open session"
OTHER = "other"


class EntryWithoutData(LogEntryView, frozen=True, array_like=True, gc=False):
    """An entry whose data was left out. `entry.data` is a checksum instead, which is equal for equal data.

    Each bundle uses another secret for these checksums, so they cannot be compared between bundles.
    """

    length: int
    """How long the data is."""
    by: str = ""
    operation: str = ""
    bundle: str = ""
    """When its bundle was made."""
    time_ms: int = 0
    client: str = ""


def left_out(view: LogEntryView) -> bool:
    """Return whether the entry came without its data."""
    return isinstance(view, EntryWithoutData)


def data_length(view: LogEntryView) -> int:
    """Return how many bytes of data the entry has in the log."""
    return view.length if isinstance(view, EntryWithoutData) else len(view.entry.data)


def stamp(view: LogEntryView) -> Stamp:
    """Return who wrote the entry, and when. Only commands and changes of members have a stamp."""
    if type(view) is EntryWithoutData:
        return Stamp(view.by, view.time_ms, view.client)
    return stamp_of(view.entry.data, view.entry.kind)


def timestamp(time_ms: int) -> str | None:
    """Return the time of a stamp as RFC 3339; None if it is unknown."""
    return rfc3339(time_ms / 1000) if time_ms else None


def stamp_record(found: Stamp) -> dict[str, str | None]:
    """Return a stamp as fields of JSON."""
    return {"ts": timestamp(found.time_ms), "by": found.by or None, "client": found.client or None}


def command_of(view: LogEntryView) -> KvCommand | None:
    """Return the key-value command in an entry, if it has one. Raises ConditionFalse if the data was left out."""
    if not view.entry.is_command:
        return None
    data = data_of(view)
    try:
        entry = read_entry(data)
        return None if type(entry) is OpenEntry else decode_command(entry.command)
    except (*UNREADABLE, FrameError):
        # Another state machine has written the entry.
        return None


def session_of(view: LogEntryView) -> int:
    """Return the session that an entry opens or writes in; 0: none. Raises ConditionFalse if the data was left out."""
    if not view.entry.is_command:
        return 0
    try:
        entry = decode_entry(data_of(view))
    except FrameError:
        return 0
    return view.entry.index if isinstance(entry, OpenEntry) else entry.session


def summary_of(view: LogEntryView) -> str:
    """Return one line about an entry. Commands are read without it, because most of them are never shown."""
    return view.summary or describe_data(
        view.entry.data, lambda command: describe_call(command) if read_call(command) else describe_command(command)
    )


def operation(view: LogEntryView) -> str:
    """Return what a COMMAND entry does, in a word or two."""
    return view.operation if isinstance(view, EntryWithoutData) else operation_of(view.entry.data)


def operation_of(data: bytes) -> str:
    """Return what a COMMAND entry with this data does."""
    try:
        entry = decode_entry(data)
        if isinstance(entry, OpenEntry):
            return OPEN_SESSION
        return OPERATIONS[type(decode_command(entry.command))]
    except FrameError:
        call = call_of(data)
        return call.command if call is not None and call.command.isidentifier() else OTHER


def call_of(data: bytes) -> Call | None:
    """Return the call of an embedded machine in a COMMAND entry with this data; None: it has none."""
    try:
        entry = decode_entry(data)
    except FrameError:
        return None
    return None if isinstance(entry, OpenEntry) else read_call(entry.command)


def data_field(view: LogEntryView) -> dict[str, str | None]:
    """Return the data as a field of JSON; null if it was left out."""
    return {"data": None} if isinstance(view, EntryWithoutData) else {**bytes_field("data", view.entry.data)}


def same_entry(one: LogEntryView, other: LogEntryView) -> bool:
    """Return whether every byte of two entries is equal. Raises ConditionFalse if that cannot be known."""
    alike = (one.entry.term, one.entry.index, one.entry.kind) == (other.entry.term, other.entry.index, other.entry.kind)
    if alike and _bundle_of(one) != _bundle_of(other):
        return data_of(one) == data_of(other)
    return one.entry == other.entry


def _bundle_of(view: LogEntryView) -> str | None:
    return view.bundle if isinstance(view, EntryWithoutData) else None


def data_of(view: LogEntryView) -> bytes:
    """Return the entry's data. Raises ConditionFalse if it was left out."""
    if type(view) is EntryWithoutData:
        raise ConditionFalse(
            f"the data of entry {view.entry.index} is not in the bundle",
            "the bundle was made without values",
            advise("create one with values", "bundle create FILE --values"),
            code="E_LEFT_OUT",
        )
    return view.entry.data


@dataclass
class Tally:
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


@dataclass
class Statistics:
    """What was counted. `limit` is how many of the biggest entries are kept."""

    limit: int
    total: Tally = field(default_factory=Tally)
    kinds: dict[str, Tally] = field(default_factory=dict)
    operations: dict[str, Tally] = field(default_factory=dict)
    terms: dict[int, Tally] = field(default_factory=dict)
    _biggest: list[tuple[int, int, dict[str, Any]]] = field(default_factory=list)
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
