"""A node tests its links to other members when a client asks, and only then. Time is simulated."""

import pytest

from raftnode import __version__
from raftnode.core.types import FEATURE_LEVEL
from raftnode.replica.requests.link_probes import PROBES_MAX
from raftnode.wire.client import ErrorCode, ProbeLinks
from raftnode.wire.hello import PROTOCOL_VERSION, Hello
from raftnode.wire.peer import Ping, Pong
from tests.support.replicas import SETTINGS, Cluster

PATIENCE = SETTINGS.election_timeout_max


@pytest.fixture
def cluster():
    cluster = Cluster(campaign_order=(1, 2, 3))
    assert cluster.leader() == 1
    cluster.settle()
    return cluster


def probe(cluster, wait_ms=60_000):
    """Return the members that n2 has reached, those that it could not test, and how long that took."""
    client, began = cluster.client(), cluster.clock.now
    answer = client.ask(2, ProbeLinks(client.next_id(), [1, 2, 3, 3, 99], wait_ms))
    return answer.reached, answer.untested, pytest.approx(cluster.clock.now - began, abs=0.1)


def pings(cluster):
    sent = [what for node in cluster.nodes.values() for kind, what in node.journal if kind == "request"]
    return [(peer, message) for peer, message in sent if isinstance(message, Ping)]


def test_only_a_request_causes_pings(cluster):
    cluster.run_for(60.0)
    assert pings(cluster) == []
    assert probe(cluster) == ([1, 3], [], 0.0)
    cluster.run_for(60.0)
    assert [peer for peer, _ in pings(cluster)] == [1, 3]


@pytest.mark.parametrize("link", [(2, 3), (3, 2)])
def test_a_link_that_has_just_begun_to_drop_packets_fails(cluster, link):
    assert probe(cluster) == ([1, 3], [], 0.0)
    cluster.network.cut_one_way(*link)
    assert probe(cluster) == ([1], [], PATIENCE)
    assert probe(cluster, wait_ms=300) == ([1], [], 0.3)


def test_the_pong_to_an_earlier_ping_proves_nothing(cluster):
    probe(cluster)
    _, earlier = pings(cluster)[-1]
    cluster.network.cut(2, 3)
    cluster.clock.after(0.2, cluster.replica(2).receive_peer, 3, Pong(earlier.nonce))
    assert probe(cluster) == ([1], [], PATIENCE)


def test_a_slow_member_is_awaited(cluster):
    cluster.network.cut(2, 3)
    cluster.clock.after(0.8 * PATIENCE, lambda: cluster.replica(2).receive_peer(3, Pong(pings(cluster)[-1][1].nonce)))
    cluster.clock.after(0.8 * PATIENCE, cluster.nodes[2].schedule_turn, 0.0)
    assert probe(cluster) == ([1, 3], [], 0.8 * PATIENCE)


def test_a_member_without_a_connection_is_not_awaited(cluster):
    cluster.kill(3)
    cluster.run_for(0.5)
    assert probe(cluster) == ([1], [], 0.0)


def test_a_peer_learns_that_this_node_answers_pings(cluster):
    """A node of 0.14.0 would otherwise call the link untested."""
    peer = cluster.replica(3).address_book.identity
    hello = Hello(PROTOCOL_VERSION, peer.cluster_id, 3, peer.instance_id, 2, version=__version__, level=FEATURE_LEVEL)
    assert cluster.replica(2).check_hello(hello).answers_ping


def test_too_many_probes_are_refused(cluster):
    cluster.network.cut(2, 3)
    client = cluster.client()
    for _ in range(PROBES_MAX):
        client.send(2, ProbeLinks(client.next_id(), [3], 60_000))
    cluster.run_for(0.1)
    assert client.ask(2, ProbeLinks(client.next_id(), [3], 60_000)).code is ErrorCode.BUSY
    client.hang_up()
    cluster.run_for(0.1)
    assert probe(cluster) == ([1], [], PATIENCE)
