"""Every admitted node knows the feature levels up to COMMON_LEVEL, so no member holds them back."""

import pytest

from raftnode.machine.protocol import LevelNeeded
from raftnode.wire import client as wire
from raftnode.wire import kv
from raftnode.wire.calls import EXACT_LEVEL
from raftnode.wire.entries import LevelEntry, decode_level
from raftnode.wire.leases import LEASE_LEVEL, Grant
from raftnode.wire.versions import COMMON_LEVEL
from tests.support.replicas import Cluster, put


@pytest.fixture
def cluster() -> Cluster:
    """Its leader has not met node 3."""
    cluster = Cluster()
    for node in cluster.nodes:
        cluster.kill(node)
    cluster.restart(1)
    cluster.restart(2)
    return cluster


@pytest.mark.parametrize(
    ("command", "level"),
    [
        (kv.PutExpiring(b"lock", b"holder", 30_000), 2),
        (kv.Transact([kv.RangeIs(b"a", b"b", 0, 0)], [kv.GetKey(b"a")]), 3),
        (Grant(7, 30_000), LEASE_LEVEL),
    ],
)
def test_the_level_rises_lazily_although_a_member_has_not_been_up(cluster: Cluster, command, level: int) -> None:
    client, leader = cluster.client(), cluster.leader()
    assert isinstance(client.ask(leader, put(client, b"plain")), wire.Written)
    assert isinstance(client.ask(leader, wire.EvaluateWrite(client.next_id(), kv.encode(command))), wire.ReadResult)
    assert not cluster.levels
    assert isinstance(client.ask(leader, wire.Write(client.next_id(), 0, 1, 0, kv.encode(command))), wire.Written)
    cluster.restart(3)
    cluster.settle()
    machines = [cluster.replica(node).machine for node in cluster.nodes]
    assert {(machine.level, machine.digest()) for machine in machines} == {(level, machines[0].digest())}


def test_only_a_higher_level_needs_every_member(cluster: Cluster) -> None:
    levels = cluster.replica(cluster.leader()).levels
    assert levels.obstacle(LevelNeeded(COMMON_LEVEL)) is None
    assert levels.obstacle(LevelNeeded(COMMON_LEVEL + 1)) is not None


@pytest.mark.parametrize(
    ("started", "snapshot_at", "needed", "reloads"),
    [
        ((1, 2, 3), None, LevelNeeded(EXACT_LEVEL), False),
        ((1, 2, 3), "leader", LevelNeeded(EXACT_LEVEL), True),
        ((1, 2, 3), "follower", LevelNeeded(EXACT_LEVEL), True),
        ((1, 2), None, LevelNeeded(EXACT_LEVEL), True),
        ((1, 2), None, LevelNeeded(EXACT_LEVEL, is_first=True), False),
        ((1, 2), None, LevelNeeded(LEASE_LEVEL), False),
    ],
)
def test_the_states_are_reloaded_only_if_a_member_may_have_a_snapshot(cluster, started, snapshot_at, needed, reloads):
    """Without the reload, embedded nodes could differ. A needless one would drop time zones."""
    if 3 in started:
        cluster.restart(3)
    client, leader = cluster.client(), cluster.leader()
    client.ask(leader, put(client, b"plain"))
    cluster.run_for(1.0)
    if snapshot_at:
        follower = cluster.followers(leader)[0]
        client.ask(leader if snapshot_at == "leader" else follower, wire.TriggerSnapshot(client.next_id()))
        cluster.disconnect(leader, follower)
        cluster.run_for(1.0)
    node = cluster.nodes[leader]
    assert node.running.levels.raise_to(needed, "") is None
    node.turn()
    index = node.running.node.last_log_index
    (entry,) = node.storage.load_entries(index, index)
    assert decode_level(entry.data) == LevelEntry(needed.level, "", reloads)
