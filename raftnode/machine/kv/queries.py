"""Answers the queries for many keys, from the state and the history. Each answer is bounded."""

from collections.abc import Iterable
from itertools import islice

from raftnode.machine.kv.history import ChangeHistory
from raftnode.machine.kv.record import (
    NUMBERS_AT,
    key_of,
    lease_of,
    mod_revision,
    numbers_at,
    unpack,
    value_bytes,
    whole_record,
)
from raftnode.machine.kv.snapshot import RECORD_OVERHEAD_BYTES
from raftnode.machine.kv.state import State
from raftnode.machine.kv.usage import KEYS_AT_ONCE, measure_keys
from raftnode.wire.kv import (
    ANSWER_BYTES_MAX,
    LIST_ITEMS_MAX,
    Changes,
    ChangesResult,
    KeyValue,
    KvResult,
    List,
    ListResult,
    TtlsResult,
    WithTtls,
    prefix_end,
)
from raftnode.wire.leases import LeaseList, ListAttached, ListLeases, lease_key, lease_named
from raftnode.wire.replay import Replay, Scan, Scanned
from raftnode.wire.slots import Origin
from raftnode.wire.usage import MeasureKeys

BulkQuery = List | Changes | WithTtls | Scan | Replay | ListLeases | MeasureKeys | ListAttached


def answer(query: BulkQuery, state: State, history: ChangeHistory) -> KvResult:
    """Return the result of a checked query."""
    match query:
        case Changes():
            return history.changes(query)
        case Replay():
            return history.replay(query, len(state.leases.pages))
        case List():
            return _list(query, state, history)[0]
        case Scan(start=start):
            page, more = _page(state.records.between(start, b""), LIST_ITEMS_MAX, keys_only=False)
            return Scanned(list(map(whole_record, page)), more, state.revision)
        case ListLeases(start=first):
            return _leases(first, state)
        case MeasureKeys():
            return measure_keys(query, state)
        case ListAttached(lease=lease, start=start):
            attached = filter(None, map(state.records.get, state.leases.keys_of(lease, start)))
            page, more = _page(attached, KEYS_AT_ONCE, keys_only=True)
            return ListResult(list(map(without_value, page)), more, state.revision)
        case WithTtls(query=inner, keys=keys):
            return _with_ttls(inner, keys, state, history)


def ttl_name(key: bytes, packed: bytes | None) -> bytes:
    """Return the name under which the TTL table has the end of a key: that of its lease, or its own."""
    return lease_key(lease) if packed and (lease := lease_of(packed)) else key


def _with_ttls(query: List | Changes, keys: list[bytes] | None, state: State, history: ChangeHistory) -> TtlsResult:
    result: ListResult | ChangesResult
    if isinstance(query, List):
        result, page = _list(query, state, history, keys)
    else:
        result = history.changes(query)
        page = history.records_of(result.changes, query.prefix)
    rows = [_ttl_lease_and_origin(packed, state, history) for packed in page]
    ttls_ms, leases, origins = ([row[column] for row in rows] for column in range(3))
    return TtlsResult(result, ttls_ms, state.revision, leases, origins)


def _ttl_lease_and_origin(packed: bytes, state: State, history: ChangeHistory) -> tuple[int, int, int]:
    present = state.records.get(key := key_of(packed))
    # The upgrade attaches a key without a new revision, so the present record may be another object.
    if present is not None and (present is packed or mod_revision(present) == mod_revision(packed)):
        ttl_ms = state.times.find(ttl_name(key, present))[0]
        return ttl_ms, lease_of(present), state.times.origin(key) if ttl_ms else Origin.ORDINARY
    return history.former_ttl(packed), lease_of(packed), Origin.UNKNOWN


def _list(
    query: List, state: State, history: ChangeHistory, keys: list[bytes] | None = None
) -> tuple[ListResult, list[bytes]]:
    """Return the result, and the packed records of its items."""
    start, end, revision = max(query.prefix, query.start), prefix_end(query.prefix), state.revision
    records = state.records.between(start, end)
    if query.revision and history.readable_from <= query.revision < revision:
        revision = query.revision
        records = history.records_at(revision, start, end, records)
    elif keys is not None:
        in_range = {key for key in keys if key >= start and key.startswith(query.prefix)}
        records = filter(None, map(state.records.get, sorted(in_range)))
    page, more = _page(records, min(query.limit, LIST_ITEMS_MAX), keys_only=query.keys_only)
    return ListResult(list(map(without_value if query.keys_only else unpack, page)), more, revision), page


def without_value(packed: bytes) -> KeyValue:
    """Return a record with an empty value."""
    return KeyValue(key_of(packed), b"", *numbers_at(packed, NUMBERS_AT))


def _page(records: Iterable[bytes], limit: int, *, keys_only: bool) -> tuple[list[bytes], bool]:
    """Return the first records that fit into an answer, and whether others are left."""
    page: list[bytes] = []
    size = 0
    for packed in records:
        size += len(packed) - (value_bytes(packed) if keys_only else 0) + NUMBERS_AT + RECORD_OVERHEAD_BYTES
        if page and (len(page) == limit or size > ANSWER_BYTES_MAX):
            return page, True
        page.append(packed)
    return page, False


def _leases(first: int, state: State) -> LeaseList:
    names = map(key_of, state.leases.pages.between(lease_key(first) if first else b"", b""))
    found = [lease_named(name) for name in islice(names, LIST_ITEMS_MAX) if not state.leases.is_ending(name)]
    return LeaseList(found, lease_named(next(names, b"")), state.revision)
