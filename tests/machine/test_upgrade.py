"""The entry that raises the feature level to 4 converts the keys of a gateway of 0.3.0."""

import pytest

from raftnode.machine.kv.machine import KvMachine
from raftnode.wire import kv
from raftnode.wire.gateway import MARK, OWN, member_key
from raftnode.wire.leases import LEASE, Grant, ListLeases, Revoke, lease_key
from raftnode.wire.replay import Record, Replay, Scan
from raftnode.wire.txn import Aborted, Assign, Cause, Txn
from tests.machine.kv_calls import apply, query, restored

RAISED_AT = 100


def old_grant(lease, seconds=60):
    return kv.PutExpiring(lease_key(lease), b"%d client app" % seconds, seconds * 1000, 0)


def old_put(key, lease):
    return kv.Transact([], [kv.PutExpiring(key, b"v", 0), kv.Put(MARK + b"%d/" % lease + key, b"")])


def upgraded(*commands):
    machine = KvMachine()
    machine.raise_level(3)
    for index, command in enumerate(commands, start=1):
        apply(machine, index, command)
    from_backup = restored(machine.snapshot())
    for each in (machine, from_backup):
        each.raise_level(4, RAISED_AT)
    assert machine.digest() == from_backup.digest() == restored(machine.snapshot()).digest()
    return machine


def test_leases_keep_their_ttl_owner_and_keys_and_keys_their_revisions():
    machine = upgraded(old_grant(-7), old_put(b"a/b", -7), old_put(b"detached", -7), kv.Put(b"detached", b"w"))
    assert query(machine, Scan()).records == [Record(b"a/b", b"v", 2, 2, 1, -7), Record(b"detached", b"w", 3, 4, 2)]
    assert machine.leases.ttl_for(-7, "client app") == 60_000
    assert apply(machine, 101, Revoke(-7, "client other")) == Aborted(Cause.FOREIGN_LEASE)
    assert apply(restored(machine.snapshot()), 102, Revoke(-7)) == kv.Deleted(102, 1, False)


def test_a_long_ttl_keeps_its_deadline():
    machine = upgraded(old_grant(7, 3600), kv.Clock(50_000))
    assert machine.times.find(lease_key(7)) == (3_600_000, 3_660_000)


def test_the_keys_of_an_ended_lease_are_deleted_even_if_its_id_was_granted_again():
    machine = upgraded(old_put(b"a", 1), old_put(b"b", 2), old_grant(2), kv.Put(OWN + b"transient", b""))
    assert (len(machine), query(machine, ListLeases()).leases) == (0, [2])
    assert query(machine, kv.Changes(b"b", 4)).changes == [kv.Change(RAISED_AT, b"b", None)]


def test_an_expiry_that_was_proposed_before_the_upgrade_ends_the_lease_with_its_keys():
    machine = upgraded(old_grant(7), old_put(b"a", 7))
    apply(machine, 101, kv.Expire([(lease_key(7), 1)]))
    assert (len(machine), machine.times.count, query(machine, ListLeases()).leases) == (0, 0, [])


def test_only_gateways_get_a_gap_because_earlier_records_lack_their_leases():
    machine = upgraded(old_grant(7), old_put(b"a", 7))
    assert query(machine, Replay(0)).lost_before == RAISED_AT
    assert query(machine, kv.Changes(b"a", 0)) == kv.ChangesResult([kv.Change(2, b"a", b"v")], RAISED_AT)


@pytest.mark.parametrize(
    "command",
    [kv.Put(member_key(1, 3), b""), old_grant(8), old_put(b"b", 7), Txn([], [Assign(lease_key(7), b"")])],
)
def test_an_old_gateway_loses_its_member_key_and_cannot_write_its_keys(command):
    machine = upgraded(kv.Put(member_key(1, 3), b"http://g1"), old_grant(7))
    assert (machine.record(member_key(1, 3)), machine.gateways()) == (None, {1: "http://g1"})
    before = machine.digest()
    assert isinstance(apply(machine, 101, command), kv.BadCommand)
    apply(machine, 102, kv.Delete(lease_key(7)))
    assert machine.digest() == before


def test_keys_that_no_gateway_wrote_stay():
    keys = [LEASE + b"07", LEASE + b"7", LEASE + b"9" * 5000, MARK + b"x"]
    machine = upgraded(*(kv.Put(key, b"text") for key in keys))
    assert (len(machine), machine.revision) == (4, 4)
    assert apply(machine, 101, Grant(7, 6000)) == Aborted(Cause.LEASE_EXISTS)
