"""Translates a checked transaction of etcd into the store's command. Its reads stay here, for `responses.py`."""

from typing import Final

from raftnode.gateway import messages as etcd
from raftnode.wire.txn import Assign, Compare, DeleteRange, Relation, RequireRevision, Step, Target, Txn

# In the order of etcd's enums.
_OPERANDS: Final = ("version", "create_revision", "mod_revision", "value", "lease")
_TARGETS: Final = tuple(Target)
_RELATIONS: Final = tuple(Relation)

_ALWAYS_COMPACTED: Final = RequireRevision(-1)


def command_for(request: etcd.TxnRequest, readable_from: int, owner: str | None = None) -> Txn:
    """Return the command for a transaction. It aborts if a branch that runs reads before revision `readable_from`."""
    when = [
        Compare(
            each.key, _end(each), _TARGETS[each.target], _RELATIONS[each.result], getattr(each, _OPERANDS[each.target])
        )
        for each in request.compare
    ]
    return Txn(when, _steps(request.success, readable_from), _steps(request.failure, readable_from), owner)


def deletion_for(request: etcd.DeleteRangeRequest) -> DeleteRange:
    """Return the step or command for a deletion."""
    return DeleteRange(request.key, _end(request))


def has_writes(command: Txn) -> bool:
    """Return whether any branch of a transaction writes."""
    for step in (*command.then, *command.otherwise):
        if has_writes(step) if type(step) is Txn else type(step) is not RequireRevision:
            return True
    return False


def _steps(operations: list[etcd.RequestOp], readable_from: int) -> list[Step]:
    steps: list[Step] = []
    for operation in operations:
        if (put := operation.request_put) is not None:
            value, lease = None if put.ignore_value else put.value, None if put.ignore_lease else put.lease
            steps.append(Assign(put.key, value, lease))
        elif operation.request_delete_range is not None:
            steps.append(deletion_for(operation.request_delete_range))
        elif operation.request_txn is not None:
            steps.append(command_for(operation.request_txn, readable_from))
        elif (read := operation.request_range) is not None and read.revision > 0:
            steps.append(RequireRevision(read.revision) if read.revision >= readable_from else _ALWAYS_COMPACTED)
    return steps


def _end(request: etcd.Compare | etcd.DeleteRangeRequest) -> bytes | None:
    return b"" if request.range_end == b"\0" else request.range_end or None
