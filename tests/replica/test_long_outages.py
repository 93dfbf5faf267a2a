"""An outage does not erase its own beginning: however long it lasts, a node records few events about it."""

from collections import Counter
from collections.abc import Callable
from dataclasses import replace

import pytest

from raftnode.replica.reporting.repeats import SUMMARY_SECONDS
from raftnode.wire.client import EventRecord
from tests.support.full_disk import fill
from tests.support.replicas import SETTINGS, Cluster, put

Fault = Callable[[Cluster, int, int, int], None]
"""Takes the cluster, its leader and the two followers."""


def repeat(cluster: Cluster, seconds: float, action: Callable[[], object]) -> None:
    action()
    cluster.clock.after(seconds, repeat, cluster, seconds, action)


def isolated_voter(cluster: Cluster, leader: int, one: int, other: int) -> None:
    cluster.network.cut(one, leader, other)


def deaf_voter(cluster: Cluster, leader: int, one: int, other: int) -> None:
    cluster.network.cut_one_way(leader, one)
    cluster.network.cut_one_way(other, one)


def mute_leader(cluster: Cluster, leader: int, one: int, other: int) -> None:
    cluster.network.cut_one_way(leader, one)
    cluster.network.cut_one_way(leader, other)


def voter_cut_from_leader(cluster: Cluster, leader: int, one: int, other: int) -> None:
    cluster.network.cut(one, leader)


def undialable_voter(cluster: Cluster, leader: int, one: int, other: int) -> None:
    """A firewall, a wrong address, or a certificate that the others do not trust."""
    cluster.refuse_connections(one, leader, other)


def undialable_survivor(cluster: Cluster, leader: int, one: int, other: int) -> None:
    """It wins every election, because only its own connections work."""
    cluster.kill(leader)
    cluster.refuse_connections(one, other)


def no_majority(cluster: Cluster, leader: int, one: int, other: int) -> None:
    cluster.kill(one)
    cluster.kill(other)


def lossy_network(cluster: Cluster, leader: int, one: int, other: int) -> None:
    cluster.network.loss = 0.7


def breaking_connections(cluster: Cluster, leader: int, one: int, other: int) -> None:
    repeat(cluster, 2.0, lambda: cluster.disconnect(one, leader))


def full_disks(cluster: Cluster, leader: int, one: int, other: int) -> None:
    for node in cluster.nodes:
        fill(cluster, node)


def full_survivor(cluster: Cluster, leader: int, one: int, other: int) -> None:
    cluster.kill(leader)
    fill(cluster, one, 0)


def slow_disks(cluster: Cluster, leader: int, one: int, other: int) -> None:
    for node in cluster.nodes.values():
        node.sync_seconds = 2.5


def wiped_voter(cluster: Cluster, leader: int, one: int, other: int) -> None:
    configuration = cluster.replica(one).node.configuration
    cluster.kill(one)
    cluster.format(one, configuration, "voter").start()


FAULTS = [
    isolated_voter,
    deaf_voter,
    mute_leader,
    voter_cut_from_leader,
    undialable_voter,
    undialable_survivor,
    no_majority,
    full_disks,
    full_survivor,
    slow_disks,
    wiped_voter,
]


def broken(fault: Fault, *, pre_vote: bool = True) -> Cluster:
    """Return a cluster with this fault, and with a client that keeps writing."""
    cluster = Cluster(settings=replace(SETTINGS, pre_vote=pre_vote))
    leader, client = cluster.leader(), cluster.client()
    cluster.settle()
    fault(cluster, leader, *cluster.followers(leader))
    repeat(cluster, 5.0, lambda: client.send(cluster.leading() or leader, put(client, b"key", b"x" * 200)))
    return cluster


def events_during(cluster: Cluster, seconds: float) -> list[EventRecord]:
    logs = [node.replica.events for node in cluster.nodes.values() if node.replica is not None]
    cursors = [log.last_cursor for log in logs]
    cluster.run_for(seconds)
    return [event for log, cursor in zip(logs, cursors, strict=True) for event in log.after(cursor, limit=100_000)[0]]


@pytest.mark.long
@pytest.mark.parametrize("fault", FAULTS, ids=lambda fault: fault.__name__)
def test_a_lasting_fault_soon_stops_filling_the_record(fault: Fault, monkeypatch: pytest.MonkeyPatch) -> None:
    """A small allowance is used up sooner. Doctor needs one refusal a minute to see that a node still tries."""
    monkeypatch.setattr("raftnode.replica.reporting.repeats.ALLOWANCE", 1)
    cluster = broken(fault)
    cluster.run_for(30.0)
    found = Counter(event.type for event in events_during(cluster, 60.0))
    assert found.pop("node.refused", 0) <= len(cluster.nodes) - 1
    assert not found


@pytest.mark.long
@pytest.mark.parametrize("fault", [lossy_network, breaking_connections])
def test_a_fault_with_random_symptoms_stops_filling_the_record(fault: Fault, monkeypatch: pytest.MonkeyPatch) -> None:
    """These faults cause events every few seconds. A new symptom is recorded, and chance decides when it appears.

    But the symptoms are few, so a whole minute must pass without a record before the second summary is due.
    """
    monkeypatch.setattr("raftnode.replica.reporting.repeats.ALLOWANCE", 1)
    cluster = broken(fault)
    deadline = cluster.clock.now + 2 * SUMMARY_SECONDS
    assert events_during(cluster, 30.0)
    while found := events_during(cluster, 60.0):
        assert cluster.clock.now < deadline, Counter(event.type for event in found)


def test_a_voter_that_no_node_can_dial_records_its_first_campaign_and_its_return() -> None:
    cluster = broken(undialable_voter)
    first = [event for event in events_during(cluster, 60.0) if event.type == "role.changed"]
    assert [event.data["now"] for event in first[:2]] == ["pre_candidate", "follower"]
    # The first of each code (leader-silent, lost, no-leader), and the held campaign that precedes quorum.lost.
    assert len(first) <= 3 + 2
    cluster.heal()
    later = [event for event in events_during(cluster, 5.0) if event.node == first[0].node]
    roles = [event.data for event in later if event.type == "role.changed"]
    assert roles[-1]["now"] == "follower"
    # It campaigns at least once per timeout. Three timeouts pass until quorum.lost, and one campaign is this event.
    assert roles[0]["repeated"] >= 60.0 / SETTINGS.election_timeout_max - 3 - 1
    assert "leader.changed" in [event.type for event in later]
