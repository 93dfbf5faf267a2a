"""A point-in-time copy of the key-value machine, written while the machine keeps changing.

It reads a page of the records at a time, as they were when it was taken: see `pages.py`. So the chunks depend only on
the state at the beginning: all nodes write the same snapshot of a state, whatever they apply while they write it.
"""

import struct
from collections.abc import Callable, Generator, Iterator
from operator import ge
from typing import Final, NamedTuple, cast

from raftnode.core.errors import SerializationError
from raftnode.core.types import FEATURE_LEVEL, INDEX_MAX
from raftnode.machine.kv.lease_table import LeaseTable
from raftnode.machine.kv.pages import Pages, PagesLeft
from raftnode.machine.kv.record import NO_LEASE, fields_of, key_of, lease_of, pack
from raftnode.machine.kv.ttl_table import TtlTable, pack_time, unpack_origin, unpack_time
from raftnode.machine.stream import CHUNK_BYTES, FrameLoader, frame_chunks
from raftnode.wire.digests import KeyFields
from raftnode.wire.kv import SHORT_TTL_MS_MAX, TTL_MS_MAX, KeyValue
from raftnode.wire.leases import LEASE_LEVEL, lease_key, lease_named
from raftnode.wire.replay import Record
from raftnode.wire.slots import Origin
from raftnode.wire.snapshot import (
    KV_FORMAT_LATER,
    KV_FORMAT_LEASES,
    KV_FORMAT_VERSION,
    KV_FORMATS,
    KvBatch,
    KvHeader,
    KvLeases,
    KvTimes,
    decode_kv_part,
)

RECORD_OVERHEAD_BYTES: Final = 40
"""The most that a record's numbers and lengths take in the snapshot."""

_HEADER_TAG: Final = KvHeader.__struct_config__.tag


class Loaded(NamedTuple):
    """The state that a snapshot holds."""

    revision: int
    records: Pages
    level: int
    times: TtlTable
    leases: LeaseTable


class KvSnapshot:
    """The chunks of a snapshot of `records`, `times` and `leases`, which may change while it is written."""

    def __init__(
        self, revision: int, records: Pages, level: int = 1, times: TtlTable | None = None, leases: Pages | None = None
    ) -> None:
        times = TtlTable() if times is None else times
        self._ttl_table = times.pages.read_all()
        self._leases = (leases or Pages()).read_all()
        self._fields_of = _fields_with_lease if leases else fields_of
        self.pages = records.read_all()
        """The pages that are not written yet. Records that were replaced in them stay in memory until then."""
        header = KvHeader(_format_of(level), revision, len(records), level, times.clock_ms, times.count)
        if level == 1:
            # A struct would add the later fields to the bytes, which are to stay those of 0.1.0.
            header = cast(KvHeader, (_HEADER_TAG, KV_FORMAT_VERSION, revision, len(records)))
        self._chunks = self._write(header)

    def __iter__(self) -> Iterator[bytes]:
        return self

    def __next__(self) -> bytes:
        return next(self._chunks)

    def close(self) -> None:
        """Give up the rest of the snapshot."""
        self.pages.clear()
        self._ttl_table.clear()
        self._leases.clear()
        self._chunks.close()

    def _write(self, header: KvHeader) -> Generator[bytes]:
        yield from frame_chunks(header)
        for batch in filter(None, read_in_batches(self._leases)):
            yield from frame_chunks(KvLeases(cast(list[KeyValue], batch)))
        for batch in read_in_batches(self.pages, self._fields_of):
            if batch:
                # A tuple of the fields has the same encoding as a Record, and is made faster.
                yield from frame_chunks(KvBatch(cast(list[Record], batch)))
            else:
                yield b""
        for times in read_times(self._ttl_table):
            yield from frame_chunks(times)


def _format_of(level: int) -> int:
    return KV_FORMAT_VERSION if level == 1 else KV_FORMAT_LATER if level < LEASE_LEVEL else KV_FORMAT_LEASES


def _fields_with_lease(packed: bytes) -> KeyFields:
    return fields_of(packed) if packed.endswith(NO_LEASE) else cast(KeyFields, (*fields_of(packed), lease_of(packed)))


def read_times(pages: PagesLeft) -> Iterator[KvTimes]:
    """Give the keys with a TTL in their order, about CHUNK_BYTES at a time."""
    batch: list[tuple[bytes, int, int]] = []
    origins, size = bytearray(), 0
    while pages:
        for packed in pages.pop():
            key = key_of(packed)
            batch.append((key, *unpack_time(packed)))
            origins.append(unpack_origin(packed))
            size += len(key) + RECORD_OVERHEAD_BYTES
            if size >= CHUNK_BYTES:
                yield KvTimes(batch, bytes(origins))
                batch, origins, size = [], bytearray(), 0
    if batch:
        yield KvTimes(batch, bytes(origins))


def read_in_batches(pages: PagesLeft, read: Callable[[bytes], KeyFields] = fields_of) -> Iterator[list[KeyFields]]:
    """Give all records in the order of their keys, about CHUNK_BYTES at a time.

    If the records are small, some batches are empty, so that the caller can do other work before the next page.
    """
    batch: list[KeyFields] = []
    size = 0
    while pages:
        given = False
        for fields in map(read, pages.pop()):
            batch.append(fields)
            size += len(fields[0]) + len(fields[1]) + RECORD_OVERHEAD_BYTES
            if size >= CHUNK_BYTES:
                yield batch
                batch, size, given = [], 0, True
        if not given and pages:
            yield []
    if batch:
        yield batch


class KvLoader(FrameLoader):
    """Reads a snapshot. At its end `install(state)` is called with what it holds."""

    def __init__(self, install: Callable[[Loaded], None]) -> None:
        super().__init__()
        self._install = install
        self._header: KvHeader | None = None
        self._count = 0
        self._last_key = b""
        self._last_expiring = b""
        self._records = Pages()
        self._times = TtlTable()
        self._last_lease = b""
        self._leases = LeaseTable(self._times)
        self._untimed_leases = 0

    def finish(self) -> None:
        """Hand the records over. Raises SerializationError unless they are whole."""
        self._check_end()
        header = self._header
        if header is None:
            raise SerializationError("a key-value snapshot is empty")
        if self._count != header.count:
            raise SerializationError(f"a key-value snapshot of {header.count} keys holds {self._count}")
        times = self._times
        if times.count != header.expiring:
            raise SerializationError(f"a key-value snapshot of {header.expiring} keys with a TTL has {times.count}")
        if self._untimed_leases:
            raise SerializationError("a key-value snapshot has a lease without a TTL")
        times.clock_ms = header.clock_ms
        self._install(Loaded(header.revision, self._records, header.level, times, self._leases))

    def _take(self, body: bytes) -> None:
        part = decode_kv_part(body)
        if self._header is None and isinstance(part, KvHeader):
            self._header = _checked(part)
        elif self._header is None or isinstance(part, KvHeader):
            raise SerializationError("a key-value snapshot does not begin with its only header")
        elif isinstance(part, KvBatch):
            self._add(part.records)
        elif isinstance(part, KvLeases):
            if self._header.level < LEASE_LEVEL or not all(lease_named(record.key) for record in part.records):
                raise SerializationError("a key-value snapshot has an impossible lease")
            self._last_lease = _check_order(self._last_lease, [record.key for record in part.records])
            _extend(self._leases.pages, map(pack, part.records))
            self._untimed_leases += len(part.records)
        else:
            self._add_times(part.times, part.origins or bytes([Origin.UNKNOWN]) * len(part.times))

    def _add(self, records: list[Record]) -> None:
        self._last_key = _check_order(self._last_key, [record.key for record in records])
        _extend(self._records, (pack(record, record.lease) for record in records))
        for record in records:
            if record.lease:
                if self._leases.pages.get(lease_key(record.lease)) is None:
                    raise SerializationError("a key-value snapshot has a key without its lease")
                self._leases.attach(record.lease, record.key)
        self._count += len(records)

    def _add_times(self, times: list[tuple[bytes, int, int]], origins: bytes) -> None:
        if len(origins) != len(times):
            raise SerializationError(f"a key-value snapshot has {len(origins)} origins for {len(times)} TTLs")
        self._last_expiring = _check_order(self._last_expiring, [key for key, _, _ in times])
        for key, ttl_ms, deadline in times:
            fits = 0 < deadline <= INDEX_MAX if ttl_ms > SHORT_TTL_MS_MAX else deadline == 0
            if not 0 < ttl_ms <= TTL_MS_MAX or not fits:
                raise SerializationError(f"a key-value snapshot has an impossible TTL: {ttl_ms} ms until {deadline}")
            if self._records.get(key) is None:
                if self._leases.pages.get(key) is None:
                    raise SerializationError("a key-value snapshot has a TTL without its key")
                self._untimed_leases -= 1
        self._times.pages.extend(pack_time(*time, origin) for time, origin in zip(times, origins, strict=True))
        self._times.count += len(times)


def _extend(pages: Pages, records: Iterator[bytes]) -> None:
    try:
        pages.extend(records)
    except struct.error as error:
        raise SerializationError(f"a key-value snapshot has impossible numbers: {error}") from error


def _checked(header: KvHeader) -> KvHeader:
    """Return the header of a snapshot that this program can read. Raises SerializationError."""
    if header.format_version not in KV_FORMATS:
        raise SerializationError(
            f"a key-value snapshot of format {header.format_version}; this program reads 1 to {KV_FORMATS[-1]}"
        )
    if header.level > FEATURE_LEVEL:
        raise SerializationError(
            f"a key-value snapshot of feature level {header.level}; this program knows {FEATURE_LEVEL}"
        )
    if header.level < 1 or header.format_version != _format_of(header.level):
        raise SerializationError(f"a key-value snapshot of format {header.format_version} has level {header.level}")
    if not 0 <= header.clock_ms <= INDEX_MAX or (header.level == 1 and header.expiring):
        raise SerializationError(f"a key-value snapshot of level {header.level} has impossible times")
    return header


def _check_order(last_key: bytes, keys: list[bytes]) -> bytes:
    """Return the last of these keys, which follow `last_key`. Raises SerializationError if they are not in order."""
    following = [last_key, *keys]
    if any(map(ge, following, keys, strict=False)):
        raise SerializationError("the keys of a key-value snapshot are not in their order")
    return following[-1]
