"""The leader's time in log entries."""

import msgspec
import pytest

from raftnode.core.membership import decode_configuration, make_configuration
from raftnode.core.types import EntryKind, LogEntry
from raftnode.machine.kv.machine import KvMachine
from raftnode.machine.sessions.machine import SessionMachine, encode_open_session, encode_write
from raftnode.storage.address_overrides import AddressOverride
from raftnode.wire import client as wire
from raftnode.wire import kv
from raftnode.wire.describe import describe_entries
from raftnode.wire.entries import Stamp, stamp_of
from tests.replica.access import join
from tests.support.replicas import Cluster, add_learner, address_of, change


def test_each_command_has_the_time_at_which_the_leader_proposed_it() -> None:
    cluster = Cluster()
    client, leader = cluster.client(), cluster.leader()
    node = cluster.nodes[leader]
    node.set_clock(wall_offset=5000 - node.clock())
    client.ask(leader, wire.OpenSession(client.next_id()))
    cluster.run_for(2)
    client.ask(leader, wire.Write(client.next_id(), 0, 0, 0, kv.encode(kv.PutExpiring(b"k", b"", 6000)), "unproved"))
    cluster.run_for(7)
    stamps = list(map(stamp_of, cluster.applied.values()))
    assert [(round(each.time_ms / 1000), each.author) for each in stamps] == [(5000, ""), (5002, ""), (5008, "")]


def test_the_time_and_the_client_are_not_state() -> None:
    def state(time_ms: int, client: str) -> list[bytes]:
        machine = SessionMachine(KvMachine())
        machine.apply(1, encode_open_session("alice", time_ms))
        machine.apply(2, encode_write(1, 1, 0, kv.encode(kv.Put(b"k", b"v")), "alice", time_ms, client))
        return list(machine.snapshot())

    assert state(0, "") == state(1_700_000_000_000, "billing") == state(-1, "")


def changes(cluster: Cluster, node_id: int) -> list[LogEntry]:
    node = cluster.replica(node_id).node
    return [entry for entry in node.log_entries_range(1, node.last_log_index) if entry.kind is EntryKind.CONFIGURATION]


def test_a_change_of_members_has_a_time_and_an_author_which_the_configuration_does_not_keep() -> None:
    cluster = Cluster()
    leader, alice = cluster.leader(), join(cluster, "alice", "admin")
    node = cluster.nodes[leader]
    node.set_clock(wall_offset=5000 - node.clock())
    before = cluster.replica(leader).node.configuration
    alice.ask(leader, change(alice, add_learner(4)))
    (entry,) = changes(cluster, leader)
    *members, by, time_ms = msgspec.msgpack.decode(entry.data)
    assert (by, round(time_ms / 1000)) == ("alice", 5000)
    assert stamp_of(entry.data, entry.kind) == Stamp(by, time_ms)
    assert decode_configuration(entry.data).encode() == msgspec.msgpack.encode(members)
    (view,) = describe_entries([entry], None, lambda _: before)
    assert view.summary == "+n4 learner by alice"


def test_the_new_address_that_a_leader_proposes_has_a_time() -> None:
    cluster = Cluster()
    old, client = cluster.leader(), cluster.client()
    new, moved = (node for node in (1, 2, 3) if node != old)
    cluster.nodes[new].set_clock(wall_offset=5000 - cluster.nodes[new].clock())
    address_book = cluster.replica(new).address_book
    address_book._overrides, address_book._save = {moved: AddressOverride(address_of(moved), "new:7000")}, [].append
    client.ask(old, wire.TransferLeadership(client.next_id(), new))
    cluster.run_until(lambda: bool(changes(cluster, new)), what="the new address")
    *_, by, time_ms = msgspec.msgpack.decode(changes(cluster, new)[0].data)
    assert (by, round(time_ms / 1000)) == ("", 5000)


@pytest.mark.parametrize("further", [(), (7, "x"), ("", -1), ("", 2**63)])
def test_a_change_of_members_with_a_missing_or_invalid_time_is_valid(further: tuple[object, ...]) -> None:
    members = make_configuration([1, 2, 3])
    data = msgspec.msgpack.encode([*msgspec.structs.astuple(members), *further])
    assert (decode_configuration(data), stamp_of(data, EntryKind.CONFIGURATION)) == (members, Stamp())
