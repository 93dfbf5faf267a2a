"""A running client learns the members, and follows the cluster while all of them are replaced."""

import asyncio
import pickle
import socket
import time
from typing import Any

import pytest
from msgspec.structs import replace

from raftnode.client import AsyncClient, Client, NotDone
from raftnode.client.arguments import Reading
from raftnode.client.connections.guard import ClusterGuard
from raftnode.client.connections.long_poll import LongPoll
from raftnode.client.connections.membership import Membership
from raftnode.client.deadline import Deadline
from raftnode.client.dispatch.blocking import BlockingNetwork, run
from raftnode.client.dispatch.dispatcher import Dispatcher
from raftnode.wire import client as wire
from raftnode.wire import kv
from tests.support.fake_node import FakeCluster, Later, Reply, make_status


@pytest.fixture
def always_due(monkeypatch: pytest.MonkeyPatch) -> None:
    """Every request comes with a question for the members."""
    monkeypatch.setattr("raftnode.client.connections.guard.MEMBERS_REFRESH_S", 0.0)
    monkeypatch.setattr("raftnode.client.dispatch.dispatcher.CHECK_NODE_S", 0.0)


def configure(nodes: FakeCluster, *ids: int) -> None:
    """Make these nodes the members. The first one leads."""
    nodes.members = [wire.MemberStatus(i, f"n{i}", nodes.nodes[i].address, "voter") for i in ids]
    nodes.leader = ids[0]


def status_with(index: int, *addresses: str, **fields: Any) -> wire.NodeStatus:
    members = [wire.MemberStatus(i, f"n{i}", address, "voter") for i, address in enumerate(addresses, 1)]
    return make_status(1, members, configuration_index=index, **fields)


def test_only_the_newest_configuration_is_kept() -> None:
    """So the list stays bounded, and a removed node cannot bring former members back."""
    found = Membership().updated(status_with(5, "a:1", "b:1")).updated(status_with(9, "b:1", "c:1"))
    assert (found.addresses, found.added) == (("b:1", "c:1"), ["c:1"])
    assert found.updated(status_with(5, "a:1", "b:1", term=3)) == found
    assert found.updated(status_with(9)) == found
    assert found.updated(status_with(5, "a:1", "b:1", term=3, role="leader")).addresses == ("a:1", "b:1")


@pytest.mark.parametrize("consistency", ["linearizable", "local"])
def test_calls_follow_the_replacement_of_all_members(
    nodes: FakeCluster, always_due: None, consistency: Reading
) -> None:
    """No call fails before its node is gone, so the client never has to search. A pickled client knows them too."""
    configure(nodes, 1)
    with Client(nodes.nodes[1].address, timeout=2.0) as client:
        for old, new in ((1, 2), (2, 3)):
            assert client.get("k", consistency=consistency) is None
            configure(nodes, old, new)
            assert client.get("k", consistency=consistency) is None
            nodes.stop(old)
            configure(nodes, new)
        with pickle.loads(pickle.dumps(client)) as other:
            assert other.get("k", consistency=consistency) is None
        assert client.get("k", consistency=consistency) is None


def test_asyncio_calls_follow_the_replacement(nodes: FakeCluster, always_due: None) -> None:
    async def story() -> None:
        async with AsyncClient(nodes.nodes[1].address, timeout=2.0) as client:
            assert await client.incr("n") == 1
            configure(nodes, 1, 2)
            assert await client.incr("n") == 2
            nodes.stop(1)
            configure(nodes, 2)
            assert await client.incr("n") == 3

    configure(nodes, 1)
    asyncio.run(story())


def test_the_last_try_to_release_a_lock_asks_the_added_members(always_due: None) -> None:
    """The client is closed, and its only endpoint is gone."""
    with FakeCluster(level=2) as nodes:
        configure(nodes, 1)
        with Client(nodes.nodes[1].address) as client, client.lock("job"):
            configure(nodes, 1, 2)
            client.get("job")
            client.close()
            nodes.stop(1)
            configure(nodes, 2)
        assert nodes.machine.record(b"job") is None


def test_frequent_calls_do_not_ask_for_the_members(nodes: FakeCluster, client: Client) -> None:
    """At most once a second for the leader, and once for the node of local reads."""
    client.get("k")
    client.get("k", consistency="local")
    began, before = time.monotonic(), len(nodes.nodes[1].requests)
    for _ in range(20):
        client.get("k")
        client.get("k", consistency="local")
    asked = [request for request in nodes.nodes[1].requests[before:] if isinstance(request, wire.GetStatus)]
    assert len(asked) <= 2 * (1 + time.monotonic() - began)


def test_a_long_poll_learns_the_members_for_every_dispatcher(nodes: FakeCluster) -> None:
    """A member is added while the request waits. `raftctl lock` has several dispatchers on one network."""
    configure(nodes, 1)
    network, endpoints = BlockingNetwork(ClusterGuard()), [nodes.nodes[1].address]

    def interfere(_node: int, request: Any) -> Reply | None:
        if not isinstance(request, wire.Watch):
            return None
        configure(nodes, 1, 2)
        return Later(lambda: wire.ReadResult(0, 0, b"") if network.guard.membership.added else None)

    nodes.interfere = interfere
    try:
        watch = wire.Watch(0, kv.encode(kv.Changes(b"", 0)), 10_000)
        run(Dispatcher(endpoints, network).call_any(watch, Deadline(5.0), LongPoll(0.6)))
        nodes.stop(1)
        configure(nodes, 2)
        assert run(Dispatcher(endpoints, network).leader_status(Deadline(5.0))).node_id == 2
    finally:
        network.close()


def test_local_reads_leave_a_removed_node_that_still_runs(nodes: FakeCluster, always_due: None) -> None:
    configure(nodes, 1)
    with Client(nodes.nodes[1].address) as client:
        client.get("k", consistency="local")
        configure(nodes, 1, 2)
        removed = wire.StatusResult(0, replace(nodes.status(1), role="follower", leader_id=None, leader_address=""))
        nodes.interfere = lambda node, request: removed if node == 1 and isinstance(request, wire.GetStatus) else None
        configure(nodes, 2)
        client.get("k", consistency="local")
    assert isinstance(nodes.nodes[2].requests[-1], wire.Read)


def test_a_former_leader_that_knows_no_leader_is_left(nodes: FakeCluster, client: Client) -> None:
    client.get("k")
    nodes.leader = 2
    refusal = wire.Failed(0, wire.ErrorCode.NO_LEADER, "there is no leader")
    nodes.interfere = lambda node, request: refusal if node == 1 and isinstance(request, wire.Read) else None
    assert client.get("k") is None


def test_another_cluster_at_a_former_address_does_not_make_an_outage_final(nodes: FakeCluster) -> None:
    configure(nodes, 1)
    with Client(nodes.nodes[1].address) as client:
        client.members()
        configure(nodes, 1, 2)
        client.members()
        nodes.format_wrongly(1)
        nodes.stop(2)
        with pytest.raises(NotDone):
            client.get("k", timeout=0.2)


@pytest.mark.long
def test_unreachable_members_are_not_waited_for_again(nodes: FakeCluster, always_due: None) -> None:
    """Behind a proxy, only the endpoint answers. Its node has no leader, so each read would prefer another node."""
    with socket.create_server(("127.0.0.1", 0)) as silent, Client(nodes.nodes[1].address) as client:
        nodes.leader = 0
        nodes.members = [wire.MemberStatus(2, "n2", f"127.0.0.1:{silent.getsockname()[1]}", "voter")]
        for _ in range(10):
            assert client.get("k", consistency="local") is None
        silent.setblocking(False)
        silent.accept()[0].close()
        with pytest.raises(BlockingIOError):
            silent.accept()


def test_a_call_does_not_wait_for_the_list_of_members(nodes: FakeCluster, always_due: None) -> None:
    """Otherwise each call of a client that is rarely used would take two round trips."""
    with Client(nodes.endpoints, timeout=2.0) as client:
        client.put("k", "v")
        asked = nodes.count(wire.GetStatus)
        nodes.interfere = lambda _node, request: Later(lambda: None) if isinstance(request, wire.GetStatus) else None
        assert client.get("k") is not None
        assert nodes.count(wire.GetStatus) > asked
