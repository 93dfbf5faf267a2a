"""Evaluates a checked request on the mirror: its response, its writes, and the conditions for these writes."""

import operator
from collections.abc import Callable, Iterator
from typing import Final

from msgspec import msgpack
from msgspec.structs import replace

from raftnode.gateway import messages as etcd
from raftnode.gateway.errors import Code, EtcdError, duplicate_key, invalid
from raftnode.gateway.keys import COMPACTED, TRANSIENT, Span, lease_key, mark_key
from raftnode.gateway.limits import RESPONSE_BYTES_MAX
from raftnode.gateway.messages import CompareTarget, KeyValue
from raftnode.gateway.mirror import Mirror, overlaid, written
from raftnode.wire import kv
from raftnode.wire.gateway import OWN

SCANNED_MAX: Final = 100_000
"""A request may read all keys twice, and this many more keys or changes. Meanwhile, all other requests wait."""
KEY_OVERHEAD_BYTES: Final = 64

_TOO_MANY: Final = "too many operations in txn request"

# In the order of etcd's enums.
_TARGETS: Final = ("version", "create_revision", "mod_revision", "value", "lease")
_RESULTS: Final = (operator.eq, operator.gt, operator.lt, operator.ne)
_SORT_TARGETS: Final = ("key", "version", "create_revision", "mod_revision", "value")


class LeaseNotFound(EtcdError):
    """A request names a lease that does not exist."""

    def __init__(self, lease: int) -> None:
        self.lease = lease
        super().__init__(Code.NOT_FOUND, "requested lease not found")


def check_revision(revision: int, oldest: int, newest: int) -> None:
    """Raise EtcdError unless a revision lies between these two."""
    if revision > newest:
        raise EtcdError(Code.OUT_OF_RANGE, "mvcc: required revision is a future revision")
    if revision < oldest:
        raise EtcdError(Code.OUT_OF_RANGE, "mvcc: required revision has been compacted")


class Evaluation:
    """One evaluation of one request. It never waits, so the mirror does not change under it.

    Without `done`, it plans the request on the newest state. With `done`, the store has applied that plan, and this
    evaluation makes the response from the state just before it.
    """

    def __init__(
        self, mirror: Mirror, header: Callable[[int], etcd.ResponseHeader], done: kv.Transacted | None = None
    ) -> None:
        self._mirror = mirror
        self._header_at = header
        self._is_plan = done is None
        self._at, self._new = mirror.revision, mirror.revision + 1
        if done is not None:
            changed = any(not isinstance(result, kv.DeleteResult) or result.deleted for result in done.results)
            self._at, self._new = done.revision - changed, done.revision
            check_revision(self._at, mirror.readable_from, mirror.revision)
        self.writes: dict[bytes, KeyValue | None] = {}
        self._transient: list[tuple[bytes, bytes, int]] = []
        self._conditions: dict[kv.Condition, None] = {}
        self._response_bytes = self._scanned = 0

    def command(self) -> kv.Transact:
        """Return the command that does the writes if nothing that decided them has changed. Raises EtcdError."""
        then: list[kv.Operation] = []
        for key, new in self.writes.items():
            if new is None:
                then.append(kv.Delete(key))
            elif new.lease:
                # A TTL that a client of the nodes gave the key would end it before its lease.
                then += kv.PutExpiring(key, new.value, ttl_ms=0), kv.Put(mark_key(new.lease, key), b"")
            else:
                then.append(kv.Put(key, new.value))
        if self._transient:
            then.append(kv.Put(TRANSIENT, msgpack.encode(self._transient)))
        when = list(self._conditions)
        if max(len(when), len(then)) > kv.OPERATIONS_MAX:
            most = kv.OPERATIONS_MAX
            raise invalid(f"{_TOO_MANY}: a request can write {most} keys ({most // 2} with leases), and compare {most}")
        if sum(condition.count for condition in when if isinstance(condition, kv.RangeIs)) > kv.RANGE_KEYS_MAX:
            raise EtcdError(Code.UNIMPLEMENTED, f"a txn that writes can compare at most {kv.RANGE_KEYS_MAX} keys")
        return kv.Transact(when, then)

    # Requests.

    def txn(self, request: etcd.TxnRequest) -> etcd.TxnResponse:
        """Evaluate a transaction. As in etcd, all comparisons see the state before it, and reads see its writes."""
        path: list[bool] = []
        for operation in self._choose(request, path):
            if operation.request_put is not None:
                self._check_put(operation.request_put)
        return self._run(request, iter(path))

    def put(self, request: etcd.PutRequest) -> etcd.PutResponse:
        """Evaluate a put."""
        self._need_lease(request.lease)
        key, old = request.key, self._check_put(request)
        if key in self.writes:
            raise duplicate_key()
        value = old.value if old and request.ignore_value else request.value
        lease = old.lease if old and request.ignore_lease else request.lease
        self.writes[key] = written(old, key, value, self._new, lease)
        return etcd.PutResponse(self._header(), self._counted([old])[0] if old and request.prev_kv else None)

    def delete_range(self, request: etcd.DeleteRangeRequest) -> etcd.DeleteRangeResponse:
        """Evaluate a deletion."""
        span = Span.of(request.key, request.range_end)
        before = self.stored(span)
        # The deletion of one key is right whatever happens to that key first, so other writers cannot delay it.
        if not (span.is_single and before):
            self._depend_on(span, before)
        found = self._with_writes(span, before)
        for item in found:
            if item.key in self.writes:
                self._transient.append((item.key, item.value, item.lease))
            self.writes[item.key] = None
        return etcd.DeleteRangeResponse(self._header(), len(found), self._counted(found) if request.prev_kv else [])

    def range(self, request: etcd.RangeRequest) -> etcd.RangeResponse:
        """Evaluate a read. Its keys need no condition, because no write depends on them."""
        span, mirror = Span.of(request.key, request.range_end), self._mirror
        if request.revision > 0:
            compacted = mirror.compacted if self._is_plan else 0
            check_revision(request.revision, max(mirror.readable_from, compacted), self._at)
            self._conditions[kv.ModRevisionIs(COMPACTED, mirror.compacted_at)] = None
            found = self.stored(span, request.revision)
        else:
            found = self._with_writes(span, self.stored(span))
        count = len(found)
        found = [] if request.count_only else _filtered(found, request)
        if request.sort_order or request.sort_target:
            is_descending = request.sort_order is etcd.SortOrder.DESCEND
            found.sort(key=operator.attrgetter(_SORT_TARGETS[request.sort_target]), reverse=is_descending)
        shown = found[: request.limit] if request.limit > 0 else found
        if request.keys_only:
            shown = [replace(item, value=b"") for item in shown]
        return etcd.RangeResponse(self._header(), self._counted(shown), len(shown) < len(found), count)

    def stored(self, span: Span, revision: int = 0) -> list[KeyValue]:
        """Return the keys of a span before the request, or at a past revision. Raises EtcdError."""
        found = self._mirror.scan(span, revision or self._at)
        self._scanned += len(found) + sum(1 for _ in self._mirror.changes_after(revision or self._at))
        if self._is_plan and self._scanned > SCANNED_MAX + 2 * len(self._mirror.keys):
            raise invalid(f"{_TOO_MANY}: it reads too many keys")
        return found

    # Their parts.

    def _choose(self, request: etcd.TxnRequest, path: list[bool]) -> Iterator[etcd.RequestOp]:
        """Iterate over the operations that will run, and append the outcome of each transaction to `path`."""
        held = all(map(self._holds, request.compare))
        path.append(held)
        for operation in request.success if held else request.failure:
            if operation.request_txn is None:
                yield operation
            else:
                yield from self._choose(operation.request_txn, path)

    def _run(self, request: etcd.TxnRequest, path: Iterator[bool]) -> etcd.TxnResponse:
        held, responses = next(path), []
        for operation in request.success if held else request.failure:
            response = etcd.ResponseOp()
            if operation.request_range is not None:
                response.response_range = self.range(operation.request_range)
            elif operation.request_put is not None:
                response.response_put = self.put(operation.request_put)
            elif operation.request_delete_range is not None:
                response.response_delete_range = self.delete_range(operation.request_delete_range)
            elif operation.request_txn is not None:
                response.response_txn = self._run(operation.request_txn, path)
            responses.append(response)
        return etcd.TxnResponse(self._header(), held, responses)

    def _holds(self, compare: etcd.Compare) -> bool:
        span = Span.of(compare.key, compare.range_end)
        found = self.stored(span)
        if span.is_single and found and compare.target is CompareTarget.CREATE:
            # Other writes to the key must not make the holder of a lock start again.
            self._conditions[kv.CreateRevisionIs(span.start, found[0].create_revision)] = None
        else:
            self._depend_on(span, found)
        if not found and compare.target is CompareTarget.VALUE:
            return False
        target, relation = operator.attrgetter(_TARGETS[compare.target]), _RESULTS[compare.result]
        return all(relation(target(item), target(compare)) for item in found or [KeyValue()])

    def _check_put(self, request: etcd.PutRequest) -> KeyValue | None:
        """Return the key before the request. Raises EtcdError if the put needs a key or a lease that is missing."""
        span = Span.of(request.key)
        found = self.stored(span)
        if request.ignore_value or request.ignore_lease:
            if not found:
                raise invalid("key not found")
            self._depend_on(span, found)
        self._need_lease(found[0].lease if request.ignore_lease else request.lease)
        return found[0] if found else None

    def _need_lease(self, lease: int) -> None:
        if lease and self._is_plan:
            if (known := self._mirror.leases.get(lease)) is None:
                raise LeaseNotFound(lease)
            self._conditions[kv.ModRevisionIs(lease_key(lease), known.created)] = None

    def _depend_on(self, span: Span, found: list[KeyValue]) -> None:
        """Add the condition that a span still has just these keys."""
        if span.is_single and not span.start.startswith(OWN):
            self._conditions[kv.ModRevisionIs(span.start, found[0].mod_revision if found else 0)] = None
            return
        for part in span.without_own():
            count = sum(part.has(item.key) for item in found)
            self._conditions[kv.RangeIs(part.start, part.end, count, self._at)] = None

    def _with_writes(self, span: Span, stored: list[KeyValue]) -> list[KeyValue]:
        return overlaid(stored, {key: new for key, new in self.writes.items() if span.has(key)})

    def _counted(self, items: list[KeyValue]) -> list[KeyValue]:
        self._response_bytes += sum(len(item.key) + len(item.value) + KEY_OVERHEAD_BYTES for item in items)
        if self._response_bytes > RESPONSE_BYTES_MAX:
            raise EtcdError(Code.RESOURCE_EXHAUSTED, "response is too large: ask for fewer keys")
        return items

    def _header(self) -> etcd.ResponseHeader:
        return self._header_at(self._new if self.writes else self._at)


def _filtered(items: list[KeyValue], request: etcd.RangeRequest) -> list[KeyValue]:
    for name, least, most in (
        ("mod_revision", request.min_mod_revision, request.max_mod_revision),
        ("create_revision", request.min_create_revision, request.max_create_revision),
    ):
        if least or most:
            items = [item for item in items if least <= getattr(item, name) <= (most or 2**63)]
    return items
