"""Checks the form of a transaction and the caller's rights. Both branches count, whichever will run."""

from collections.abc import Iterable
from typing import Final

from raftnode.gateway.caller import Caller
from raftnode.gateway.errors import duplicate_key, invalid, too_many_operations
from raftnode.gateway.keys import Span
from raftnode.gateway.messages import PutRequest, RangeRequest, RequestOp, TxnRequest
from raftnode.gateway.mirror import Mirror
from raftnode.wire.identity import Right
from raftnode.wire.txn import PARTS_MAX

SCANNED_MAX: Final = 100_000
"""A transaction may read all keys twice, the history once, and this many more. Meanwhile, other requests wait."""


def check_put(caller: Caller, request: PutRequest) -> None:
    """Raise EtcdError unless the put is valid and allowed."""
    span = Span.of(request.key)
    if request.ignore_value and request.value:
        raise invalid("value is provided")
    if request.ignore_lease and request.lease:
        raise invalid("lease is provided")
    caller.require(Right.WRITE, span)


def check_txn(caller: Caller, request: TxnRequest, operations_max: int) -> None:
    """Raise EtcdError unless the transaction is valid and allowed."""
    caller.require(Right.READ)
    if _check_parts(caller, request, operations_max) > PARTS_MAX:
        raise too_many_operations()
    for operations in (request.success, request.failure):
        if len(operations) > 1 or (operations and operations[0].request_txn):
            _writes(operations)


def may_read_much(request: TxnRequest) -> bool:
    """Return whether a transaction may read more than single keys of the present revision."""
    for operation in (*request.success, *request.failure):
        if operation.request_txn or ((read := operation.request_range) and (read.range_end or read.revision > 0)):
            return True
    return False


def check_reads(request: TxnRequest, mirror: Mirror) -> int:
    """Return how many keys and changes a transaction may read. Raises EtcdError if that would take too long."""
    if (scanned := _scanned(request, mirror)) > SCANNED_MAX + 2 * len(mirror.keys) + mirror.count_changes_after(0):
        raise invalid("too many operations in txn request: it reads too many keys")
    return scanned


def scanned_by(read: RangeRequest, mirror: Mirror) -> int:
    """Return how many keys and changes a read may look at."""
    keys = len(mirror.positions(Span.of(read.key, read.range_end))) if read.range_end else 1
    return keys + (mirror.count_changes_after(read.revision) if read.revision > 0 else 0)


def keys_in_ranges(request: TxnRequest, mirror: Mirror) -> int:
    """Return how many keys the nodes may compare or delete for the ranges of a transaction."""
    keys = 0
    for compare in request.compare:
        if compare.range_end:
            keys += len(mirror.positions(Span.of(compare.key, compare.range_end)))
    for operation in (*request.success, *request.failure):
        if operation.request_txn is not None:
            keys += keys_in_ranges(operation.request_txn, mirror)
        elif (deletion := operation.request_delete_range) is not None and deletion.range_end:
            keys += len(mirror.positions(Span.of(deletion.key, deletion.range_end)))
    return keys


def _scanned(request: TxnRequest, mirror: Mirror) -> int:
    """Return how many keys and changes the larger branch may look at."""
    counts = [0, 0]
    for side, operations in enumerate((request.success, request.failure)):
        for operation in operations:
            if operation.request_txn is not None:
                counts[side] += _scanned(operation.request_txn, mirror)
            elif (read := operation.request_range) is not None:
                counts[side] += scanned_by(read, mirror)
    return max(counts)


def _check_parts(caller: Caller, request: TxnRequest, room: int) -> int:
    """Return the number of all parts. As in etcd, a nested transaction has only the room that its parent leaves."""
    room -= max(len(request.compare), len(request.success), len(request.failure))
    if room < 0:
        raise too_many_operations()
    for compare in request.compare:
        caller.require(Right.READ, Span.of(compare.key, compare.range_end))
    count = len(request.compare) + len(request.success) + len(request.failure)
    for operation in (*request.success, *request.failure):
        read, put, delete = operation.request_range, operation.request_put, operation.request_delete_range
        if (read is not None) + (put is not None) + (delete is not None) + (operation.request_txn is not None) != 1:
            raise invalid("an operation of a txn must have exactly one request")
        if read is not None:
            caller.require(Right.READ, Span.of(read.key, read.range_end))
        elif put is not None:
            check_put(caller, put)
        elif delete is not None:
            caller.require(Right.WRITE, Span.of(delete.key, delete.range_end))
        elif operation.request_txn is not None:
            count += _check_parts(caller, operation.request_txn, room)
    return count


def _writes(operations: list[RequestOp]) -> tuple[set[bytes], list[Span]]:
    """Return what a branch may put and delete. Raises EtcdError if a put overlaps another write, by etcd's rule."""
    puts: set[bytes] = set()
    deletes = [Span.of(each.key, each.range_end) for op in operations if (each := op.request_delete_range)]

    def add(keys: Iterable[bytes]) -> None:
        for key in keys:
            # etcd overlooks a range without an end.
            if key in puts or any(span.end and span.has(key) for span in deletes):
                raise duplicate_key()
            puts.add(key)

    for operation in operations:
        if (nested := operation.request_txn) is not None:
            then, otherwise = _writes(nested.success), _writes(nested.failure)
            add(then[0] | otherwise[0])
            deletes += then[1] + otherwise[1]
    add(operation.request_put.key for operation in operations if operation.request_put is not None)
    return puts, deletes
