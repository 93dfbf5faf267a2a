"""Reads a snapshot as a stream: counts, and sizes by key prefix. Of an embedded machine, only its name and size."""

from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from dataclasses import dataclass, field

from raftnode.cli_common.errors import RefusedError
from raftnode.wire import replay
from raftnode.wire.calls import MachineHeader, PieceReader, begins_machine
from raftnode.wire.frame import FrameDecoder, FrameError
from raftnode.wire.snapshot import (
    KV_FORMATS,
    SESSIONS_FORMAT_VERSION,
    InnerChunk,
    KvBatch,
    KvHeader,
    KvLeases,
    KvPart,
    KvTimes,
    Part,
    Record,
    RecordBatch,
    ResultRecord,
    SessionEnd,
    SessionHeader,
    decode_kv_part,
    decode_part,
)


@dataclass
class Weight:
    """The number of keys, and the bytes of the keys and their values."""

    keys: int = 0
    key_bytes: int = 0
    value_bytes: int = 0

    @property
    def total_bytes(self) -> int:
        return self.key_bytes + self.value_bytes

    def add(self, other: Weight) -> None:
        self.keys += other.keys
        self.key_bytes += other.key_bytes
        self.value_bytes += other.value_bytes


@dataclass
class Contents:
    """What a snapshot holds."""

    sessions: int = 0
    results: int = 0
    result_bytes: int = 0
    revision: int = 0
    level: int = 1
    expiring: int = 0
    """How many keys have a time to live or a lease."""
    leases: int = 0
    leased: int = 0
    """How many keys have a lease."""
    total: Weight = field(default_factory=Weight)
    prefixes: dict[bytes, Weight] = field(default_factory=dict)
    machine: MachineHeader | None = None
    """The embedded machine whose state it holds instead of keys."""
    state_bytes: int = 0
    """The size of that state."""


class UnknownPartFormat(FrameError):
    """A part of the snapshot has a format that this version does not know."""


def read_contents(
    chunks: Iterable[bytes], depth: int, separator: bytes, progress: Callable[[int], None] = lambda size: None
) -> Contents:
    """Return the contents of a snapshot's chunks; `progress` is called with the number of bytes read.

    Raises FrameError if they are incomplete, or neither of the key-value store nor of an embedded machine.
    """
    contents = Contents()
    store: _StoreReader | _MachineReader = _StoreReader(contents, depth, separator)
    parts = _parts(chunks, progress)
    header = next(parts, None)
    if not isinstance(header, SessionHeader):
        raise FrameError("a snapshot of the store begins with a header")
    _check_format("sessions", header.format_version, SESSIONS_FORMAT_VERSION)
    inner = 0
    ended = False
    for part in parts:
        match part:
            case RecordBatch(records=records) if not inner and not ended:
                _count(contents, records)
            case InnerChunk(data=data) if not ended:
                if not inner and begins_machine(data):
                    store = _MachineReader(contents)
                inner += 1
                store.feed(data)
            case SessionEnd(chunk_count=count) if count == inner:
                ended = True
            case _:
                raise FrameError(f"a {type(part).__name__} appears in the wrong place")
    if not ended or contents.sessions != header.session_count:
        raise FrameError(
            f"{contents.sessions} of {header.session_count} sessions, and no end marker"
            if not ended
            else f"{contents.sessions} sessions, expected {header.session_count}"
        )
    store.finish()
    return contents


def read_level(chunks: Iterable[bytes]) -> int:
    """Return the feature level of a snapshot, from its beginning. It is 1 for a snapshot of another state machine."""
    with suppress(FrameError):
        if isinstance(header := next(store_parts(chunks), None), KvHeader):
            return header.level
    return 1


def read_machine(chunks: Iterable[bytes]) -> MachineHeader | None:
    """Return the embedded machine of a snapshot, from its beginning; None: it has none."""
    with suppress(FrameError):
        first = next((part.data for part in _parts(chunks) if isinstance(part, InnerChunk)), b"")
        return begins_machine(first)
    return None


def keys_needed(file: str, machine: MachineHeader, advice: str) -> RefusedError:
    """Return the error of a command that needs keys, for the snapshot of an embedded machine."""
    reason = f"it holds the embedded machine {machine}, whose state only its own program can read"
    return RefusedError(f"{file} has no keys", reason, advice, code="E_MACHINE")


def read_ttls(chunks: Iterable[bytes]) -> Iterator[tuple[bytes, int]]:
    """Give the names of the keys and leases that have a time to live, with its milliseconds. Raises FrameError."""
    for part in store_parts(chunks):
        if isinstance(part, KvHeader) and not part.expiring:
            return
        if isinstance(part, KvTimes):
            yield from ((key, ttl_ms) for key, ttl_ms, _ in part.times)


def read_records(chunks: Iterable[bytes]) -> Iterator[replay.Record]:
    """Give the keys of a snapshot, in order. Raises FrameError."""
    return (record for part in store_parts(chunks) if isinstance(part, KvBatch) for record in part.records)


def read_expiring(chunks: Iterable[bytes]) -> Iterator[bytes]:
    """Give the names of all that can expire: leases, their keys, and keys with a time to live. Raises FrameError."""
    for part in store_parts(chunks):
        if isinstance(part, KvHeader) and not part.expiring:
            return
        if isinstance(part, KvBatch):
            yield from (record.key for record in part.records if record.lease)
        elif isinstance(part, KvTimes):
            yield from (key for key, _, _ in part.times)


def store_parts(chunks: Iterable[bytes]) -> Iterator[KvPart]:
    """Give the parts of the store in a snapshot. Raises FrameError."""
    decoder = FrameDecoder()
    for part in _parts(chunks):
        if isinstance(part, InnerChunk):
            yield from map(decode_kv_part, decoder.feed(part.data))


def prefix_of(key: bytes, depth: int, separator: bytes) -> bytes:
    """Return the key up to its `depth`-th separator, or its last one if it has fewer, including the separator.

    The prefix of a key without a separator is empty.
    """
    end = 0
    for _ in range(depth):
        found = key.find(separator, end)
        if found < 0:
            break
        end = found + len(separator)
    return key[:end]


def _parts(chunks: Iterable[bytes], progress: Callable[[int], None] = lambda size: None) -> Iterator[Part]:
    decoder = FrameDecoder()
    size = 0
    for chunk in chunks:
        size += len(chunk)
        for body in decoder.feed(chunk):
            yield decode_part(body)
        progress(size)
    if decoder.pending_bytes:
        raise FrameError(f"the snapshot ends within a frame, after {decoder.pending_bytes} bytes of it")


def _check_format(what: str, found: int, *known: int) -> None:
    if found not in known:
        raise UnknownPartFormat(
            f"its {what} have format {found}, but this version reads {' and '.join(map(str, known))}"
        )


def _count(contents: Contents, records: list[Record]) -> None:
    for record in records:
        if isinstance(record, ResultRecord):
            contents.results += 1
            contents.result_bytes += len(record.result)
        else:
            contents.sessions += 1


class _MachineReader:
    """Reads an embedded machine's part."""

    def __init__(self, contents: Contents) -> None:
        self._contents = contents
        self._pieces = PieceReader()

    def feed(self, data: bytes) -> None:
        self._contents.state_bytes += sum(map(len, self._pieces.feed(data)))

    def finish(self) -> None:
        self._contents.machine = header = self._pieces.finish()
        self._contents.level = header.level


class _StoreReader:
    """Reads the store's own part."""

    def __init__(self, contents: Contents, depth: int, separator: bytes) -> None:
        self._contents = contents
        self._depth = depth
        self._separator = separator
        self._decoder = FrameDecoder()
        self._count = -1
        self._expiring = self._times = 0

    def feed(self, data: bytes) -> None:
        for body in self._decoder.feed(data):
            match decode_kv_part(body):
                case KvHeader() as header if self._count < 0:
                    _check_format("keys", header.format_version, *KV_FORMATS)
                    self._count, self._expiring = header.count, header.expiring
                    self._contents.revision, self._contents.level = header.revision, header.level
                case KvBatch(records=records) if self._count >= 0:
                    for record in records:
                        self._add(record)
                case KvLeases(records=leases) if self._count >= 0:
                    self._contents.leases += len(leases)
                case KvTimes(times=times) if self._count >= 0:
                    self._times += len(times)
                case part:
                    raise FrameError(f"a {type(part).__name__} appears in the wrong place")

    def _add(self, record: replay.Record) -> None:
        weight = Weight(1, len(record.key), len(record.value))
        self._contents.total.add(weight)
        self._contents.leased += bool(record.lease)
        prefix = prefix_of(record.key, self._depth, self._separator)
        known = self._contents.prefixes.get(prefix)
        if known is None:
            self._contents.prefixes[prefix] = weight
        else:
            known.add(weight)

    def finish(self) -> None:
        if self._decoder.pending_bytes or self._count != self._contents.total.keys:
            raise FrameError(f"{self._contents.total.keys} keys, expected {max(self._count, 0)}")
        if self._times != self._expiring:
            raise FrameError(f"{self._times} keys with a TTL, expected {self._expiring}")
        self._contents.expiring = self._times - self._contents.leases + self._contents.leased
