"""Which keys a command or a query uses, for callers that are limited to some prefixes.

Each function returns prefixes of these keys. The lease of another owner may have any key, so it counts as all keys.
"""

from typing import Final

from raftnode.machine.kv.txn import check_txn
from raftnode.wire import kv
from raftnode.wire.leases import Grant, Revoke
from raftnode.wire.slots import slot_keys
from raftnode.wire.txn import Assign, Compare, DeleteRange, Txn, parts_of
from raftnode.wire.usage import MeasureKeys

ALL_KEYS: Final = (b"",)


def command_scope(command: kv.KvCommand, by: str) -> tuple[bytes, ...]:
    """Return what a command of the caller `by` may change or show. Raises CommandRefused."""
    match command:
        case kv.Put() | kv.Delete() | kv.CompareAndSet() | kv.Increment() | kv.PutExpiring():
            return (command.key,)
        case kv.Transact([kv.CreateRevisionIs(slot, 0), kv.CreateRevisionIs(lock)], [kv.PutExpiring(key)], []) if (
            key == slot and slot in slot_keys(lock, 2)
        ):
            # Whoever may take the slot KEY/1 or KEY/2 must be able to check that KEY is not held.
            return (slot,)
        case kv.Transact(when=when, then=then, otherwise=otherwise):
            parts = (*when, *then, *otherwise)
            return tuple(kv.range_prefix(p.key, p.end) if type(p) is kv.RangeIs else p.key for p in parts)
        case kv.DeletePrefix(prefix=prefix):
            return (prefix,)
        case kv.Expire(keys=keys) | kv.Renew(keys=keys):
            return tuple(key for key, _ in keys)
        case kv.Clock():
            return ()
        case Grant(owner=owner) | Revoke(owner=owner):
            return () if owner == by else ALL_KEYS
        case DeleteRange():
            return (_prefix(command),)
        case Txn():
            # A frame has room for millions of parts.
            check_txn(command)
            keyed = [part for part in parts_of(command) if isinstance(part, Assign | Compare | DeleteRange)]
            attaches = any(type(part) is Assign and part.lease for part in keyed)
            return ALL_KEYS if attaches and command.owner != by else tuple(map(_prefix, keyed))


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
