"""Plans the commands that begin and end leases, and the expiry of keys."""

from raftnode.machine.kv.lease_table import ENDING_TTL_MS
from raftnode.machine.kv.record import mod_revision
from raftnode.machine.kv.state import KeyChange, LeaseChange, Plan, State, deletion_plan, first_deletions
from raftnode.wire.kv import CHANGED_KEY_BYTES_MAX, CHANGED_KEYS_MAX, TRANSACT_BYTES_MAX, Expire, PutResult
from raftnode.wire.leases import Grant, Revoke, lease_key, lease_named
from raftnode.wire.txn import DELETED_KEYS_MAX, Aborted, Cause


def plan_grant(command: Grant, state: State) -> Plan:
    """Create a lease."""
    name = lease_key(command.lease)
    # A key from before feature level 4 may have the name, and would share the lease's row in the TTL table.
    if state.leases.pages.get(name) or state.records.get(name):
        return Plan([], Aborted(Cause.LEASE_EXISTS))
    return Plan([], PutResult(state.revision), [LeaseChange(command.lease, command.ttl_ms, command.owner.encode())])


def plan_revoke(command: Revoke, state: State, index: int) -> Plan:
    """End a lease."""
    if cause := state.leases.obstacle(command.lease, command.owner):
        return Plan([], Aborted(cause))
    changes, end = _ending(command.lease, state)
    return deletion_plan(changes, bool(end.ttl_ms), state, index, [end])


def plan_expire(command: Expire, state: State, index: int) -> Plan:
    """End the keys and leases that are unchanged, until the entry is full. The last lease may exceed that limit."""
    changes: list[KeyChange] = []
    ends: list[LeaseChange] = []
    size = 0
    for name, revision in dict(command.keys).items():
        packed = (record := state.records.get(name)) or state.leases.pages.get(name)
        if packed is None or not revision or mod_revision(packed) != revision or state.times.is_before_deadline(name):
            continue
        size += len(name)
        if len(changes) + len(ends) >= CHANGED_KEYS_MAX or size > CHANGED_KEY_BYTES_MAX:
            return deletion_plan(changes, True, state, index, ends)
        if record is not None:
            changes.append(KeyChange(name, None))
        else:
            deleted, end = _ending(lease_named(name), state)
            changes += deleted
            ends.append(end)
            size += sum(len(change.key) for change in deleted)
    return deletion_plan(changes, False, state, index, ends)


def _ending(lease: int, state: State) -> tuple[list[KeyChange], LeaseChange]:
    changes, more = first_deletions(state.leases.keys_of(lease), DELETED_KEYS_MAX, TRANSACT_BYTES_MAX)
    return changes, LeaseChange(lease, ENDING_TTL_MS if more else 0)
