"""A cluster that starts as a whole elects a leader at once. A follower that restarts alone never campaigns early."""

from dataclasses import replace

import pytest

from raftnode.config.settings import NodeSettings
from raftnode.wire import client as wire
from tests.support.full_disk import fill
from tests.support.replicas import SETTINGS, Cluster, change, put

SEEDS = range(10)
EARLY = SETTINGS.election_timeout_min / 2
ALMOST_A_TIMEOUT = 0.9 * SETTINGS.election_timeout_min


def settled(voters: int = 3, seed: int = 0, settings: NodeSettings = SETTINGS) -> Cluster:
    cluster = Cluster(voters, seed=seed, settings=settings)
    cluster.leader()
    cluster.run_for(2.0)
    return cluster


def restart(cluster: Cluster, *nodes: int) -> None:
    for node in nodes:
        cluster.kill(node)
    for node in nodes:
        cluster.restart(node)


def campaigns(cluster: Cluster, *nodes: int) -> int:
    """Return how often these nodes have campaigned since they started, even if only with a pre-vote."""
    return sum(cluster.replica(node).counters["elections_no_leader"] for node in nodes)


@pytest.mark.long
@pytest.mark.parametrize("voters", [2, 3, 5])
def test_a_whole_start_needs_no_election_timeout_and_elects_once(voters: int) -> None:
    for seed in SEEDS:
        cluster = Cluster(voters, seed=seed)
        cluster.run_until(cluster.leading, EARLY, "the first leader")
        restart(cluster, *cluster.nodes)
        cluster.run_until(cluster.leading, EARLY, "a leader after the restart")
        cluster.run_for(5.0)
        assert len(cluster.leaders) == 2, seed


def test_the_early_election_waits_for_the_last_voter_but_not_for_a_learner() -> None:
    cluster = settled()
    cluster.take_in(cluster.client(), cluster.leader(), 4)
    cluster.kill(3)
    cluster.kill(4)
    restart(cluster, 1, 2)
    cluster.run_for(EARLY)
    assert campaigns(cluster, 1, 2) == 0
    cluster.restart(3)
    cluster.run_until(cluster.leading, ALMOST_A_TIMEOUT - EARLY, "a leader")


@pytest.mark.long
@pytest.mark.parametrize("count", [1, 2], ids=["one follower", "a majority"])
@pytest.mark.parametrize(
    "settings",
    [SETTINGS, replace(SETTINGS, check_quorum=False), replace(SETTINGS, pre_vote=False)],
    ids=["defaults", "no check-quorum", "no pre-vote"],
)
def test_restarted_followers_wait_for_a_leader_that_is_slow_to_reconnect(settings: NodeSettings, count: int) -> None:
    for seed in SEEDS:
        cluster = settled(seed=seed, settings=settings)
        leader = cluster.leader()
        term, followers = cluster.replica(leader).node.current_term, cluster.followers(leader)[:count]
        cluster.undialable.update((leader, follower) for follower in followers)
        restart(cluster, *followers)
        cluster.run_for(ALMOST_A_TIMEOUT)
        cluster.heal()
        cluster.run_for(5.0)
        assert campaigns(cluster, *followers) == 0, seed
        assert {cluster.replica(node).node.current_term for node in cluster.nodes} == {term}, seed


def test_a_restarted_majority_does_not_take_a_silent_leader_for_absent() -> None:
    cluster = settled()
    leader = cluster.leader()
    followers = cluster.followers(leader)
    cluster.nodes[leader].paused = True
    restart(cluster, *followers)
    cluster.run_for(ALMOST_A_TIMEOUT)
    assert campaigns(cluster, *followers) == 0


def test_answers_from_the_start_do_not_count_once_a_leader_was_known() -> None:
    """The restarted follower knows no leader yet, and says so when the other one connects to it."""
    cluster = settled()
    leader = cluster.leader()
    restarted, other = cluster.followers(leader)
    before = campaigns(cluster, other)
    cluster.network.blocked.add((leader, other))
    cluster.undialable.add((leader, restarted))
    restart(cluster, restarted)
    cluster.run_for(EARLY)
    assert campaigns(cluster, other) == before


@pytest.mark.long
@pytest.mark.parametrize("priorities", [(0.5, 1.0, 0.5), (0.25, 0.5, 0.25)])
def test_the_preferred_node_wins_a_whole_start(priorities: tuple[float, ...]) -> None:
    for seed in SEEDS:
        cluster = settled(seed=seed)
        for node, priority in zip(cluster.nodes.values(), priorities, strict=True):
            node.settings = replace(SETTINGS, priority=priority)
        restart(cluster, *cluster.nodes)
        assert cluster.leader() == 2, seed


def test_a_drained_voter_does_not_campaign_early() -> None:
    cluster = settled()
    leader, client = cluster.leader(), cluster.client()
    drained = cluster.followers(leader)[0]
    drain = change(client, wire.MemberOperation(wire.MemberAction.DRAIN, drained))
    assert isinstance(client.ask(leader, drain), wire.MembersChanged)
    cluster.settle()
    for node in cluster.nodes.keys() - {drained}:
        cluster.nodes[node].settings = replace(SETTINGS, priority=0.25)
    restart(cluster, *cluster.nodes)
    cluster.run_for(3.0)
    assert campaigns(cluster, drained) == 0


@pytest.mark.long
def test_a_voter_with_a_full_disk_does_not_delay_a_whole_start() -> None:
    for seed in SEEDS:
        cluster = settled(seed=seed)
        restart(cluster, *cluster.nodes)
        fill(cluster, 1, room=0)
        cluster.run_until(lambda: cluster.leading(but=[1]), EARLY, "a leader")  # noqa: B023
        client = cluster.client()
        assert isinstance(client.ask(cluster.leader(), put(client, b"k")), wire.Written)
