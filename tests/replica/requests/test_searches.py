"""A status request with `wait_ms` waits until the node has a live leader. Time is simulated."""

from dataclasses import replace

import pytest

from raftnode.replica.requests import searches
from raftnode.wire.client import GetStatus
from tests.support.replicas import SETTINGS, Cluster, put


def running(voters=3, **options):
    cluster = Cluster(voters, campaign_order=(1, 2, 3), **options)
    cluster.settle()
    return cluster


def leaderless():
    cluster = running()
    cluster.kill(1)
    cluster.kill(2)
    cluster.run_for(3)
    return cluster


def search(client, wait_ms=4000):
    return GetStatus(client.next_id(), wait_ms=wait_ms)


@pytest.mark.parametrize(("voters", "node"), [(1, 1), (3, 1), (3, 2)])
@pytest.mark.parametrize("heartbeat", [0.1, 1.0])
def test_a_node_that_hears_a_leader_answers_at_once(voters, node, heartbeat):
    settings = replace(SETTINGS, heartbeat_interval=heartbeat, election_timeout_min=3, election_timeout_max=4)
    cluster = running(voters, settings=settings)
    client = cluster.client()
    for _ in range(10):
        assert client.ask(node, search(client), timeout=0).status.leader_id == 1
        cluster.run_for(0.33)


@pytest.mark.parametrize("node", [2, 3])
@pytest.mark.parametrize("fault", ["killed", "silent"])
def test_a_node_that_still_names_its_lost_leader_waits_for_the_next(node, fault):
    cluster = running()
    if fault == "killed":
        cluster.kill(1)
        cluster.run_for(0.01)
    else:
        cluster.network.cut(1, 2, 3)
        cluster.run_for(0.6)
    assert cluster.replica(node).node.leader_id == 1
    client = cluster.client()
    request = client.send(node, search(client))
    cluster.leader(but=[1])
    assert client.answer(request).status.leader_id == 2


def test_a_leader_waits_until_it_hears_a_quorum():
    cluster = running(settings=replace(SETTINGS, check_quorum=False))
    cluster.kill(2)
    cluster.kill(3)
    cluster.run_for(1)
    client = cluster.client()
    client.send(1, search(client))
    cluster.run_for(2)
    assert not client.answers
    cluster.restart(2)
    cluster.run_until(lambda: client.answers, timeout=0.3)


@pytest.mark.parametrize(("wait_ms", "waited_ms"), [(0, 0), (700, 700), (2**62, searches.WAIT_MS_MAX)])
def test_without_a_leader_the_status_comes_at_the_end_of_the_wait(wait_ms, waited_ms):
    cluster = leaderless()
    client, begun = cluster.client(), cluster.clock.now
    assert client.ask(3, search(client, wait_ms)).status.leader_id is None
    assert round((cluster.clock.now - begun) * 1000) == waited_ms


def test_requests_beyond_the_bounds_are_answered_at_once_and_a_closed_connection_frees_its_places(monkeypatch):
    most = searches.SEARCHES_PER_CONNECTION_MAX
    monkeypatch.setattr(searches, "SEARCHES_MAX", most + 2)
    cluster = leaderless()
    first, second = cluster.client(), cluster.client()
    for client in [first] * 20 + [second] * 20:
        client.send(3, search(client))
    cluster.run_for(0)
    assert (len(first.waiting), len(second.waiting)) == (most, 2)
    first.hang_up()
    assert cluster.replica(3).requests.waiting["leader"] == 2
    cluster.replica(3).begin_shutdown()
    assert not second.waiting


def test_many_requests_are_woken_in_bounded_steps():
    cluster = leaderless()
    clients = [cluster.client() for _ in range(300)]
    for client in clients:
        client.send(3, search(client))
    cluster.restart(2)
    cluster.run_until(lambda: clients[0].answers)
    assert sum(len(client.answers) for client in clients) == searches.ANSWERS_PER_TURN
    cluster.run_until(lambda: clients[-1].answers, timeout=0)


def test_the_requests_of_a_turn_share_one_status_and_a_later_request_gets_a_new_one():
    cluster = running(1)
    client = cluster.client()
    for _ in range(50):
        client.send(1, search(client, 0))
    cluster.run_for(0)
    assert len({id(answer.status) for kind, answer in cluster.nodes[1].journal if kind == "answer"}) == 1
    written = client.ask(1, put(client, b"k"), timeout=0)
    assert client.ask(1, search(client, 0), timeout=0).status.applied_index == written.index
