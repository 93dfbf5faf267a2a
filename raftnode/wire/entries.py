"""The data of a COMMAND entry: a session's opening, or a command for the state machine. The log, AppendEntries and
LogResult hold it in this form. Also the data of a LEVEL entry, and the stamp of a CONFIGURATION entry.

`by` is the caller that asked for it, "alice" or "node n1". A caller without TLS has no name. `time_ms` is the leader's
time of day, in milliseconds since the epoch; 0: unknown. It is only for people: no state depends on it, and it may go
backwards. Every release ignores the fields at the end of an entry that it does not know.
"""

from collections.abc import Callable
from typing import Final, NamedTuple, final

import msgspec

from raftnode.core.errors import SerializationError
from raftnode.core.membership import ConfigurationEntry
from raftnode.core.types import FEATURE_LEVEL as FEATURE_LEVEL
from raftnode.core.types import EntryKind, LogEntry, Number
from raftnode.wire.counted import counted
from raftnode.wire.frame import UNREADABLE, FrameError, decode_as

TIME_MS_MAX: Final = 253_402_214_400_000
"""The last day of the year 9999. A later time cannot be shown."""
SPAN_ENTRIES: Final = 10_000
"""A node remembers the lowest and the highest time of the entries 1 to 10,000, 10,001 to 20,000, and so on."""

_COMMAND: Final = EntryKind.COMMAND


@final
class OpenEntry(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=1):
    """Opens a session, whose id is the entry's log index. It belongs to `by`; empty: anyone may use it."""

    by: str = ""
    time_ms: int = 0


class WriteEntry(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=2):
    """Carries a command for the inner machine. `session` 0 is no session.

    `client` is the name of a gateway's client. Only the gateway, which is `by`, has authenticated it.
    """

    session: Number
    sequence: Number
    acknowledged: Number
    command: bytes
    by: str = ""
    time_ms: int = 0
    client: str = ""


@final
class LevelEntry(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """The data of a LEVEL entry: the feature level from there on, and the caller whose request needed it.

    With `reload`, an embedded node first saves and loads its state in the format of the earlier level.
    """

    level: Number
    by: str = ""
    reload: bool = False


_levels: Final = msgspec.msgpack.Decoder(LevelEntry)


def decode_level(data: bytes) -> LevelEntry:
    """Return what the data of a LEVEL entry holds. Raises SerializationError."""
    return decode_as(_levels, data, "a feature level")


read_entry: Final = msgspec.msgpack.Decoder(OpenEntry | WriteEntry).decode
"""A faster decode_entry(), for committed entries. Raises the exceptions in UNREADABLE."""


def decode_entry(data: bytes) -> OpenEntry | WriteEntry:
    """Return what the data of a log entry holds. Raises SerializationError."""
    try:
        return read_entry(data)
    except UNREADABLE as error:
        raise FrameError(f"not an entry of the session machine: {error}") from error


class Stamp(NamedTuple):
    """Who wrote an entry, and when. An unknown field is empty or 0."""

    by: str = ""
    time_ms: int = 0
    client: str = ""

    @property
    def author(self) -> str:
        """The writer for people: "alice", or "billing via n1-gateway"."""
        return f"{self.client} via {self.by}" if self.client else self.by


_changes: Final = msgspec.msgpack.Decoder(ConfigurationEntry)


def stamp_of(data: bytes, kind: EntryKind = EntryKind.COMMAND) -> Stamp:
    """Return the stamp of the entry with this data. It never raises."""
    try:
        if kind is EntryKind.CONFIGURATION:
            return _stamp(_changes.decode(data))
        return _stamp(read_entry(data)) if kind is EntryKind.COMMAND else Stamp()
    except UNREADABLE:
        return Stamp()


def _stamp(entry: OpenEntry | WriteEntry | ConfigurationEntry) -> Stamp:
    time_ms = entry.time_ms if 0 < entry.time_ms <= TIME_MS_MAX else 0
    return Stamp(entry.by, time_ms, entry.client if type(entry) is WriteEntry else "")


def extreme_times(entries: list[LogEntry]) -> tuple[int, int]:
    """Return the lowest and the highest time in the stamps of these entries; zeros if none has a time."""
    # A node does this for every entry, and most are commands with a valid time.
    try:
        times = [read_entry(entry.data).time_ms if entry.kind is _COMMAND else 0 for entry in entries]
    except UNREADABLE:
        times = [0]
    if (lowest := min(times)) > 0 and (highest := max(times)) <= TIME_MS_MAX:
        return lowest, highest
    times = [time_ms for entry in entries if (time_ms := stamp_of(entry.data, entry.kind).time_ms)]
    return min(times, default=0), max(times, default=0)


def describe_data(data: bytes, describe_command: Callable[[bytes], str]) -> str:
    """Return one line about an entry's data for an operator; `describe_command` is the inner machine's.

    It never raises.
    """
    try:
        entry = decode_entry(data)
    except SerializationError:
        return f"not an entry of the session machine ({counted(len(data), 'byte')})"
    by = f" by {_stamp(entry).author}" if entry.by else ""
    if isinstance(entry, OpenEntry):
        return f"open session{by}"
    if entry.session and not entry.command:
        return f"forget the results of session {entry.session} up to #{entry.acknowledged}"
    what = f"{describe_command(entry.command)}{by}"
    return f"{what} [session {entry.session} #{entry.sequence}]" if entry.session else what
