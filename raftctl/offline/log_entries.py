"""The data of log entries, and their statistics: counts and bytes by kind, operation and term, the biggest, the rate.

Always get the data of an entry here, so that missing data is never taken for empty data: entries from a bundle without
values have none.
"""

from typing import Final, Literal

from raftctl.output.text import bytes_field
from raftnode.cli_common.advice import advise
from raftnode.cli_common.errors import ConditionFalse
from raftnode.config.values import rfc3339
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
lazy from raftnode.wire.calls import Call, describe_call, read_call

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
