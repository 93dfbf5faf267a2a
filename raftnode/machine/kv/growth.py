"""Computes how much a command adds to the size of the store, for the leader's quota. No result depends on it."""

from enum import IntEnum
from typing import Final

from raftnode.machine.kv.effects import effect_of
from raftnode.machine.kv.lease_table import attachment
from raftnode.machine.kv.pages import OVERHEAD_BYTES
from raftnode.machine.kv.plans import ClientCommand, plan
from raftnode.machine.kv.record import NAME_END, NUMBERS_BYTES, lease_of, name_of, value_bytes
from raftnode.machine.kv.state import KeyChange, State
from raftnode.machine.kv.ttl_table import pack_time
from raftnode.wire import kv
from raftnode.wire.gateway import OWN
from raftnode.wire.leases import Grant, lease_key
from raftnode.wire.txn import Assign, Compare, Relation, Target, Txn

GROWTH_PER_BYTE_MAX: Final = 64
"""No command adds more than this many times its length."""

SMALL_BYTES: Final = 4096
"""A write with more bytes of keys and values is data, even if it looks like a lock."""


class Priority(IntEnum):
    """Which writes go on above the quota. A flood of writes leaves room for those of a higher priority."""

    DATA = 0
    LEASED_KEY = 1
    LEASE = 2
    LOCK = 3
    """Also the gateways' own keys, and commands that add nothing in the present state."""


def most_growth(command: kv.KvCommand, state: State) -> int:
    """Return the most bytes that a valid command can add.

    Writes in flight may change its conditions, or delete the same keys. So all branches count, and no deletion does.
    """
    if isinstance(command, Grant):
        return lease_size(command.lease, command.owner.encode())
    return sum(max(_operation_growth(operation, state), 0) for operation in kv.operations_of(command))


def priority_of(command: kv.KvCommand, state: State) -> Priority:
    """Return the priority of a valid command, by what it would change now."""
    if isinstance(command, Grant):
        return Priority.LEASE
    changes = _changes(command, state)
    if sum(_growth(change, state) for change in {change.key: change for change in changes}.values()) <= 0:
        return Priority.LOCK
    written = [change for change in changes if change.value is not None]
    if sum(len(change.key) + len(change.value or b"") for change in written) > SMALL_BYTES:
        return Priority.DATA
    if any(change.key.startswith(OWN) for change in written) or (len(written) == 1 and _is_lock(command, written[0])):
        return Priority.LOCK
    if all(change.lease or state.times.find(change.key)[0] for change in written):
        return Priority.LEASED_KEY
    return Priority.DATA


def _is_lock(command: kv.KvCommand, change: KeyChange) -> bool:
    """Return whether a command creates an expiring key only if that is absent, or queues for one of etcd's locks."""
    key = change.key
    match command:
        case kv.PutExpiring() if change.ttl_ms:
            return command.expected_revision == 0
        case kv.Transact() if change.ttl_ms:
            return kv.CreateRevisionIs(key, 0) in command.when
        case Txn() if change.lease:
            absent = (Compare(key, None, target, Relation.EQUAL, 0) for target in (Target.CREATE, Target.VERSION))
            return any(each in command.when for each in absent) or key.endswith(b"/%x" % change.lease)
    return False


def _changes(command: kv.KvCommand, state: State) -> list[KeyChange]:
    if isinstance(command, ClientCommand):
        return plan(command, state, state.revision).changes
    assert isinstance(command, kv.BasicCommand), "only a leader writes the other commands"
    effect = effect_of(command, state.records.get(command.key))
    return [KeyChange(command.key, effect)] if isinstance(effect, bytes | None) else []


def _operation_growth(operation: object, state: State) -> int:
    match operation:
        case kv.Put(key=key, value=value) | kv.CompareAndSet(key=key, value=value):
            return _growth(KeyChange(key, value), state)
        case kv.PutExpiring(key=key, value=value, ttl_ms=ttl_ms):
            return _growth(KeyChange(key, value, ttl_ms), state)
        case kv.Increment():
            return sum(_growth(change, state) for change in _changes(operation, state))
        case Assign(key=key, value=assigned, lease=lease):
            old = state.records.get(key)
            length = len(assigned) if assigned is not None else value_bytes(old) if old else 0
            lease = lease if lease is not None else lease_of(old) if old else 0
            has_ttl = not lease and bool(state.times.find(key)[0])
            return key_size(key, length, lease, has_ttl=has_ttl) - _present_size(key, state)
    return 0


def _growth(change: KeyChange, state: State) -> int:
    key, value, ttl_ms, lease = change.key, change.value, change.ttl_ms, change.lease
    if value is None:
        return -_present_size(key, state)
    has_ttl = bool(state.times.find(key)[0] if ttl_ms is None else ttl_ms)
    return key_size(key, len(value), lease, has_ttl=has_ttl) - _present_size(key, state)


def _present_size(key: bytes, state: State) -> int:
    old = state.records.get(key)
    return 0 if old is None else stored_size(key, old, state)


def stored_size(key: bytes, packed: bytes, state: State) -> int:
    """Return what the present record of a key counts, with its TTL or its attachment to a lease."""
    return key_size(key, value_bytes(packed), lease_of(packed), has_ttl=bool(state.times.find(key)[0]))


def lease_size(lease: int, owner: bytes) -> int:
    """Return what a lease counts, without its keys."""
    return key_size(lease_key(lease), len(owner), has_ttl=True)


def key_size(key: bytes, value_length: int, lease: int = 0, *, has_ttl: bool) -> int:
    """Return what a key counts in `KvMachine.size_bytes`."""
    size = len(name_of(key)) + len(NAME_END) + value_length + NUMBERS_BYTES + OVERHEAD_BYTES
    if has_ttl:
        size += len(pack_time(key, 0, 0, 0)) + OVERHEAD_BYTES
    if lease:
        size += len(attachment(lease, key)) + OVERHEAD_BYTES
    return size
