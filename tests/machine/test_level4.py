"""The limits of feature level 4, the keys that its commands use, and snapshots that no machine writes."""

import pytest
from msgspec.structs import replace

from raftnode.core.errors import SerializationError
from raftnode.machine.kv import txn
from raftnode.machine.kv.machine import KvMachine
from raftnode.machine.protocol import CommandRefused, LevelNeeded, Scope
from raftnode.wire import kv
from raftnode.wire.client import ReadResult
from raftnode.wire.frame import FRAME_BYTES_MAX, encode_frame
from raftnode.wire.identity import ALL_KEYS
from raftnode.wire.leases import Grant, ListLeases, Revoke, lease_key
from raftnode.wire.replay import Record, Replay, Scan
from raftnode.wire.snapshot import KvBatch, KvHeader, KvLeases, KvTimes
from raftnode.wire.txn import (
    DELETED_KEYS_MAX,
    DEPTH_MAX,
    PARTS_MAX,
    Aborted,
    Assign,
    Cause,
    Compare,
    Decided,
    DeleteRange,
    Relation,
    RequireRevision,
    Target,
    Txn,
)
from tests.machine.kv_calls import apply, query, restored

NOW = 1000
TOO_MANY = Aborted(Cause.TOO_MANY_KEYS)


def machine_after(*commands):
    machine = KvMachine()
    machine.raise_level(4)
    for index, command in enumerate(commands, start=1):
        assert not isinstance(apply(machine, index, command), Aborted | kv.BadCommand)
    return machine


def leased(lease, count, padding=b""):
    """Return the commands that grant a lease, and attach the keys LEASE/NUMBER."""
    steps = [Assign(b"%d/%05d" % (lease, number) + padding, b"", lease) for number in range(count)]
    return [Grant(lease, 6000), *(Txn([], steps[at : at + 100]) for at in range(0, count, 100))]


def nested(depth):
    return Txn([], [], [nested(depth - 1)] if depth > 1 else [])


LIMITS = {
    "depth": lambda over: nested(DEPTH_MAX + over),
    "parts": lambda over: Txn([], [Txn([], [RequireRevision(0)] * 9)], [DeleteRange(b"k")] * (PARTS_MAX - 10 + over)),
    "long key": lambda over: Txn([], [], [Assign(b"k" * (kv.KEY_BYTES_MAX + over), b"")]),
    "empty key": lambda over: Txn([], [Assign(b"k"[over:], b"")]),
    "value": lambda over: Txn([], [Assign(b"k", bytes(kv.VALUE_BYTES_MAX + over))]),
    "bytes": lambda over: Txn([], [], [Assign(b"k", bytes(kv.VALUE_BYTES_MAX // 2))] * (2 + over)),
    "number as a value": lambda over: Txn([Compare(b"k", None, Target.VALUE, Relation.LESS, over or b"")], []),
    "value as a number": lambda over: Txn([Compare(b"k", None, Target.MOD, Relation.LESS, over and b"")], []),
    "lease id": lambda over: Grant(1 - over, 6000),
    "large lease id": lambda over: Grant(2**63 - 1 + over, 6000),
    "short TTL": lambda over: Grant(1, 2 - over),
    "long TTL": lambda over: Grant(1, kv.TTL_MS_MAX + over),
}


@pytest.mark.parametrize("limit", LIMITS)
def test_a_command_works_at_a_limit_and_changes_nothing_beyond_it(limit):
    within, beyond = map(LIMITS[limit], (0, 1))
    machine = machine_after(within)
    machine.check(kv.encode(within))
    before = restored(machine.snapshot()).digest()
    with pytest.raises(CommandRefused):
        machine.check(kv.encode(beyond))
    assert isinstance(apply(machine, NOW, beyond), kv.BadCommand)
    assert machine.digest() == before


@pytest.mark.parametrize("command", [Txn([], [Assign(b"k", b"")]), DeleteRange(b"k"), Grant(1, 6000), Revoke(1)])
def test_below_level_4_a_command_is_what_it_is_to_an_older_node(command):
    machine = KvMachine()
    machine.raise_level(3)
    with pytest.raises(LevelNeeded):
        machine.check(kv.encode(command))
    assert machine.apply(1, kv.encode(command)) == machine.apply(2, b"no command")


@pytest.mark.long
def test_one_entry_deletes_10000_keys_and_no_more():
    chunks, most = list(machine_after(*leased(1, DELETED_KEYS_MAX + 1)).snapshot()), DeleteRange(b"1/00001", b"")
    machine = restored(chunks)
    assert apply(machine, NOW, Txn([], [Assign(b"0", b""), most, DeleteRange(b"1/00000")])) == TOO_MANY
    assert b"".join(machine.snapshot()) == b"".join(chunks)
    assert apply(machine, NOW + 1, Txn([], [most])).counts == [10_000]
    for command in (DeleteRange(b"1", b""), Revoke(1)):
        assert apply(restored(chunks), NOW, command) == kv.Deleted(NOW, 10_000, True)


def test_all_comparisons_share_one_limit_and_a_long_operand_counts_more(monkeypatch):
    monkeypatch.setattr(txn, "COMPARED_KEYS_MAX", 6)
    machine, compare = machine_after(*leased(1, 3)), Compare(b"1", b"", Target.VALUE, Relation.LESS, b"x")
    long = replace(compare, operand=bytes(txn.OPERAND_BYTES_PER_KEY))
    for when in ([compare, compare], [long]):
        assert apply(machine, NOW, Txn(when, [])).path == [True]
        assert apply(machine, NOW, Txn(when, [Txn([compare], [])])) == TOO_MANY


@pytest.mark.parametrize(
    ("value", "lease", "left"), [(b"new", None, None), (None, None, None), (None, 0, b"old"), (None, 2, b"old")]
)
def test_a_key_ends_with_its_old_lease_only_if_an_assignment_kept_that(value, lease, left):
    writes = [Txn([], [step]) for step in (Assign(b"a", b"old", 1), Assign(b"a", value, lease))]
    machine = machine_after(*leased(1, 1), *leased(2, 1), *writes, Revoke(1))
    record = machine.record(b"a")
    assert (record and record.value) == left


def test_values_that_a_transaction_keeps_count_as_written():
    """Otherwise a short command could make a revision that no answer to a watch can hold."""
    machine = machine_after(*(kv.Put(key, bytes(5 << 20)) for key in (b"a", b"b")))
    assert apply(machine, NOW, Txn([], [Assign(b"a", None), Assign(b"b", None)])) == TOO_MANY


@pytest.mark.long
@pytest.mark.parametrize("command", [DeleteRange(b"1", b""), Revoke(1), kv.Expire([(lease_key(1), 1)])])
def test_the_deletion_of_long_keys_fits_into_every_answer(command):
    machine = machine_after(*leased(1, 300, b"k" * 60_000))
    assert apply(machine, NOW, Txn([], [DeleteRange(b"1", b"")])) == TOO_MANY
    assert 100 < apply(machine, NOW, command).count < 300
    lists = kv.WithTtls(kv.Changes(b"", NOW - 1)), kv.WithTtls(kv.List(b"", keys_only=True, revision=NOW - 1))
    for question in (*lists, Replay(0), Replay(NOW - 1, former=True), Scan()):
        assert 1 << 20 < len(kv.encode(ReadResult(1, NOW, machine.query(kv.encode(question))))) <= FRAME_BYTES_MAX


def test_an_expiry_ends_whole_leases_until_its_entry_is_full():
    machine = machine_after(*leased(1, 600), *leased(2, 600), *leased(3, 1))
    names = [(name, machine.revisions(name)[1]) for name in map(lease_key, (1, 1, 2, 3))]
    assert apply(machine, NOW, kv.Expire(names)) == kv.Deleted(NOW, 1200, True)
    assert query(machine, ListLeases()).leases == [3]


@pytest.mark.parametrize(
    ("command", "scope"),
    [
        (Grant(1, 6000, "me"), Scope()),
        (Grant(1, 6000, "other"), Scope(writes=ALL_KEYS)),
        (Revoke(1, "me"), Scope()),
        (Revoke(1), Scope(writes=ALL_KEYS)),
        (DeleteRange(b"a/", b"a0"), Scope(writes=(b"a/",))),
        (DeleteRange(b"a/", b""), Scope(writes=ALL_KEYS)),
        (Txn([], [], [Txn([Compare(b"a/1", b"a/3", Target.MOD, Relation.LESS, 1)], [])]), Scope(reads=(b"a/",))),
        (Txn([], [Assign(b"a", b"", 1)], [DeleteRange(b"b")], "me"), Scope(writes=(b"a", b"b"))),
        (Txn([], [Txn([], [Assign(b"a", b"", 1)], [], "me")]), Scope(writes=ALL_KEYS)),
    ],
)
def test_a_command_uses_the_keys_of_all_its_branches_and_a_foreign_lease_all_keys(command, scope):
    assert KvMachine().command_keys(kv.encode(command), "me") == scope


@pytest.mark.parametrize("question", [Scan(b"a"), Replay(0), ListLeases()])
def test_the_queries_of_gateways_use_all_keys(question):
    assert KvMachine().query_keys(kv.encode(question)) == ALL_KEYS


def test_the_rights_of_a_transaction_with_too_many_parts_are_not_computed():
    """That took the Raft loop three seconds for a frame full of steps."""
    with pytest.raises(CommandRefused) as refused:
        KvMachine().command_keys(kv.encode(LIMITS["parts"](1)))
    assert refused.value.too_large


LEASE = kv.KeyValue(lease_key(7), b"owner", 1, 1, 1)
HEADER, LEASES = KvHeader(3, 2, 1, 4, 0, 1), KvLeases([LEASE])
KEYS, TIMES = KvBatch([Record(b"k", b"v", 2, 2, 1, 7)]), KvTimes([(lease_key(7), 6000, 0)])
IMPOSSIBLE = {
    "level 4 in format 2": [replace(HEADER, format_version=2), LEASES, KEYS, TIMES],
    "a lease at level 3": [replace(HEADER, format_version=2, level=3), LEASES, KEYS, TIMES],
    "a lease twice": [HEADER, LEASES, LEASES, KEYS, TIMES],
    "a lease without an id": [HEADER, KvLeases([LEASE, replace(LEASE, key=b"x")]), KEYS, TIMES],
    "a lease without a TTL": [replace(HEADER, expiring=0), LEASES, KEYS],
    "a negative revision": [HEADER, KvLeases([replace(LEASE, mod_revision=-1)]), KEYS, TIMES],
    "a key of another lease": [HEADER, LEASES, KvBatch([Record(b"k", b"v", 2, 2, 1, 8)]), TIMES],
    "a lease id above 63 bits": [HEADER, LEASES, KvBatch([Record(b"k", b"v", 2, 2, 1, 2**63)]), TIMES],
    "a key with the name of a lease": [HEADER, LEASES, KvBatch([Record(LEASE.key, b"", 2, 2, 1)]), TIMES],
}


@pytest.mark.parametrize("flaw", IMPOSSIBLE)
def test_an_impossible_snapshot_is_refused_and_the_state_stays(flaw):
    machine = restored(map(encode_frame, [HEADER, LEASES, KEYS, TIMES]))
    with pytest.raises(SerializationError):
        machine.restore(map(encode_frame, IMPOSSIBLE[flaw]))
    assert apply(machine, NOW, Revoke(7, "owner")) == kv.Deleted(NOW, 1, False)


def test_a_compare_and_swap_says_whether_it_has_written():
    machine = KvMachine()
    machine.raise_level(4)
    swap = Txn([Compare(b"k", None, Target.MOD, Relation.EQUAL, 0)], [Assign(b"k", b"v")])
    assert apply(machine, 1, swap) == Decided(1, [True], [1])
    assert apply(machine, 2, swap) == Decided(1, [False], [])
