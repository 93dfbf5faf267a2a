"""The cluster clock keeps going through restarts and elections, and never runs ahead."""

import random
from dataclasses import replace

import pytest

from raftnode.wire.client import LeadershipTransferred, TransferLeadership
from raftnode.wire.kv import Clock, PutExpiring
from tests.replica.locks import ask, commands, machine_of
from tests.support.replicas import SETTINGS, Cluster

SLOW = replace(SETTINGS, heartbeat_interval=0.4)
"""Fewer things happen, and followers still count all the time."""


def with_long_ttl(size: int) -> Cluster:
    cluster = Cluster(size, settings=SLOW)
    ask(cluster, cluster.client(), PutExpiring(b"session", b"", 3600_000))
    return cluster


def clock_s(cluster: Cluster) -> float:
    cluster.settle()
    return machine_of(cluster, cluster.leader()).times.clock_ms / 1000


def stop(cluster: Cluster, node: int) -> None:
    """Stop a node in order, as the daemon does."""
    replica = cluster.replica(node)
    replica.begin_shutdown()
    cluster.nodes[node].turn()
    cluster.run_until(lambda: replica.shutdown_ready, what="an orderly stop")
    cluster.kill(node)


@pytest.mark.long
@pytest.mark.parametrize("size", [1, 3])
@pytest.mark.parametrize("life", [3.0, 40.0])
def test_a_crash_of_all_nodes_loses_a_tenth_of_the_term_at_most(size: int, life: float) -> None:
    cluster = with_long_ttl(size)
    begun = cluster.clock.now
    for _ in range(2):
        cluster.run_for(life)
        for node in cluster.nodes:
            cluster.kill(node)
        for node in cluster.nodes:
            cluster.restart(node)
        cluster.leader()
    assert 2 * 0.9 * life <= clock_s(cluster) <= cluster.clock.now - begun + SLOW.election_timeout_max


def test_an_orderly_stop_of_the_only_node_loses_nothing() -> None:
    cluster = with_long_ttl(1)
    for _ in range(3):
        cluster.run_for(40.0)
        stop(cluster, 1)
        cluster.restart(1)
    assert clock_s(cluster) == pytest.approx(120.0, abs=0.3)


def test_a_transfer_to_a_node_that_has_just_started_loses_nothing() -> None:
    """The successor has not counted the time since the last step."""
    cluster = with_long_ttl(3)
    before, begun = clock_s(cluster), cluster.clock.now
    cluster.run_for(40.0)
    cluster.run_until(lambda: len(commands(cluster)) > 41)
    cluster.run_for(2.0)
    leader, client = cluster.leader(), cluster.client()
    target = cluster.followers(leader)[0]
    cluster.kill(target)
    cluster.restart(target)
    cluster.run_for(1.0)
    assert isinstance(client.ask(leader, TransferLeadership(client.next_id(), target)), LeadershipTransferred)
    assert clock_s(cluster) - before == pytest.approx(cluster.clock.now - begun, abs=0.3)


@pytest.mark.long
def test_the_steps_grow_to_one_a_minute() -> None:
    cluster = with_long_ttl(1)
    cluster.run_for(660.0)
    early = len(commands(cluster))
    cluster.run_for(180.0)
    assert early < 75
    assert commands(cluster)[early:] == [Clock(60_000)] * 3


def test_a_step_of_the_former_leader_that_commits_late_is_not_counted_twice() -> None:
    """The new leader has counted the same seconds."""
    cluster = with_long_ttl(3)
    started = cluster.clock.now - SLOW.election_timeout_max
    cluster.run_for(60.0)
    old = cluster.leader()
    core = cluster.replica(old).node
    last = core.last_log_index
    cluster.run_until(lambda: core.last_log_index > last, what="a Clock")
    cluster.kill(old)
    others = {node: cluster.replica(node).node for node in cluster.followers(old)}
    cluster.run_until(lambda: any(core.last_applied > last for core in others.values()), what="its commit")
    new = next(node for node, core in others.items() if core.last_applied > last)
    cluster.run_for(1.0)
    assert machine_of(cluster, new).times.clock_ms / 1000 <= cluster.clock.now - started


@pytest.mark.long
@pytest.mark.parametrize("seed", range(3))
def test_the_clock_never_runs_ahead_whatever_happens_to_the_nodes(seed: int) -> None:
    rng = random.Random(seed)
    cluster = Cluster(3, settings=SLOW)
    started = cluster.clock.now
    ask(cluster, cluster.client(), PutExpiring(b"session", b"", 3600_000))
    cluster.network.delay = (0.001, 0.1)
    for _ in range(10):
        cluster.run_for(rng.uniform(1.0, 6.0))
        node = rng.choice([cluster.leader(), *cluster.nodes])
        rng.choice([stop, Cluster.kill, Cluster.crash])(cluster, node)
        cluster.restart(node)
        clock = machine_of(cluster, cluster.leader()).times.clock_ms / 1000
        assert clock <= cluster.clock.now - started
    assert clock > 0.7 * (cluster.clock.now - started)
