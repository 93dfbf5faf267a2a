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
from raftnode.wire.leases import LeaseList, ListLeases, lease_key, lease_named
from raftnode.wire.replay import Replay, Scan, Scanned

BulkQuery = List | Changes | WithTtls | Scan | Replay | ListLeases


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
        case WithTtls(query=inner):
            return _with_ttls(inner, state, history)


def ttl_name(key: bytes, packed: bytes | None) -> bytes:
    """Return the name under which the TTL table has the end of a key: that of its lease, or its own."""
    return lease_key(lease) if packed and (lease := lease_of(packed)) else key


def _with_ttls(query: List | Changes, state: State, history: ChangeHistory) -> TtlsResult:
    result: ListResult | ChangesResult
    if isinstance(query, List):
        result, page = _list(query, state, history)
    else:
        result = history.changes(query)
        page = history.records_of(result.changes, query.prefix)
    times = [_ttl_and_lease(packed, state, history) for packed in page]
    return TtlsResult(result, [ttl_ms for ttl_ms, _ in times], state.revision, [lease for _, lease in times])


def _ttl_and_lease(packed: bytes, state: State, history: ChangeHistory) -> tuple[int, int]:
    present = state.records.get(key := key_of(packed))
    # The upgrade attaches a key without a new revision, so the present record may be another object.
    if present is not None and (present is packed or mod_revision(present) == mod_revision(packed)):
        return state.times.find(ttl_name(key, present))[0], lease_of(present)
    return history.former_ttl(packed), lease_of(packed)


def _list(query: List, state: State, history: ChangeHistory) -> tuple[ListResult, list[bytes]]:
    """Return the result, and the packed records of its items."""
    start, end, revision = max(query.prefix, query.start), prefix_end(query.prefix), state.revision
    records = state.records.between(start, end)
    if query.revision and history.readable_from <= query.revision < revision:
        revision = query.revision
        records = history.records_at(revision, start, end, records)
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
