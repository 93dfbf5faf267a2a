"""Writes that attach keys to leases. Only a Txn can do that, so the client's transaction is translated into one."""

from collections.abc import Mapping, Sequence
from typing import SupportsInt

from raftnode.client.arguments import require_integer
from raftnode.client.deadline import Deadline
from raftnode.client.errors import CommandAborted, LeaseLost, NotAllowed
from raftnode.client.keys.transactions import Attachments
from raftnode.client.locks.granting import HeldLease
from raftnode.client.store import Store
from raftnode.wire import kv
from raftnode.wire.txn import Assign, Cause, Compare, Decided, DeleteRange, Relation, Step, Target, Txn


async def write_attached(store: Store, command: kv.Transact, leases: Attachments, deadline: Deadline) -> kv.Transacted:
    """Run a transaction whose puts have leases. Raises LeaseLost, NotAllowed, TypeError and ValueError."""
    then, otherwise = _steps(command.then, leases.then), _steps(command.otherwise, leases.otherwise)
    txn = Txn([*map(_comparison, command.when)], then, otherwise, await store.caller_name(deadline), with_previous=True)
    try:
        done = await store.write(txn, Decided, deadline.remaining())
    except CommandAborted as error:
        if error.cause is Cause.LEASE_NOT_FOUND:
            raise LeaseLost("nothing was written, because the lease was revoked or has expired") from None
        if error.cause is Cause.FOREIGN_LEASE:
            raise NotAllowed("nothing was written, because the lease belongs to a client with another name") from None
        raise
    held, revision, previous = done.path[0], done.revision, iter(done.previous)
    ran = zip(then if held else otherwise, done.counts, strict=True)
    return kv.Transacted(
        revision,
        held,
        [
            kv.PutResult(revision, next(previous)) if type(step) is Assign else kv.DeleteResult(revision, count > 0)
            for step, count in ran
        ],
    )


def _comparison(condition: kv.Condition) -> Compare:
    if not isinstance(condition, kv.ValueIs):
        target = Target.MOD if isinstance(condition, kv.ModRevisionIs) else Target.CREATE
        return Compare(condition.key, None, target, Relation.EQUAL, condition.revision)
    if condition.value is None:
        return Compare(condition.key, None, Target.VERSION, Relation.EQUAL, 0)
    return Compare(condition.key, None, Target.VALUE, Relation.EQUAL, condition.value)


def _steps(operations: Sequence[kv.Operation], leases: Mapping[int, SupportsInt]) -> list[Step]:
    steps: list[Step] = []
    for position, operation in enumerate(operations):
        if isinstance(operation, kv.Put):
            steps.append(Assign(operation.key, operation.value, _id_of(leases[position]) if position in leases else 0))
        elif isinstance(operation, kv.Delete):
            steps.append(DeleteRange(operation.key))
        elif position in leases:
            raise ValueError("ttl and lease cannot be used together, because a key ends with its lease")
        else:
            raise ValueError("a transaction with a lease cannot have a Get, an Increment, or a Put with a ttl")
    if len({operation.key for operation in operations}) < len(operations):
        raise ValueError("a branch of a transaction must not write a key twice")
    return steps


def _id_of(lease: SupportsInt) -> int:
    if isinstance(lease, HeldLease):
        lease.check()
        return lease.id
    if not isinstance(lease, int):
        raise TypeError(f"lease must be the result of lease() or its id, not {type(lease).__name__}")
    require_integer("lease", lease)
    if not lease:
        raise ValueError("lease must not be 0; pass None for a key without a lease")
    return lease
