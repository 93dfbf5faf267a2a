"""For how long a leader could commit nothing, and until when a killed node worked, as the events say it."""

from datetime import datetime

import pytest

from raftnode.core.messages import TimeoutNowRequest
from raftnode.core.types import NodeRole
from raftnode.wire.client import EventRecord, TransferLeadership, Written
from tests.support.replicas import Cluster, put


def events(cluster: Cluster, node: int, types: str) -> list[EventRecord]:
    return cluster.replica(node).events.after("", types)[0]


def busy_cluster() -> tuple[Cluster, int]:
    """Return a cluster that has just committed an entry, and its leader."""
    cluster = Cluster()
    leader, client = cluster.leader(), cluster.client()
    cluster.run_for(5.0)
    client.ask(leader, put(client, b"k"))
    return cluster, leader


def hold(cluster: Cluster, nodes: list[int], seconds: float) -> None:
    """Stop nodes for a while, as SIGSTOP does."""
    for node in nodes:
        cluster.nodes[node].paused = True
    cluster.run_for(seconds)
    for node in nodes:
        cluster.nodes[node].paused = False
        cluster.nodes[node].turn()
    cluster.run_for(0.5)


def fill(cluster: Cluster, node: int) -> None:
    fs = cluster.nodes[node].fs
    fs.capacity_bytes = sum(len(fs.contents(path)) for path in fs.files())


def test_a_majority_that_stops_for_a_moment_is_an_event_of_the_leader() -> None:
    """It is shorter than an election timeout, so the leader stays."""
    cluster, leader = busy_cluster()
    hold(cluster, cluster.followers(leader)[:1], 0.9)
    assert events(cluster, leader, "writes.resumed") == []
    hold(cluster, cluster.followers(leader), 0.9)
    (resumed,) = events(cluster, leader, "writes.resumed")
    assert resumed.data == {"after_seconds": pytest.approx(0.9, abs=0.3), "cause": "voters"}


def test_a_leader_that_stops_again_and_again_does_not_fill_the_record() -> None:
    """Other events would be lost for it."""
    cluster, leader = busy_cluster()
    for _ in range(8):
        hold(cluster, cluster.followers(leader), 0.7)
    first, second = events(cluster, leader, "writes.resumed")
    assert "left_out" not in first.data
    assert second.data["left_out"] == 4


def test_a_leader_that_stops_for_a_moment_says_so() -> None:
    """A pause of less than a second is no event otherwise."""
    cluster, leader = busy_cluster()
    hold(cluster, [leader], 0.8)
    (resumed,) = events(cluster, leader, "writes.resumed")
    assert resumed.data == {"after_seconds": pytest.approx(0.8, abs=0.3), "cause": "node"}


@pytest.mark.parametrize("stopped", ["followers", "leader"])
def test_a_leader_that_steps_down_says_for_how_long_nothing_was_committed(stopped: str) -> None:
    """Also if it did not run: then it learns late that another one leads."""
    cluster, leader = busy_cluster()
    hold(cluster, cluster.followers(leader) if stopped == "followers" else [leader], 3.0)
    (lost,) = [event for event in events(cluster, leader, "role.changed") if event.data["was"] == "leader"]
    expected = 2.0 if stopped == "followers" else 3.0
    assert lost.data["no_writes_seconds"] == pytest.approx(expected, abs=0.3)


def test_a_planned_handover_counts_from_its_beginning() -> None:
    """Not from the last heartbeat: writes are possible until the transfer begins, and none after that."""
    cluster, leader = busy_cluster()
    client, target = cluster.client(), cluster.followers(leader)[0]
    cluster.run_for(0.07)
    client.ask(leader, TransferLeadership(client.next_id(), target))
    (begun,) = events(cluster, leader, "transfer.begun")
    (lost,) = [event for event in events(cluster, leader, "role.changed") if event.data["was"] == "leader"]
    took = datetime.fromisoformat(lost.ts) - datetime.fromisoformat(begun.ts)
    assert lost.data["no_writes_seconds"] == pytest.approx(took.total_seconds(), abs=0.002)


def test_a_killed_node_says_at_its_next_start_until_when_it_worked() -> None:
    """An idle one writes nothing, so it does not know."""
    cluster, leader = busy_cluster()
    cluster.run_for(0.5)
    killed_at = cluster.clock.now
    cluster.kill(leader)
    cluster.run_for(8.0)
    cluster.restart(leader)
    started = events(cluster, leader, "node.started")[-1]
    until = datetime.fromisoformat(str(started.data["alive_until"])).timestamp()
    assert until == pytest.approx(killed_at, abs=0.3)
    cluster.run_for(8.0)
    cluster.kill(leader)
    cluster.restart(leader)
    assert "alive_until" not in events(cluster, leader, "node.started")[-1].data


def test_a_leader_with_a_full_disk_still_commits_with_the_others() -> None:
    """Its log has room for the next entries. The time until it hands over is no time without writes."""
    cluster = Cluster(room_bytes=1 << 16)
    client, leader = cluster.client(), cluster.leader()
    cluster.run_for(5.0)
    fill(cluster, leader)
    while cluster.replica(leader).node.role is NodeRole.LEADER:
        assert isinstance(client.ask(leader, put(client, b"k")), Written)
        cluster.run_for(0.05)
    (lost,) = [event for event in events(cluster, leader, "role.changed") if event.data["was"] == "leader"]
    assert lost.data["by"] == "disk"
    assert float(str(lost.data["no_writes_seconds"])) < 0.2


def test_a_leader_whose_log_has_room_on_a_full_disk_is_part_of_its_majority() -> None:
    """One follower is down, so every entry needs the leader's log."""
    cluster = Cluster(room_bytes=1 << 16)
    client, leader = cluster.client(), cluster.leader()
    cluster.run_for(5.0)
    cluster.kill(cluster.followers(leader)[0])
    fill(cluster, leader)
    while cluster.replica(leader).node.role is NodeRole.LEADER:
        assert isinstance(client.ask(leader, put(client, b"k")), Written)
        cluster.run_for(0.1)
    (lost,) = [event for event in events(cluster, leader, "role.changed") if event.data["was"] == "leader"]
    assert float(str(lost.data["no_writes_seconds"])) < 0.2


def test_the_only_voter_keeps_its_quorum_while_its_log_has_room_on_a_full_disk() -> None:
    """It cannot hand over, and goes on committing."""
    cluster = Cluster(1, room_bytes=1 << 16)
    client, leader = cluster.client(), cluster.leader()
    cluster.run_for(5.0)
    fill(cluster, leader)
    cluster.run_for(9.0)
    assert isinstance(client.ask(leader, put(client, b"k")), Written)
    assert events(cluster, leader, "storage.full")
    assert events(cluster, leader, "quorum.lost") == []


def test_a_former_leader_that_asks_for_votes_does_not_count_as_a_leader() -> None:
    """It hears nothing and steps down. The others' time without a leader begins with its last heartbeat."""
    cluster, leader = busy_cluster()
    followers = cluster.followers(leader)
    cluster.network.blocked.update((follower, leader) for follower in followers)
    cluster.run_until(lambda: cluster.replica(leader).node.role is not NodeRole.LEADER)
    stepped_down_at = cluster.clock.now
    cluster.run_for(0.8)
    cluster.replica(leader).node.election_deadline_override(cluster.clock.now)
    cluster.nodes[leader].turn()
    second = cluster.leader(but=[leader])
    cluster.run_until(lambda: events(cluster, second, "leader.ready"))
    lost = next(event for event in events(cluster, second, "leader.changed") if event.data["from"] is not None)
    (ready,) = events(cluster, second, "leader.ready")
    for seconds in lost.data["silent_seconds"], ready.data["after_seconds"]:
        assert seconds == pytest.approx(cluster.clock.now - stepped_down_at, abs=0.2)


def test_a_leader_does_not_blame_the_voters_for_its_own_full_disk() -> None:
    """It cannot hand over, because the requests for that are lost."""
    cluster, leader = busy_cluster()
    client = cluster.client()
    cluster.network.drop = lambda packet: isinstance(packet.message, TimeoutNowRequest)
    fill(cluster, leader)
    client.send(leader, put(client, b"k"))
    cluster.run_for(0.8)
    cluster.nodes[leader].fs.capacity_bytes = None
    cluster.run_until(lambda: events(cluster, leader, "writes.resumed"))
    assert events(cluster, leader, "writes.resumed")[0].data["cause"] == "node"


def test_a_leader_that_stays_without_a_majority_says_since_when() -> None:
    """Followers with full disks still answer, so it does not step down. It reports the loss seconds later."""
    cluster, leader = busy_cluster()
    client, filled_at = cluster.client(), cluster.clock.now
    for follower in cluster.followers(leader):
        fill(cluster, follower)
    client.send(leader, put(client, b"k"))
    cluster.run_until(lambda: events(cluster, leader, "quorum.lost"))
    (lost,) = events(cluster, leader, "quorum.lost")
    assert lost.data["no_writes_seconds"] == pytest.approx(cluster.clock.now - filled_at, abs=0.2)
