"""Finds out whether conditional writes were applied.

The log has every write, even if its condition was false, and no results. The store remembers its recent changes, and
the revision of a change is the index of its entry. So a recent write was applied if a change has its index.
"""

from collections.abc import Callable, Mapping, Sequence
from typing import Final

from raftctl.cluster.connection import Cluster
from raftctl.store.requests import read
from raftnode.cli_common.errors import CommandError
from raftnode.client.deadline import Deadline
from raftnode.wire import kv
from raftnode.wire.client import GetCaller
from raftnode.wire.identity import Right, parse_identity
from raftnode.wire.leases import Revoke, lease_named
from raftnode.wire.txn import Assign, DeleteRange, Step, Txn

APPLIED: Final = "applied"
NOT_APPLIED: Final = "not applied"
ELSE_APPLIED: Final = "else branch applied"
PARTLY_APPLIED: Final = "partly applied"
NO_CHANGE: Final = "changed nothing"
NO_KEY: Final = "deleted no key"
"""The end of a lease without keys looks the same as one that was not applied."""
UNKNOWN: Final = "outcome unknown"

ASK_S: Final = 1.0
"""How long the leader may take to answer."""
BACKOFF_S: Final = 10.0
"""How long to show entries without their outcomes if it did not answer."""

Changed = Mapping[bytes, bytes | None]
"""The keys that one entry changed, with their new values; None for a deleted key."""


def is_conditional(command: kv.KvCommand | kv.GetKey) -> bool:
    """Return whether a command may do nothing because of a key's state. An increment needs a number."""
    match command:
        case kv.Put() | kv.PutExpiring() | kv.Delete():
            return command.expected_revision is not None
        case kv.Transact():
            return bool(command.when) or any(map(is_conditional, command.then))
        case Txn():
            return bool(command.when) or any(map(_may_fail, command.then))
    return isinstance(command, kv.CompareAndSet | kv.Increment | kv.Expire | Revoke)


def _may_fail(step: Step) -> bool:
    """Return whether a step needs a key, a lease, a revision, or a range within the limit."""
    match step:
        case Assign():
            return step.value is None or step.lease != 0
        case DeleteRange():
            return step.end is not None
    return not isinstance(step, Txn) or is_conditional(step)


def outcome(command: kv.KvCommand, changed: Changed | None) -> str:
    """Return what became of a conditional command that made these changes; None: they are not known."""
    if changed is None:
        return UNKNOWN
    match command:
        case kv.Transact():
            then, otherwise = _can_cause(command.then, changed), _can_cause(command.otherwise, changed)
        case Txn():
            then, otherwise = _steps_can_cause(command.then, changed), _steps_can_cause(command.otherwise, changed)
        case kv.Expire():
            return _expiry_outcome(command, changed)
        case _:
            return APPLIED if changed else NO_KEY if isinstance(command, Revoke) else NOT_APPLIED
    if not changed:
        return NO_CHANGE if then else NOT_APPLIED
    return UNKNOWN if then == otherwise else APPLIED if then else ELSE_APPLIED


def _expiry_outcome(command: kv.Expire, changed: Changed) -> str:
    keys = [key for key, _ in command.keys if not lease_named(key)]
    if not changed:
        return NOT_APPLIED if len(keys) == len(command.keys) else NO_KEY
    return APPLIED if all(key in changed for key in keys) else PARTLY_APPLIED


def _steps_can_cause(steps: list[Step], changed: Changed) -> bool:
    """Return whether a branch of a Txn can have made these changes, whichever of its nested branches ran."""
    possible = kv.operations_of(Txn([], steps))
    ranges = [each for each in possible if isinstance(each, DeleteRange)]
    puts = {(each.key, each.value) for each in possible if isinstance(each, Assign)}
    return all(step.key in changed for step in steps if isinstance(step, Assign)) and all(
        any(each.has(key) for each in ranges) if value is None else (key, value) in puts or (key, None) in puts
        for key, value in changed.items()
    )


def _can_cause(operations: Sequence[kv.Operation], changed: Changed) -> bool:
    """Return whether a branch of a transaction can have made exactly these changes."""
    writes = {operation.key: operation for operation in operations if not isinstance(operation, kv.GetKey)}
    return changed.keys() <= writes.keys() and all(_leaves(write, changed.get(key)) for key, write in writes.items())


def _leaves(write: kv.Operation, value: bytes | None) -> bool:
    if isinstance(write, kv.Put | kv.PutExpiring):
        return value == write.value
    return (value is None) == isinstance(write, kv.Delete)


class RecentChanges:
    """Asks the leader what entries have changed, for many entries at a time. `cluster` is called on first use."""

    def __init__(self, cluster: Callable[[], Cluster], *, uses_tls: bool) -> None:
        self._connect = cluster
        self._cluster: Cluster | None = None
        self._changes: dict[int, dict[bytes, bytes | None]] = {}
        self._lost_to = self._known_to = 0
        """All changes of the entries after the first index, up to the second one, are in `_changes`."""
        self._backoff = Deadline(0.0)
        self._may_read: bool | None = None if uses_tls else True
        """Whether the caller may read all keys; None: not known yet."""

    def of(self, index: int) -> Changed | None:
        """Return what a committed entry has changed; None if that is not known. The indexes must grow."""
        if index > self._known_to and self._backoff.passed and self._may_read is not False:
            try:
                self._ask(index)
            except CommandError:
                self._backoff = Deadline(BACKOFF_S)
        return self._changes.get(index, {}) if self._lost_to < index <= self._known_to else None

    def _ask(self, index: int) -> None:
        cluster = self._cluster = self._cluster or self._connect()
        cluster.deadline = Deadline(ASK_S)
        if self._may_read is None:
            # The role backup may read the log but no keys, and a node would record a denied read as a warning.
            uri = cluster.call_any(GetCaller(0)).uri
            self._may_read = not uri or Right.READ in parse_identity(uri).rights
        if not self._may_read:
            return
        found, _ = read(cluster, kv.Changes(b"", index - 1), kv.ChangesResult, "linearizable")
        # The read is linearizable, so it includes this entry, even if the store's last change is older.
        self._lost_to, self._known_to = found.lost_before, max(index, found.through)
        self._changes = {}
        for change in found.changes:
            self._changes.setdefault(change.revision, {})[change.key] = change.value
