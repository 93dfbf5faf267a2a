"""Which keys a command or a query uses, for callers that are limited to some prefixes.

Each function returns prefixes of these keys. The lease of another owner may have any key, so it counts as all keys.
"""

from raftnode.machine.kv.txn import check_txn
from raftnode.machine.protocol import Scope
from raftnode.wire import kv
from raftnode.wire.identity import ALL_KEYS
from raftnode.wire.leases import Grant, Revoke
from raftnode.wire.slots import slot_keys
from raftnode.wire.txn import Assign, Compare, DeleteRange, Txn, parts_of
from raftnode.wire.usage import MeasureKeys


def command_scope(command: kv.KvCommand, by: str) -> Scope:
    """Return what a command of the caller `by` may show or change. Raises CommandRefused."""
    match command:
        case kv.Put() | kv.Delete() | kv.CompareAndSet() | kv.Increment() | kv.PutExpiring():
            return Scope(writes=(command.key,))
        case kv.Transact([kv.CreateRevisionIs(slot, 0), kv.CreateRevisionIs(lock)], [kv.PutExpiring(key)], []) if (
            key == slot and slot in slot_keys(lock, 2)
        ):
            # Whoever may take the slot KEY/1 or KEY/2 must be able to check that KEY is not held.
            return Scope(writes=(slot,))
        case kv.Transact():
            return _transact_scope(command)
        case kv.DeletePrefix(prefix=prefix):
            return Scope(writes=(prefix,))
        case kv.Expire(keys=keys) | kv.Renew(keys=keys):
            return Scope(writes=tuple(key for key, _ in keys))
        case kv.Clock():
            return Scope()
        case Grant(owner=owner) | Revoke(owner=owner):
            return Scope(writes=() if owner == by else ALL_KEYS)
        case DeleteRange():
            return Scope(writes=(_prefix(command),))
        case Txn():
            return _txn_scope(command, by)


def _transact_scope(command: kv.Transact) -> Scope:
    reads = [kv.range_prefix(part.key, part.end) if type(part) is kv.RangeIs else part.key for part in command.when]
    writes = []
    for operation in (*command.then, *command.otherwise):
        if type(operation) is kv.GetKey:
            reads.append(operation.key)
        else:
            writes.append(operation.key)
    return Scope(tuple(reads), tuple(writes))


def _txn_scope(command: Txn, by: str) -> Scope:
    # A frame has room for millions of parts.
    check_txn(command)
    parts = parts_of(command)
    if command.owner != by and any(type(part) is Assign and part.lease for part in parts):
        return Scope(writes=ALL_KEYS)
    reads = tuple(_prefix(part) for part in parts if isinstance(part, Compare))
    writes = tuple(_prefix(part) for part in parts if isinstance(part, Assign | DeleteRange))
    return Scope(reads, writes)


def query_scope(query: kv.KvQuery) -> tuple[bytes, ...]:
    """Return what the answer to a query may show. A List's `start` lies within its prefix, or the answer is empty."""
    match query:
        case kv.Get(key=key):
            return (key,)
        case kv.List(prefix=prefix) | kv.Changes(prefix=prefix) | MeasureKeys(prefix=prefix):
            return (prefix,)
        case kv.WithTtls(query=inner):
            return (inner.prefix,)
    return ALL_KEYS


def _prefix(part: Assign | Compare | DeleteRange) -> bytes:
    return part.key if type(part) is Assign or part.end is None else kv.range_prefix(part.key, part.end)
