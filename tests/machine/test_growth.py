"""The size of the store, and the estimates by which a leader admits writes."""

import random

import pytest

from raftnode.machine.kv.growth import GROWTH_PER_BYTE_MAX, SMALL_BYTES, Priority
from raftnode.machine.kv.machine import KvMachine
from raftnode.wire import kv
from raftnode.wire.gateway import COMPACTED, member_key
from raftnode.wire.leases import LEASE_LEVEL, Grant, Revoke
from raftnode.wire.txn import Assign, Compare, DeleteRange, Relation, Target, Txn

TTL = 60_000


def machine_after(*commands: kv.KvCommand) -> KvMachine:
    machine = KvMachine()
    machine.raise_level(LEASE_LEVEL)
    for index, command in enumerate(commands, 1):
        machine.apply(index, kv.encode(command))
    return machine


def random_command(rng: random.Random) -> kv.KvCommand:
    key, other = rng.sample([b"a", b"b", b"\0c\0", b"long" * 20], 2)
    value, lease = b"9" * rng.randrange(30), rng.choice([1, -(2**63)])
    assign = Assign(key, rng.choice([value, None]), rng.choice([lease, 0, None]))
    return rng.choice(
        [
            kv.Put(key, value),
            kv.CompareAndSet(key, None, value),
            kv.Increment(key),
            kv.Delete(key),
            kv.PutExpiring(key, value, rng.choice([0, TTL])),
            kv.Transact([kv.ValueIs(key, None)], [kv.Put(key, value)], [kv.Delete(key), kv.Increment(other)]),
            Txn([], [assign]),
            Txn([], [DeleteRange(other), Txn([], [assign])]),
            Grant(lease, TTL, "owner"),
            Revoke(lease),
        ]
    )


def test_the_size_depends_only_on_the_state_and_no_command_exceeds_its_estimate() -> None:
    machine, restored, rng = machine_after(), KvMachine(), random.Random(1)
    for index in range(1, 2000):
        data = kv.encode(command := random_command(rng))
        before, estimate = machine.size_bytes, machine.growth(data)
        machine.apply(index, data)
        assert machine.size_bytes - before <= estimate, command
        if isinstance(command, kv.Put | kv.PutExpiring | kv.Increment):
            assert estimate == max(machine.size_bytes - before, 0), command
        restored.restore(machine.snapshot())
        assert restored.size_bytes == machine.size_bytes, command


def test_the_densest_commands_stay_within_the_rough_estimate() -> None:
    keys = [bytes([number]) for number in range(128)]
    leased, expiring = [Assign(key, b"", 1) for key in keys], [kv.PutExpiring(key, b"", 1) for key in keys]
    for data in map(kv.encode, (Grant(1, 1000), Txn([], leased), kv.Transact([], expiring, []))):
        assert machine_after().growth(data) <= GROWTH_PER_BYTE_MAX * len(data)


ABSENT = Compare(b"new", None, Target.CREATE, Relation.EQUAL, 0)


@pytest.mark.parametrize(
    ("command", "expected"),
    [
        (kv.Put(b"new", b"", 0), Priority.DATA),
        (kv.Put(b"old", b"longer"), Priority.DATA),
        (kv.PutExpiring(b"new", b"", TTL), Priority.DATA),
        (kv.PutExpiring(b"new", bytes(SMALL_BYTES), TTL, 0), Priority.DATA),
        (Txn([ABSENT], [Assign(b"new", b"")]), Priority.DATA),
        (Txn([ABSENT], [Assign(b"new", b"", 26), Assign(b"data", b"")]), Priority.DATA),
        (Txn([], [Assign(b"new", b"", 26)]), Priority.LEASED_KEY),
        (kv.Put(b"held", b"longer"), Priority.LEASED_KEY),
        (Grant(2, TTL), Priority.LEASE),
        (kv.PutExpiring(b"new", b"", TTL, 0), Priority.LOCK),
        (kv.Transact([kv.CreateRevisionIs(b"new", 0)], [kv.PutExpiring(b"new", b"", TTL)], []), Priority.LOCK),
        (Txn([ABSENT], [Assign(b"new", b"", 26)]), Priority.LOCK),
        (Txn([], [Assign(b"name/1a", b"", 26)]), Priority.LOCK),
        (Txn([], [Assign(member_key(1), b"http://g1")]), Priority.LOCK),
        (Txn([], [Assign(COMPACTED, b"1")]), Priority.LOCK),
        (Txn([], [DeleteRange(b"old"), Assign(b"new", b"v")]), Priority.LOCK),
        (kv.Put(b"old", b"a conflict", 0), Priority.LOCK),
    ],
)
def test_priority(command: kv.KvCommand, expected: Priority) -> None:
    machine = machine_after(Grant(26, TTL), kv.Put(b"old", b"v"), kv.PutExpiring(b"held", b"", TTL))
    assert machine.priority(kv.encode(command)) is expected
