"""The commands, queries and snapshots of feature level 4, on a store that has leases, keys and a history."""

from contextlib import suppress

from raftctl.offline.snapshot_contents import read_contents
from raftnode.core.errors import SerializationError
from raftnode.machine.kv.machine import KvMachine
from raftnode.machine.protocol import CommandRefused
from raftnode.machine.sessions.machine import SessionMachine
from raftnode.wire import kv, txn
from raftnode.wire.gateway import COMPACTED, MARK, member_key
from raftnode.wire.leases import Grant, ListAttached, ListLeases, Revoke, lease_key
from raftnode.wire.replay import Replay, Scan
from raftnode.wire.txn import Assign, Compare, DeleteRange, Relation, RequireRevision, Txn
from raftnode.wire.usage import MeasureKeys
from tests.fuzz.target import Target

OLD_GATEWAY = [
    kv.PutExpiring(lease_key(1), b"60 app", 60_000),
    kv.PutExpiring(lease_key(2), b"700 app", 700_000),
    kv.Transact([], [kv.PutExpiring(b"k", b"v", 0), kv.Put(MARK + b"1/k", b"")]),
    kv.Put(member_key(1, 3), b"http://g1"),
    kv.Put(COMPACTED, b"2"),
]
COMMANDS = [
    Grant(3, 6000, "app"),
    Txn(
        [Compare(b"k", b"", txn.Target.LEASE, Relation.LESS, 2)], [Assign(b"l", b"v", 2), RequireRevision(3)], [], "app"
    ),
    Txn([], [Txn([Compare(b"k", None, txn.Target.VALUE, Relation.EQUAL, b"v")], [Assign(b"k", None, None)])]),
    Txn([], [Assign(b"m", b"v", 3), DeleteRange(b"l", b"n")]),
    DeleteRange(b"\0", b""),
    Revoke(1, "app"),
    kv.Renew([(lease_key(2), 2)]),
    kv.Expire([(lease_key(1), 1)]),
]
QUERIES = [
    kv.List(b"", b"k", 2, revision=3),
    kv.WithTtls(kv.List(b"", revision=4)),
    kv.WithTtls(kv.Changes(b"", 2)),
    Scan(b"k"),
    Replay(11, 1),
    Replay(0, former=True),
    ListLeases(2),
    ListAttached(2),
    MeasureKeys(b""),
]


def store_targets() -> list[Target]:
    """Return the targets of the key-value store."""
    return [
        Target("the store's commands", list(map(kv.encode, COMMANDS)), _command),
        Target("the store's queries", list(map(kv.encode, QUERIES)), _query),
        Target("the store's upgrade", list(map(kv.encode, OLD_GATEWAY)), lambda data: _compare(_upgraded(data))),
        Target("the store's snapshot", [b"".join(SessionMachine(_upgraded()).snapshot())], _snapshot),
    ]


def _upgraded(*before: bytes) -> KvMachine:
    machine = KvMachine()
    machine.raise_level(3)
    for index, data in enumerate([*map(kv.encode, OLD_GATEWAY), *before], start=1):
        machine.apply(index, data)
    machine.raise_level(4, 10)
    for index, command in enumerate(COMMANDS[:3], start=11):
        machine.apply(index, kv.encode(command))
    return machine


def _compare(machine: KvMachine) -> None:
    """Check that a node which starts from this machine's snapshot stays equal to it."""
    twin = KvMachine()
    twin.restore(machine.snapshot())
    assert b"".join(twin.times_input()) == b"".join(machine.times_input())
    for index, data in enumerate(map(kv.encode, reversed(COMMANDS)), start=30):
        assert twin.apply(index, data) == machine.apply(index, data)
    assert twin.digest() == machine.digest()


def _command(data: bytes) -> None:
    machine = _upgraded()
    assert machine.describe(data).isprintable()
    for read in (machine.command_keys, machine.check, machine.evaluate):
        with suppress(CommandRefused):
            read(data)
    kv.decode_result(machine.apply(20, data))
    _compare(machine)


def _query(data: bytes) -> None:
    machine = _upgraded()
    with suppress(CommandRefused):
        kv.decode_result(machine.query(data))
        machine.query_keys(data)
        watch = machine.watch(data, lambda: None)
        kv.decode_result(watch.look() or watch.give_up())


def _snapshot(data: bytes) -> None:
    with suppress(SerializationError):
        read_contents([data], 1, b"/")
    machine = KvMachine()
    try:
        SessionMachine(machine).restore([data])
    except SerializationError:
        return
    _compare(machine)
