"""What a command's plan depends on, and what it consists of.

A plan says what a command changes and what it answers, before anything changes. So a transaction that cannot be done
completely changes nothing, and a command can be evaluated without being applied.
"""

from collections.abc import Iterable, Sequence

import msgspec

from raftnode.machine.kv.lease_table import LeaseTable
from raftnode.machine.kv.pages import Pages
from raftnode.machine.kv.ttl_table import TtlTable
from raftnode.wire.kv import Deleted, KvResult


class State(msgspec.Struct, frozen=True, gc=False):
    """The keys, their TTLs and the leases at one revision."""

    records: Pages
    times: TtlTable
    leases: LeaseTable
    revision: int


class KeyChange(msgspec.Struct, frozen=True, gc=False):
    """The change of one key: its new value (None: it is deleted), TTL (None: it keeps its TTL) and lease."""

    key: bytes
    value: bytes | None
    ttl_ms: int | None = None
    lease: int = 0


class LeaseChange(msgspec.Struct, frozen=True, gc=False):
    """The new TTL of a lease (0: it is removed). With an owner, the lease is new."""

    lease: int
    ttl_ms: int
    owner: bytes | None = None


class Plan(msgspec.Struct, frozen=True, gc=False):
    """What a command changes, in order, and its result."""

    changes: list[KeyChange]
    result: KvResult
    leases: Sequence[LeaseChange] = ()


def first_deletions(keys: Iterable[bytes], count_max: int, bytes_max: int) -> tuple[list[KeyChange], bool]:
    """Return the deletions of as many of the first keys as these limits allow, and whether keys are left."""
    changes: list[KeyChange] = []
    for key in keys:
        bytes_max -= len(key)
        if len(changes) == count_max or bytes_max < 0:
            return changes, True
        changes.append(KeyChange(key, None))
    return changes, False


def deletion_plan(
    changes: list[KeyChange], more: bool, state: State, index: int, leases: Sequence[LeaseChange] = ()
) -> Plan:
    """Return the plan of log entry `index`, which only deletes."""
    return Plan(changes, Deleted(index if changes else state.revision, len(changes), more), leases)
