"""Checks the form of a transaction and the caller's rights. Both branches count, whichever will run."""

from collections.abc import Iterable
from typing import Final

from raftnode.gateway.caller import Caller
from raftnode.gateway.errors import Code, EtcdError
from raftnode.gateway.keys import Span, require
from raftnode.gateway.messages import PutRequest, RequestOp, TxnRequest
from raftnode.wire.identity import Right
from raftnode.wire.kv import OPERATIONS_MAX

PARTS_MAX: Final = 512
"""The most comparisons and operations of a transaction, with those of nested transactions."""


def too_many_operations() -> EtcdError:
    """Return the error for a transaction that is too long."""
    return EtcdError(Code.INVALID_ARGUMENT, "too many operations in txn request")


def duplicate_key() -> EtcdError:
    """Return the error for a transaction that writes a key twice."""
    return EtcdError(Code.INVALID_ARGUMENT, "duplicate key given in txn request")


def check_put(caller: Caller, request: PutRequest) -> None:
    """Raise EtcdError unless the put is valid and allowed."""
    span = Span.of(request.key)
    if request.ignore_value and request.value:
        raise EtcdError(Code.INVALID_ARGUMENT, "value is provided")
    if request.ignore_lease and request.lease:
        raise EtcdError(Code.INVALID_ARGUMENT, "lease is provided")
    require(caller, Right.WRITE, span)


def check_txn(caller: Caller, request: TxnRequest) -> None:
    """Raise EtcdError unless the transaction is valid and allowed."""
    require(caller, Right.READ)
    if _check_parts(caller, request, OPERATIONS_MAX) > PARTS_MAX:
        raise too_many_operations()
    _writes(request.success)
    _writes(request.failure)


def _check_parts(caller: Caller, request: TxnRequest, room: int) -> int:
    """Return the number of all parts. As in etcd, a nested transaction has only the room that its parent leaves."""
    room -= max(len(request.compare), len(request.success), len(request.failure))
    if room < 0:
        raise too_many_operations()
    for compare in request.compare:
        require(caller, Right.READ, Span.of(compare.key, compare.range_end))
    count = len(request.compare) + len(request.success) + len(request.failure)
    for operation in (*request.success, *request.failure):
        read, put, delete = operation.request_range, operation.request_put, operation.request_delete_range
        if sum(part is not None for part in (read, put, delete, operation.request_txn)) != 1:
            raise EtcdError(Code.INVALID_ARGUMENT, "an operation of a txn must have exactly one request")
        if read is not None:
            require(caller, Right.READ, Span.of(read.key, read.range_end))
        elif put is not None:
            check_put(caller, put)
        elif delete is not None:
            require(caller, Right.WRITE, Span.of(delete.key, delete.range_end))
        elif operation.request_txn is not None:
            count += _check_parts(caller, operation.request_txn, room)
    return count


def _writes(operations: list[RequestOp]) -> tuple[set[bytes], list[Span]]:
    """Return what a branch may put and delete. Raises EtcdError if a put overlaps another write, by etcd's rule."""
    puts: set[bytes] = set()
    deletes = [Span.of(each.key, each.range_end) for op in operations if (each := op.request_delete_range)]

    def add(keys: Iterable[bytes]) -> None:
        for key in keys:
            if key in puts or any(span.has(key) for span in deletes):
                raise duplicate_key()
            puts.add(key)

    for operation in operations:
        if (nested := operation.request_txn) is not None:
            then, otherwise = _writes(nested.success), _writes(nested.failure)
            add(then[0] | otherwise[0])
            deletes += then[1] + otherwise[1]
    add(operation.request_put.key for operation in operations if operation.request_put is not None)
    return puts, deletes
