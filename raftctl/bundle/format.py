"""The format of a bundle: a zip file of JSON and text, for people with standard tools and for `--bundle`.

README.txt has the cluster's status as a table, and CONTENTS, which lists the other files. The nodes' answers are in
JSON with field names, and can be read back unchanged.
"""

import types
from collections.abc import Callable
from functools import cache, reduce
from operator import or_
from typing import Annotated, Any, Final, Union, get_args, get_origin

import msgspec

from raftctl.offline.log_entries import KINDS, EntryWithoutData, KindName
from raftnode.wire.client import EventRecord, LogEntryView, SnapshotInfo
from raftnode.wire.entries import TIME_MS_MAX

SCHEMA: Final = "raftctl.bundle/"
VERSION: Final = 1

CONTENT_BYTES_MAX: Final = 64 * 1024 * 1024
"""The limit on the total size of all files before compression, for both writing and reading."""

RESERVED_BYTES: Final = 4 * 1024 * 1024
"""How much of that is kept for the manifest."""

CONTENTS: Final = """\
manifest.json                when this was made, what is missing, and the SHA-256 of each file
node-ID/status.json          the node's status and counters, and its view of the other members
node-ID/details.json         its machine, disk, settings, and how fast it works
node-ID/daemon.log           the newest lines of its log, without events
node-ID/events.jsonl         what happened on it, oldest first
node-ID/snapshots.json       the snapshots that it keeps
node-ID/log.jsonl            the newest committed entries of its Raft log
node-ID/log-statistics.json  statistics of these entries
"""

README: Final = "README.txt"
MANIFEST: Final = "manifest.json"
STATUS: Final = "status.json"
DETAILS: Final = "details.json"
DAEMON_LOG: Final = "daemon.log"
SNAPSHOTS: Final = "snapshots.json"
EVENTS: Final = "events.jsonl"
LOG: Final = "log.jsonl"
STATISTICS: Final = "log-statistics.json"


def node_file(node_id: int, name: str) -> str:
    """Return the path of a node's file. It has the id, not the name, which could lead out of the directory."""
    return f"node-{node_id}/{name}"


EVERYTHING: Final = "everything"
"""The value of `Missing.what` for a node that did not answer at all."""


class Missing(msgspec.Struct, frozen=True, omit_defaults=True):
    """Missing data, and why it is missing. `node` is a member's name, or an address if the name is unknown."""

    node: str
    address: str
    what: str
    """"log" or "events", for example; EVERYTHING if the node did not even give its status."""
    reason: str
    refused: bool = False
    """No program listened at the address."""
    foreign: bool = False
    """Another cluster answered at the address."""


class BundledNode(msgspec.Struct, frozen=True):
    """A node that answered."""

    id: int
    name: str
    address: str


class BundledFile(msgspec.Struct, frozen=True):
    """A file of the bundle other than the manifest."""

    name: str
    size_bytes: int
    sha256: str


class Manifest(msgspec.Struct, frozen=True):
    """Describes the bundle. Later versions may add fields; a version that changes their meaning increases `schema`."""

    schema: str
    created_at: str
    """RFC 3339, UTC."""
    raftctl: str
    """The version of the program that made it."""
    cluster_id: str
    cluster_name: str
    values: bool
    """Whether log entries have their data."""
    nodes: list[BundledNode]
    missing: list[Missing]
    files: list[BundledFile]


class EventLine(msgspec.Struct, frozen=True, tag_field="schema", tag="raftctl.event/1"):
    """A line of events.jsonl: an `EventRecord`."""

    cursor: str
    ts: str
    node: str
    type: str
    term: int
    data: dict[str, str | int | float | bool | list[int] | None]


class GapLine(msgspec.Struct, frozen=True, tag_field="schema", tag="raftctl.gap/1", omit_defaults=True):
    """A line of events.jsonl: `lost` events are missing here (-1: unknown), from before the time `before` if known."""

    node: str
    lost: int
    before: str = ""


class LogLine(msgspec.Struct, frozen=True, omit_defaults=True):
    """A line of log.jsonl: an entry."""

    index: int
    term: int
    kind: KindName
    length: int = msgspec.field(name="bytes")
    """How long its data is."""
    summary: str
    data_b64: bytes | None
    """None: the data was left out."""
    by: str = ""
    operation: str = ""
    checksum_b64: bytes = b""
    """If the data was left out: a checksum that is equal for equal data, but only within this bundle."""
    time_ms: Annotated[int, msgspec.Meta(ge=0, le=TIME_MS_MAX)] = 0
    client: str = ""


@cache
def _named(kind: Any) -> type[msgspec.Struct]:
    """Return a type like `kind` whose JSON has field names. On the wire, fields are identified by position."""
    fields: list[tuple[str, Any, Any]] = []
    for field in msgspec.structs.fields(kind):
        default: Any = field.default
        if field.default_factory is not msgspec.NODEFAULT:
            default = msgspec.field(default_factory=field.default_factory)
        elif default is msgspec.NODEFAULT:
            default = msgspec.field()
        fields.append((field.name, _with_names(field.type), default))
    return msgspec.defstruct(kind.__name__, fields, frozen=True, omit_defaults=True)


def _with_names(kind: Any) -> Any:
    """Return the type of a field with every message in it replaced by its `_named` type."""
    if isinstance(kind, type) and issubclass(kind, msgspec.Struct):
        return _named(kind)
    parts = tuple(_with_names(part) for part in get_args(kind))
    if not parts:
        return kind
    origin = get_origin(kind)
    return reduce(or_, parts) if origin in (types.UnionType, Union) else origin[parts]


def to_json(message: msgspec.Struct) -> bytes:
    """Return a message of the wire protocol as JSON for people and programs."""
    named = msgspec.convert(message, _named(type(message)), from_attributes=True)
    return msgspec.json.format(msgspec.json.encode(named), indent=2) + b"\n"


def from_json[MessageT: msgspec.Struct](data: bytes, kind: type[MessageT]) -> MessageT:
    """Return the message that `to_json` wrote. Raises MalformedJson."""
    return _checked(lambda: msgspec.convert(msgspec.json.decode(data, type=_named(kind)), kind, from_attributes=True))


def read_json[T](data: bytes, kind: type[T]) -> T:
    """Return a value from JSON. Raises MalformedJson."""
    return _checked(lambda: msgspec.json.decode(data, type=kind))


class MalformedJson(Exception):
    """These bytes are not valid in this place of a bundle."""


def _checked[T](read: Callable[[], T]) -> T:
    try:
        value = read()
        # A number that is too large for the wire raises OverflowError here, not later.
        msgspec.msgpack.encode(value)
    except (msgspec.MsgspecError, UnicodeDecodeError, RecursionError, OverflowError) as error:
        raise MalformedJson(str(error)) from error
    return value


def event_line(event: EventRecord) -> bytes:
    """Return an event as a line of events.jsonl."""
    return _line(msgspec.convert(event, EventLine, from_attributes=True))


def gap_line(node: str, lost: int, before: str = "") -> bytes:
    """Return a line of events.jsonl for missing events."""
    return _line(GapLine(node, lost, before))


def log_line(view: LogEntryView) -> bytes:
    """Return an entry as a line of log.jsonl."""
    entry, kind = view.entry, KINDS[view.entry.kind]
    if isinstance(view, EntryWithoutData):
        left_out = (None, view.by, view.operation, entry.data, view.time_ms, view.client)
        return _line(LogLine(entry.index, entry.term, kind, view.length, view.summary, *left_out))
    return _line(LogLine(entry.index, entry.term, kind, len(entry.data), view.summary, entry.data))


def log_entry(line: LogLine, created_at: str) -> LogEntryView:
    """Return the entry that `log_line` wrote to the bundle of `created_at`."""
    data = line.checksum_b64 if line.data_b64 is None else line.data_b64
    found = ((line.term, line.index, data, KINDS.index(line.kind)), line.summary)
    if line.data_b64 is None:
        left_out = (line.length, line.by, line.operation, created_at, line.time_ms, line.client)
        return msgspec.convert((*found, *left_out), EntryWithoutData)
    return msgspec.convert(found, LogEntryView)


def _line(record: msgspec.Struct) -> bytes:
    return msgspec.json.encode(record) + b"\n"


class SnapshotList(msgspec.Struct, frozen=True, array_like=True):
    """The content of snapshots.json, newest first."""

    snapshots: list[SnapshotInfo]
