"""The status of a node: each thing that an operator goes by is as the node has it."""

import pytest

from raftctl.cluster.problems import HEARD_MS
from raftnode.core.messages import AppendEntriesRequest
from raftnode.core.types import NodeRole
from raftnode.replica.replica import READY_BYTES_MAX
from raftnode.wire.client import (
    GetStatus,
    MemberState,
    MemberStatus,
    NodeStatus,
    OpenSession,
    StatusResult,
)
from tests.support.replicas import Cluster, add_learner, address_of, change, promote, put, remove


def status(cluster: Cluster, node: int) -> NodeStatus:
    return cluster.replica(node).status()


def member(found: NodeStatus, node: int) -> MemberStatus:
    return next(member for member in found.members if member.id == node)


def test_every_node_tells_who_leads_and_where() -> None:
    """A client that asks any of them finds the leader."""
    cluster = Cluster()
    leader = cluster.leader()
    cluster.settle()
    for node in (1, 2, 3):
        found = status(cluster, node)
        assert (found.leader_id, found.leader_address) == (leader, address_of(leader))
        assert found.role == ("leader" if node == leader else "follower")
        assert found.no_leader_reason == ""


def test_a_node_without_a_leader_says_why() -> None:
    """It asked the others and nobody answered."""
    cluster = Cluster()
    leader = cluster.leader()
    cluster.settle()
    left, other = cluster.followers(leader)
    cluster.kill(leader)
    cluster.kill(other)
    cluster.run_for(5.0)
    found = status(cluster, left)
    assert (found.leader_id, found.leader_address) == (None, "")
    assert "1 of 3" in found.no_leader_reason


def test_what_is_applied_is_told_apart_from_what_is_committed() -> None:
    """A node with much to apply is behind, though it has everything."""
    cluster = Cluster(1)
    cluster.leader()
    client = cluster.client()
    for number in range(3):
        client.ask(1, put(client, b"k%d" % number, bytes(READY_BYTES_MAX)))
    cluster.kill(1)
    cluster.restart(1)
    seen = {(status(cluster, 1).applied_index, status(cluster, 1).commit_index)}
    while status(cluster, 1).applied_index < 5:
        found = status(cluster, 1)
        assert found.applied_index == cluster.replica(1).node.last_applied
        seen.add((found.applied_index, found.commit_index))
        cluster.step()
    assert any(applied < committed for applied, committed in seen)


def test_a_change_under_way_is_seen() -> None:
    """The configuration is joint, at the index of its entry, until the leader has left it."""
    cluster = Cluster()
    client = cluster.client()
    leader = cluster.leader()
    for node in (4, 5):
        cluster.take_in(client, leader, node)
    cluster.run_for(1.0)
    assert not status(cluster, leader).joint
    cluster.network.drop = lambda packet: (
        isinstance(packet.message, AppendEntriesRequest) and len(packet.message.entries) > 0
    )
    client.send(leader, change(client, promote(4), promote(5), remove(cluster.followers(leader)[0]), force=True))
    cluster.run_for(0.01)
    found = status(cluster, leader)
    assert (found.joint, found.configuration_index) == (True, found.last_log_index)
    cluster.network.heal()
    cluster.run_until(lambda: not status(cluster, leader).joint, 5.0)


def test_the_last_contact_goes_back_before_this_term() -> None:
    """A new leader knows when it heard for the last time from a member that is gone since."""
    cluster = Cluster()
    old = cluster.leader()
    cluster.settle()
    cluster.run_for(0.5)
    gone = cluster.clock.now
    cluster.kill(old)
    new = cluster.leader()
    cluster.run_for(1.0)
    waited = (cluster.clock.now - gone) * 1000
    assert member(status(cluster, new), old).last_contact_ms == pytest.approx(waited, abs=150)


@pytest.mark.parametrize("is_restarted", [False, True])
def test_a_members_silence_counts_from_the_election(is_restarted: bool) -> None:
    """The last contact is too old, because followers exchange no messages. After a restart, it is unknown."""
    cluster = Cluster(campaign_order=(1, 2))
    assert cluster.leader() == 1
    cluster.run_for(25.0)
    cluster.kill(3)
    cluster.run_for(5.0)
    found = status(cluster, 1)
    assert member(found, 3).silent_ms == pytest.approx(5000, abs=150)
    assert (member(found, 1).silent_ms, member(found, 2).silent_ms < HEARD_MS) == (None, True)
    assert member(status(cluster, 2), 3).silent_ms is None
    for node in (1, 2) if is_restarted else (1,):
        cluster.kill(node)
        cluster.restart(node)
    leader = cluster.leader()
    cluster.run_for(2.0)
    dead = member(status(cluster, leader), 3)
    assert dead.silent_ms == pytest.approx(2000, abs=150)
    assert not 0 <= dead.last_contact_ms < 5000


def frozen(cluster: Cluster, seconds: float) -> None:
    cluster.nodes[1].paused = True
    cluster.run_for(seconds)
    cluster.nodes[1].paused = False
    cluster.nodes[1].turn()


def suspended(cluster: Cluster, seconds: float) -> None:
    cluster.nodes[1].set_clock(jump=seconds)
    cluster.nodes[1].turn()


def stalled_by_its_disk(cluster: Cluster, seconds: float) -> None:
    client = cluster.client()
    cluster.nodes[1].sync_seconds = seconds
    client.ask(1, OpenSession(client.next_id()), timeout=2 * seconds)
    cluster.nodes[1].sync_seconds = 0.0


def with_learner() -> Cluster:
    """The only voter stays the leader after any pause."""
    cluster = Cluster(1)
    cluster.take_in(cluster.client(), cluster.leader(), 2)
    return cluster


@pytest.mark.parametrize("stall", [frozen, suspended, stalled_by_its_disk])
def test_the_stalls_of_the_leader_are_no_silence_of_a_member(stall) -> None:
    """`cluster apply --dead-after 5s` removed a member that had been down for a second."""
    cluster = with_learner()
    stall(cluster, 60.0)
    cluster.run_for(1.0)
    cluster.kill(2)
    cluster.run_for(0.05)
    for count in range(1, 4):
        stall(cluster, 60.0)
        assert member(status(cluster, 1), 2).silent_ms == pytest.approx((count - 1) * 2000, abs=count * 300)
        cluster.run_for(2.0)
    assert member(status(cluster, 1), 2).last_contact_ms > 180_000

    cluster.restart(2)
    cluster.run_for(3.0)
    cluster.kill(2)
    cluster.run_for(5.0)
    assert member(status(cluster, 1), 2).silent_ms == pytest.approx(5000, abs=250), "earlier stalls do not count"


def test_a_members_silence_grows_while_the_leader_always_stalls() -> None:
    cluster = with_learner()
    cluster.kill(2)
    for _ in range(30):
        stalled_by_its_disk(cluster, 1.0)
    assert 2500 < member(status(cluster, 1), 2).silent_ms < 6000


def test_a_new_members_silence_counts_from_its_addition() -> None:
    cluster = Cluster()
    client, leader = cluster.client(), cluster.leader()
    cluster.run_for(25.0)
    client.ask(leader, change(client, add_learner(4)))
    cluster.run_for(2.0)
    assert member(status(cluster, leader), 4).silent_ms == pytest.approx(2000, abs=150)


def test_a_member_that_only_calls_for_votes_was_heard_from() -> None:
    """Nobody can connect to it, but it runs: its address is wrong. It looked as if it were down."""
    cluster = Cluster()
    client, leader = cluster.client(), cluster.leader()
    cluster.settle()
    alone, other = cluster.followers(leader)
    cluster.refuse_connections(alone, leader, other)
    cluster.run_for(10.0)
    answer = client.ask(leader, GetStatus(0, probe=True))
    assert isinstance(answer, StatusResult)
    found = member(answer.status, alone)
    assert found.state == MemberState.DOWN
    assert found.last_contact_ms is not None
    assert found.last_contact_ms <= HEARD_MS
    assert found.silent_ms == found.last_contact_ms


def test_time_and_counters_are_those_of_this_run() -> None:
    """They begin again with the process."""
    cluster = Cluster(1)
    cluster.run_for(5.0)
    cluster.replica(1).count("frames_bad")
    cluster.replica(1).count("frames_bad")
    assert (status(cluster, 1).uptime_ms, status(cluster, 1).counters["frames_bad"]) == (5000, 2)
    cluster.kill(1)
    cluster.restart(1)
    cluster.run_for(3.0)
    assert (status(cluster, 1).uptime_ms, status(cluster, 1).counters["frames_bad"]) == (3000, 0)
    assert cluster.replica(1).node.role is NodeRole.LEADER
