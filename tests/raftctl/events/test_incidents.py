"""The incidents that `events explain` and `doctor` find.

Most events come from the nodes' own code, on a simulated clock, network and disk.
"""

import functools
import random
from collections.abc import Callable

import msgspec
import pytest

from raftctl.events.fields import seconds_of
from raftctl.events.grouping import FLAPPING_MIN, find_incidents
from raftctl.events.ordering import in_order
from raftctl.events.timeline import draw
from raftnode import __version__
from raftnode.config.values import rfc3339
from raftnode.wire import client as wire
from raftnode.wire.client import MemberAction, MemberOperation
from raftnode.wire.hello import PROTOCOL_VERSION, Hello
from tests.raftctl.conftest import Cli
from tests.raftctl.scenarios import (
    all_killed,
    killed,
    killed_for_good,
    quiet_cluster,
    restarted,
    scripted_events,
    stopped_by_a_signal,
    timeline,
    took_turns,
)
from tests.support.fake_node import FakeCluster
from tests.support.replicas import CLUSTER_ID, Cluster, add_learner, change, promote, put, remove
from tests.support.scale import ODD_TIMELINES

Night = Callable[[Cluster, int], None]


@functools.cache
def morning_after(night: Night) -> Cluster:
    """Return a cluster some seconds after something happened to it, to be read only."""
    cluster, leader = quiet_cluster()
    night(cluster, leader)
    cluster.run_for(6.0)
    return cluster


def leader_cut_off(cluster: Cluster, leader: int) -> None:
    cluster.network.cut(leader, *cluster.followers(leader))
    cluster.run_for(15.0)
    cluster.heal()


def follower_cut_off(cluster: Cluster, leader: int) -> None:
    lone, other = cluster.followers(leader)
    cluster.network.cut(lone, leader, other)
    cluster.run_for(15.0)
    cluster.heal()


def disk_full(cluster: Cluster, leader: int) -> None:
    fs, client = cluster.nodes[leader].fs, cluster.client()
    fs.capacity_bytes = sum(len(fs.contents(path)) for path in fs.files()) + 100
    client.send(leader, put(client, b"k", b"x" * 1000))
    cluster.run_for(10.0)
    fs.capacity_bytes = None


def handed_over(cluster: Cluster, leader: int) -> None:
    client = cluster.client("10.0.0.99:5000")
    client.send(leader, wire.TransferLeadership(client.next_id()))


def members_changed(cluster: Cluster, leader: int) -> None:
    client = cluster.client("10.0.0.99:5000")
    cluster.take_in(client, leader, 4)
    client.ask(leader, change(client, promote(4)))
    client.ask(leader, change(client, remove(4)))
    cluster.run_for(10.0)
    cluster.kill(4)


def wiped(cluster: Cluster, leader: int) -> None:
    for node in cluster.followers(leader):
        cluster.replica(node).check_hello(
            Hello(PROTOCOL_VERSION, CLUSTER_ID, leader, "wiped", node, version=__version__)
        )


@pytest.mark.long
@pytest.mark.parametrize(
    ("night", "code", "text"),
    [
        (
            killed,
            "node.crashed",
            "n2 crashed or was killed, and was started again; n1 became the leader; no writes for 0.2s; n2 was "
            "unavailable for 8.0s",
        ),
        (
            killed_for_good,
            "leader.lost",
            "the leader, n2, was lost: its connections broke; n1 became the leader; no writes for at least 0.2s (the "
            "events of n2 are missing); this may still be ongoing",
        ),
        (
            stopped_by_a_signal,
            "node.paused",
            "the process of n2 was paused (a signal, or a suspended or busy machine); n1 became the leader; no writes "
            "for 1.5s; n2 was unavailable for 4.9s",
        ),
        (
            leader_cut_off,
            "quorum.lost",
            "n2 had no answer from a majority of the voters while it was the leader; n1 became the leader; no writes "
            "for 1.4s; n2 was unavailable for 15.4s",
        ),
        (follower_cut_off, "node.unreachable", "n1 lost contact with the leader, n2; n1 was unavailable for 15.5s"),
        (
            disk_full,
            "storage.full",
            "the disk of n2 was full: cannot write to /data/wal/segment-000000000001.wal: No space left on device; "
            "this lasted 10.0s; n1 became the leader; no writes for 0.1s",
        ),
        (
            handed_over,
            "leader.transferred",
            "n2 handed over because 10.0.0.99 asked it to; n1 became the leader; no writes for 3ms",
        ),
        (
            members_changed,
            "members.changed",
            "n4 was added as a learner, then became a voter, then was removed (requested by 10.0.0.99)",
        ),
        (
            wiped,
            "node.refused",
            "n1 and n3 refused n2: node 2 has a different data directory than before: it was wiped or replaced, and "
            "can only come back as a new member: see RECOVER FROM A DEAD DISK in raft-operations(7)",
        ),
        (
            all_killed,
            "cluster.started",
            "n1, n2 and n3 were started again after a crash or kill; n2 became the leader; "
            "no writes from an unknown time until 1970-01-01T00:17:17.237Z",
        ),
    ],
)
def test_one_fault_is_one_incident_with_its_effects(night: Night, code: str, text: str) -> None:
    _, *incidents = find_incidents(timeline(morning_after(night)))
    assert [(incident.code, incident.text) for incident in incidents if incident.code != "node.started"] == [
        (code, text)
    ]


@pytest.mark.parametrize(
    ("script", "codes"),
    [
        ("1 n1 5 leader.changed to=n1", ["leader.elected"]),
        ("1 n1 0 node.started after=first snapshot_index=7", ["node.restored"]),
        ("1 n1 0 node.started after=first\n2 n1 0 node.wiped reason=lost", ["node.started", "node.wiped"]),
        ("1 n1 1 node.stopped", ["node.stopped"]),
        ("1 n1 1 node.failed cause=storage error=EIO\n9 n1 1 node.started after=failure", ["node.failed"]),
        ("1 n1 1 transfer.ended to=n2 outcome=failed reason=timeout", ["transfer.failed"]),
        (
            "1 n1 1 member.impaired member=n2 state=stuck\n9 n1 1 member.recovered member=n2",
            ["node.impaired", "node.recovered"],
        ),
        ("1 n1 1 leader.ready\n9 n1 1 writes.resumed after_seconds=2", ["leader.elected", "writes.stopped"]),
        ("1 n1 1 storage.full\n1 n1 1 events.not_saved\n3 n1 1 storage.recovered", ["storage.full"]),
        ("1 n1 1 node.stopped\n2 n1 1 node.started\n3 n1 1 events.not_saved", ["node.restarted", "events.not_saved"]),
    ],
)
def test_the_codes_of_scripted_events(script: str, codes: list[str]) -> None:
    assert [incident.code for incident in find_incidents(scripted_events(script))] == codes


def test_a_leader_that_handed_over_and_is_still_stopped_was_not_lost() -> None:
    """Its own events are missing, but its successor recorded the request."""
    cluster, leader = quiet_cluster()
    restarted(cluster, leader)
    _, found = find_incidents([event for event in timeline(cluster) if event.node != f"n{leader}"])
    assert (found.code, found.winners, found.unplanned_at) == ("leader.transferred", [f"n{cluster.leader()}"], ())


def test_faults_of_different_nodes_are_told_apart() -> None:
    """Each with its node, its cause, its time and what followed, however soon one comes after another."""
    cluster, leader = quiet_cluster()
    took_turns(cluster, leader)
    _, *found = find_incidents(timeline(cluster))
    assert [(i.code, i.node, len(i.outages)) for i in found] == [
        ("node.paused", node, 1) for node in ("n2", "n1", "n2", "n1")
    ]


def test_a_node_that_loses_the_leadership_again_and_again_is_one_incident() -> None:
    """The cause is the same each time, and so is the node."""
    cluster, leader = quiet_cluster()
    client = cluster.client("10.0.0.99:5000")
    for _ in range(FLAPPING_MIN):
        stopped_by_a_signal(cluster, leader)
        cluster.run_for(5.0)
        client.ask(cluster.leader(), wire.TransferLeadership(client.next_id(), leader))
        cluster.run_for(5.0)
    (found,) = [incident for incident in find_incidents(timeline(cluster)) if incident.code == "leader.flapping"]
    assert found.text.startswith("n2 lost the leadership 3 times: the process of n2 was paused; 3 elections")
    assert (found.node, len(found.winners), len(found.outages)) == ("n2", 3, 3)


@pytest.mark.parametrize(("action", "asked"), [(MemberAction.DEMOTE, "demoted"), (MemberAction.REMOVE, "removed")])
def test_what_an_operator_did_to_the_leader_is_why_it_handed_over(action: MemberAction, asked: str) -> None:
    """Also if its own events are gone with it: then the others call it by its id."""
    cluster, leader = quiet_cluster()
    client = cluster.client("10.0.0.99:5000")
    client.ask(leader, change(client, MemberOperation(action, leader)))
    cluster.run_for(10.0)
    events = timeline(cluster)
    for known in (events, [event for event in events if event.node != "n2"]):
        found = [i.summary for i in find_incidents(known) if i.code == "leader.transferred"]
        assert found == [f"n2 handed over because it was {asked}"]


def test_each_restart_of_a_rolling_one_is_an_incident() -> None:
    """Also the leaders', who hand over first. That all are killed later is another one, of the whole cluster."""
    cluster, _ = quiet_cluster()
    for node in cluster.nodes:
        restarted(cluster, node)
    all_killed(cluster, 0)
    cluster.run_for(10.0)
    told = [(incident.code, incident.node, len(incident.winners)) for incident in find_incidents(timeline(cluster))]
    assert told == [
        ("cluster.started", "", 1),
        ("node.restarted", "n1", 0),
        ("node.restarted", "n2", 1),
        ("node.restarted", "n3", 0),
        ("cluster.started", "", 1),
    ]


def test_a_first_start_is_dated_to_the_start_and_not_to_when_the_member_was_added() -> None:
    """Until then the leader says that the new member is down, which is no incident of a node that has yet to start."""
    cluster, leader = quiet_cluster()
    client = cluster.client("10.0.0.99:5000")
    added = client.ask(leader, change(client, add_learner(4)))
    assert isinstance(added, wire.MembersChanged)
    cluster.run_for(30.0)
    started_at = cluster.clock.now
    cluster.join(4, added.members)
    cluster.run_for(10.0)
    about = [incident for incident in find_incidents(timeline(cluster)) if incident.node == "n4"]
    (found,) = [incident for incident in about if incident.code != "members.changed"]
    assert (found.code, found.start, found.is_over) == ("node.started", rfc3339(started_at), True)


@pytest.mark.parametrize("leads", [True, False])
def test_the_incident_of_a_dead_node_ends_when_it_is_removed(leads: bool) -> None:
    """No event will ever say that it is well again."""
    cluster, leader = quiet_cluster()
    dead = leader if leads else cluster.followers(leader)[0]
    cluster.kill(dead)
    cluster.run_for(8.0)
    client = cluster.client("10.0.0.99:5000")
    client.ask(cluster.leader(), change(client, remove(dead)))
    cluster.run_for(8.0)
    about = [incident for incident in find_incidents(timeline(cluster)) if incident.node == f"n{dead}"]
    (found,) = [incident for incident in about if incident.code != "members.changed"]
    assert found.is_over


def test_an_election_after_a_kill_is_unplanned_whichever_events_are_missing() -> None:
    cluster, leader = quiet_cluster()
    killed(cluster, leader)
    cluster.run_for(5.0)
    events = timeline(cluster)
    for missing in ("n1", "n2", "n3"):
        _, *found = find_incidents([event for event in events if event.node != missing])
        assert sum(len(incident.unplanned_at) for incident in found) == 1, missing


def test_events_with_any_content_are_told_without_an_error() -> None:
    """A node may be of another version, or its files damaged."""
    cluster, leader = quiet_cluster()
    stopped_by_a_signal(cluster, leader)
    members_changed(cluster, cluster.leader())
    events, rng = timeline(cluster), random.Random(7)
    for _ in range(ODD_TIMELINES):
        odd = list(events)
        for position in rng.sample(range(len(odd)), 10):
            event, value = odd[position], rng.choice([None, "", "n9", -1, 10**18, 1e308, True, [1], "; then"])
            data = dict(event.data) | {rng.choice([*event.data, "seconds", "reason"]): value}
            ts = rng.choice([event.ts, event.ts, "", "yesterday"])
            odd[position] = msgspec.structs.replace(event, data=data, ts=ts, type=rng.choice(odd).type)
        odd = list(in_order([odd], {}))
        assert all(incident.text and incident.start <= incident.end for incident in find_incidents(odd))
        assert draw(odd, seconds_of(events[0]), seconds_of(events[-1]), columns=80, clock=str)


def test_a_minority_does_not_know_whether_the_others_write(cluster: FakeCluster, cli: Cli) -> None:
    """It may be cut off itself, together with the machine that asks."""
    cluster.events = scripted_events("""
         1 n3 1 peer.connected peer=n1
         1 n3 1 leader.changed from=null to=n2
        12 n3 1 leader.changed from=n2 to=null silent_seconds=2.0
    """)
    (found,) = cli("events explain -o json").json["incidents"]
    assert (found["node"], found["outages"], found["outages_known"], found["over"]) == ("n3", [], False, False)
    drawn = cli(f"events explain --timeline --until {rfc3339(40.0)}").out
    (row,) = [line for line in drawn.splitlines() if line.startswith("no writes")]
    assert row.endswith("~" * 50)


def test_a_node_without_incidents_says_until_when_it_recorded_anything(cluster: FakeCluster, cli: Cli) -> None:
    """It may have been killed since, and the others may have had trouble."""
    cluster.events = scripted_events("1 n1 1 leader.changed from=null to=n2")
    told = cli("events explain --node n1").out
    assert told == "n1 recorded no incident in that time; its last event is from 1970-01-01T00:00:01.000Z\n"
