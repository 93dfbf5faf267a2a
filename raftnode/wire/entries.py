"""The data of a COMMAND entry: a session's opening, or a command for the state machine. The log, AppendEntries and
LogResult hold it in this form. Also the data of a LEVEL entry.

`by` is the caller that asked for it, "alice" or "node n1". A caller without TLS has no name. Its entries end before
that field, as in 0.1.0.
"""

from collections.abc import Callable
from typing import Final, final

import msgspec

from raftnode.core.errors import SerializationError
from raftnode.core.types import FEATURE_LEVEL as FEATURE_LEVEL
from raftnode.core.types import Number
from raftnode.wire.counted import counted
from raftnode.wire.frame import UNREADABLE, FrameError, decode_as


@final
class OpenEntry(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=1):
    """Opens a session, whose id is the entry's log index. It belongs to `by`; empty: anyone may use it."""

    by: str = ""


class WriteEntry(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=2):
    """Carries a command for the inner machine. `session` 0 is no session."""

    session: Number
    sequence: Number
    acknowledged: Number
    command: bytes
    by: str = ""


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


def author_of(data: bytes) -> str:
    """Return the caller that wrote the entry with this data; empty if unknown. It never raises."""
    try:
        return decode_entry(data).by
    except SerializationError:
        return ""


def describe_data(data: bytes, describe_command: Callable[[bytes], str]) -> str:
    """Return one line about an entry's data for an operator; `describe_command` is the inner machine's.

    It never raises.
    """
    try:
        entry = decode_entry(data)
    except SerializationError:
        return f"not an entry of the session machine ({counted(len(data), 'byte')})"
    by = f" by {entry.by}" if entry.by else ""
    if isinstance(entry, OpenEntry):
        return f"open session{by}"
    what = f"{describe_command(entry.command)}{by}"
    return f"{what} [session {entry.session} #{entry.sequence}]" if entry.session else what
