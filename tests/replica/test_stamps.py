"""The leader's time in log entries."""

from raftnode.machine.kv.machine import KvMachine
from raftnode.machine.sessions.machine import SessionMachine, encode_open_session, encode_write
from raftnode.wire import client as wire
from raftnode.wire import kv
from raftnode.wire.entries import stamp_of
from tests.support.replicas import Cluster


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
