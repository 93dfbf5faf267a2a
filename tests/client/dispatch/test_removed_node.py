"""A removed node that still runs has frozen keys and no leader. Clients use it only if no better node answers."""

import asyncio
from typing import Any

import pytest

from raftnode.client import AsyncClient, Client
from raftnode.client.connections.membership import find_leader
from raftnode.client.dispatch.dispatcher import CHECK_NODE_S
from raftnode.wire import client as wire
from tests.client.helpers import reads_at_first, remove_first
from tests.support.fake_node import FakeCluster, make_status


@pytest.mark.parametrize("is_only_endpoint", [False, True])
def test_the_first_local_read_goes_to_a_member(nodes: FakeCluster, is_only_endpoint: bool) -> None:
    remove_first(nodes)
    with Client(nodes.nodes[1].address if is_only_endpoint else nodes.endpoints) as client:
        client.get("k", consistency="local")
    assert reads_at_first(nodes) == 0


def test_a_first_status_request_goes_to_the_endpoint(nodes: FakeCluster) -> None:
    """A gateway learns the id of its node in this way. The next read still goes to a member."""
    remove_first(nodes)
    with Client(nodes.nodes[1].address) as client:
        assert client.call(wire.GetStatus(0)).status.node_id == 1
        client.get("k", consistency="local")
    assert reads_at_first(nodes) == 0


def test_no_task_of_an_idle_client_reads_from_a_node_that_was_removed_since(nodes: FakeCluster, clock: Any) -> None:
    async def story() -> None:
        async with AsyncClient(nodes.nodes[1].address) as client:
            await client.get("k", consistency="local")
            remove_first(nodes)
            clock.advance(10 * CHECK_NODE_S)
            await asyncio.gather(*(client.get("k", consistency="local") for _ in range(5)))

    asyncio.run(story())
    assert reads_at_first(nodes) == 1


def test_the_last_node_serves_local_reads_with_one_warning(
    nodes: FakeCluster, caplog: pytest.LogCaptureFixture
) -> None:
    remove_first(nodes)
    nodes.stop(2)
    nodes.stop(3)
    with Client(nodes.endpoints) as client:
        for _ in range(3):
            client.get("k", consistency="local")
    assert reads_at_first(nodes) == 3
    assert [record.levelname for record in caplog.records] == ["WARNING"]


def test_a_first_local_read_in_a_healthy_cluster_takes_two_requests(nodes: FakeCluster) -> None:
    with Client(nodes.nodes[1].address) as client:
        client.get("k", consistency="local")
    assert [type(request) for node in nodes.nodes.values() for request in node.requests] == [wire.GetStatus, wire.Read]


def test_the_term_of_a_removed_node_does_not_hide_the_leader() -> None:
    """Without pre-vote, it raises its term with each campaign. A newer member's term does depose the leader."""
    members = [wire.MemberStatus(2, "n2", "b:1", "voter")]
    leader = make_status(2, members, role="leader", term=3, configuration_index=9)
    assert find_leader([make_status(1, members, role="candidate", term=50, configuration_index=5), leader]) is leader
    assert find_leader([make_status(4, members, role="follower", term=4, configuration_index=12), leader]) is None
