"""The story of a night: what `events explain` and `doctor` tell of what really happens to nodes, and its order.

The events are those that the nodes' own code records on a simulated clock, network and disk.
"""

import functools
import random
import re
from collections.abc import Callable
from itertools import pairwise

import msgspec
import pytest

from raftctl.story.activity import Doing, find_activities
from raftctl.story.clocks import clock_offsets, with_right_times
from raftctl.story.incidents import REPEATS_MIN, find_incidents
from raftctl.story.outages import time_of
from raftctl.story.timeline import in_order, seconds_of
from raftnode.config.values import rfc3339
from raftnode.wire import client as wire
from raftnode.wire.client import EventRecord, MemberAction, MemberOperation
from raftnode.wire.hello import PROTOCOL_VERSION, Hello
from tests.support.replicas import CLUSTER_ID, Cluster, add_learner, change, promote, put, remove
from tests.support.scale import NIGHTS, ODD_TIMELINES, scaled

Night = Callable[[Cluster, int], None]

QUIET_S = 7.0
"""Until then, what happens belongs to the start of the cluster."""

UNCLEAN = "after an unclean end (a kill, a crash, or a stop that it could not record)"
KILLED = f"stopped answering, and was started again at TIME {UNCLEAN}"


def undated(text: str) -> str:
    """Return a sentence with TIME for the time of a start."""
    return re.sub(r"(?<=started again at )\S+", "TIME", text)


def timeline(cluster: Cluster, ahead: dict[str, float] | None = None) -> list[EventRecord]:
    """Return the events of all nodes that run, as `events list` has them. `ahead`: by how much clocks were wrong."""
    streams = [
        [
            shifted(event, (ahead or {}).get(event.node, 0.0))
            for event in node.replica.events.after("", limit=100_000)[0]
        ]
        for node in cluster.nodes.values()
        if node.replica
    ]
    offsets = clock_offsets(streams)
    assert ahead or not offsets, "no right clock is wrong, whatever happened to the nodes"
    told = list(in_order(streams, offsets))
    # Many events have the same time; which node answers first must not matter.
    assert told == list(in_order(streams[::-1], clock_offsets(streams[::-1])))
    return with_right_times(told, offsets)


def shifted(event: EventRecord, seconds: float) -> EventRecord:
    """Return an event as a node records it whose clock is off."""
    until = time_of(event.data.get("alive_until"))
    data = event.data if until is None else event.data | {"alive_until": rfc3339(until + seconds)}
    return msgspec.structs.replace(event, ts=rfc3339(seconds_of(event) + seconds), data=data)


def quiet_cluster() -> tuple[Cluster, int]:
    """Return a cluster that has had its leader, which is returned too, for a while."""
    cluster = Cluster()
    leader = cluster.leader()
    cluster.settle()
    cluster.run_for(QUIET_S)
    return cluster, leader


def killed(cluster: Cluster, leader: int) -> None:
    cluster.kill(leader)
    cluster.run_for(8.0)
    cluster.restart(leader)


def killed_for_good(cluster: Cluster, leader: int) -> None:
    cluster.kill(leader)
    cluster.run_for(8.0)


def stopped_by_a_signal(cluster: Cluster, leader: int) -> None:
    cluster.nodes[leader].paused = True
    cluster.run_for(5.0)
    cluster.nodes[leader].paused = False
    cluster.nodes[leader].turn()


def nothing(cluster: Cluster, leader: int) -> None:
    """Leave the cluster alone."""


@functools.cache
def morning_after(night: Night) -> Cluster:
    """Return a cluster some seconds after something happened to it, to be read only."""
    cluster, leader = quiet_cluster()
    night(cluster, leader)
    cluster.run_for(6.0)
    return cluster


def took_turns(cluster: Cluster, leader: int) -> None:
    for _ in range(4):
        stopped_by_a_signal(cluster, cluster.leader())
        cluster.run_for(10.0)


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
        cluster.replica(node).check_hello(Hello(PROTOCOL_VERSION, CLUSTER_ID, leader, "wiped", node))


def restarted(cluster: Cluster, node: int) -> None:
    """Stop a node in order, and start it again."""
    replica = cluster.replica(node)
    replica.begin_shutdown()
    cluster.nodes[node].schedule_turn(0.0)
    cluster.run_until(lambda: replica.shutdown_ready)
    # The daemon records this when its connections are closed.
    replica.events.emit("node.stopped", replica.node.current_term)
    cluster.kill(node)
    cluster.run_for(0.5)
    cluster.restart(node)
    cluster.settle()
    cluster.run_for(3.0)


def all_killed(cluster: Cluster, leader: int) -> None:
    for node in cluster.nodes:
        cluster.kill(node)
    cluster.run_for(30.0)
    for node in cluster.nodes:
        cluster.restart(node)


@pytest.mark.parametrize(
    ("night", "code", "text"),
    [
        (
            killed,
            "node.crashed",
            (f"n2 {KILLED}; n1 was elected; nobody could write for about 0.2s; n2 was away for 8.0s"),
        ),
        (
            killed_for_good,
            "leader.lost",
            (
                "n2, which led, was lost: its connections broke; "
                "no event says why, and the events of n2 are missing; "
                "n1 was elected; "
                "nobody could write for at least 0.2s (the events of n2 are missing); "
                "no event shows that n2 answers a leader now"
            ),
        ),
        (
            stopped_by_a_signal,
            "node.paused",
            (
                "the process of n2 did not run for about 4.9s: a signal, or a suspended or busy machine; "
                "n3 was elected; "
                "nobody could write for about 1.1s"
            ),
        ),
        (
            leader_cut_off,
            "quorum.lost",
            (
                "n2 had no answer from a majority of the voters, and later stopped leading; "
                "it was cut off, and in contact again after 15.0s; "
                "n3 was elected; "
                "nobody could write for about 1.0s"
            ),
        ),
        (
            follower_cut_off,
            "node.unreachable",
            ("n1 lost contact with n2, which led, and had no leader for 15.1s; for a time, it got too few votes"),
        ),
        (
            disk_full,
            "storage.full",
            (
                "the disk of n2 was full: cannot write to /data/wal/segment-000000000001.wal: No space left on device; "
                "n1 took over; "
                "nobody could write for about 0.1s; "
                "n2 had room again after 10.0s"
            ),
        ),
        (
            handed_over,
            "leader.transferred",
            (
                "n2 handed over, because an operator from 10.0.0.99 asked it to; "
                "n1 took over; "
                "nobody could write for about 2ms"
            ),
        ),
        (
            members_changed,
            "members.changed",
            ("n4 was added as a learner, became a voter and was removed, as a client at 10.0.0.99 asked"),
        ),
        (
            wiped,
            "node.refused",
            (
                "n1 and n3 refused n2: node 2 has another data directory than before: it was wiped or replaced, and "
                "can only come back as a new member: see RECOVER FROM A DEAD DISK in raft-operations(7)"
            ),
        ),
        (
            all_killed,
            "cluster.started",
            (
                f"n1, n2 and n3 were started again {UNCLEAN}; n3 was elected; "
                "nobody could write until 1970-01-01T00:17:19.269Z; no event says since when"
            ),
        ),
    ],
)
def test_a_night_is_one_incident_that_says_what_happened_and_what_followed(night: Night, code: str, text: str) -> None:
    """Dozens of events, one sentence. What no event has, such as who killed a process, is not made up."""
    _, *incidents = find_incidents(timeline(morning_after(night)))
    found = [incident for incident in incidents if incident.code != "node.started"]
    assert [(incident.code, undated(incident.text)) for incident in found] == [(code, text)]


def test_a_leader_that_handed_over_and_is_still_stopped_was_not_lost() -> None:
    """Its own events are missing; those of its successor say that it was asked to take over."""
    cluster, leader = quiet_cluster()
    restarted(cluster, leader)
    others = [event for event in timeline(cluster) if event.node != f"n{leader}"]
    handed = [i for i in find_incidents(others) if i.code == "leader.transferred"]
    assert [i.text.partition("; nobody could")[0] for i in handed] == [
        f"n{leader} handed over and closed its connections, as a stopping node does; n{cluster.leader()} took over"
    ]


def test_nodes_that_were_killed_one_after_another_are_told_once_each() -> None:
    """The leader missed the first one before it was killed too. No event says for how long the last one was down."""
    cluster, leader = quiet_cluster()
    for node in (*cluster.followers(leader)[:1], leader, *cluster.followers(leader)[1:]):
        cluster.kill(node)
        cluster.run_for(3.0)
    for node in cluster.nodes:
        cluster.restart(node)
    cluster.run_for(6.0)
    _, *found = find_incidents(timeline(cluster))
    assert [(incident.code, incident.node) for incident in found] == [
        ("node.crashed", "n1"),
        ("node.crashed", "n2"),
        ("cluster.started", ""),
        ("node.crashed", "n3"),
    ]


def test_a_node_that_connects_late_because_it_was_stopped_has_no_wrong_clock() -> None:
    """The leader was killed and started again in that time."""
    cluster, leader = quiet_cluster()
    stopped = cluster.nodes[cluster.followers(leader)[0]]
    stopped.paused = True
    killed(cluster, leader)
    cluster.run_for(6.0)
    stopped.paused = False
    stopped.turn()
    cluster.run_for(6.0)
    assert [incident.node for incident in find_incidents(timeline(cluster))[1:]] == [f"n{leader}", f"n{stopped.id}"]


def test_faults_of_different_nodes_are_told_apart() -> None:
    """Each with its node, its cause, its time and what followed, however soon one comes after another."""
    cluster, leader = quiet_cluster()
    took_turns(cluster, leader)
    _, *found = find_incidents(timeline(cluster))
    assert [(i.code, i.node, len(i.outages)) for i in found] == [
        ("node.paused", node, 1) for node in ("n2", "n3", "n1", "n3")
    ]


def test_a_node_that_loses_the_leadership_again_and_again_is_one_incident() -> None:
    """The cause is the same each time, and so is the node."""
    cluster, leader = quiet_cluster()
    client = cluster.client("10.0.0.99:5000")
    for _ in range(REPEATS_MIN):
        stopped_by_a_signal(cluster, leader)
        cluster.run_for(5.0)
        client.ask(cluster.leader(), wire.TransferLeadership(client.next_id(), leader))
        cluster.run_for(5.0)
    (found,) = [incident for incident in find_incidents(timeline(cluster)) if incident.code == "leader.flapping"]
    assert found.text.startswith("n2 lost the leadership 3 times, at 1970-01-01T00:16:48.")
    assert ": the process of n2 did not run; nobody could write for about " in found.text
    assert (found.node, found.elections, len(found.outages)) == ("n2", 3, 3)


def test_a_flapping_cable_is_told_without_the_times_in_which_it_worked() -> None:
    """The node followed the leader in between."""
    cluster, leader = quiet_cluster()
    lone, other = cluster.followers(leader)
    for _ in range(3):
        cluster.network.cut(lone, leader, other)
        cluster.run_for(4.0)
        cluster.heal()
        cluster.run_for(4.0)
    *_, found = find_incidents(timeline(cluster))
    assert found.text == (
        "n1 lost contact with n2, which led, and had no leader 3 times, for 12.3s in all; no event says why"
    )
    assert found.away_seconds == pytest.approx(12.0, abs=0.5)


def test_each_change_of_a_member_has_its_time() -> None:
    """Only what completes a change is told with it, and then with the time in between."""
    cluster, leader = quiet_cluster()
    client = cluster.client("10.0.0.99:5000")
    expected = []
    for _ in range(2):
        expected.append((rfc3339(cluster.clock.now)[:21], "n1 was drained and was undrained 3.0s later"))
        for action, seconds in ((MemberAction.DRAIN, 3.0), (MemberAction.UNDRAIN, 30.0)):
            client.ask(leader, change(client, MemberOperation(action, 1)))
            cluster.run_for(seconds)
    expected.append((rfc3339(cluster.clock.now)[:21], "n1 was removed"))
    client.ask(leader, change(client, remove(1)))
    cluster.run_for(3.0)
    found = [incident for incident in find_incidents(timeline(cluster)) if incident.code == "members.changed"]
    assert [(i.start[:21], i.text.removesuffix(", as a client at 10.0.0.99 asked")) for i in found] == expected


@pytest.mark.parametrize(("action", "asked"), [(MemberAction.DEMOTE, "demoted"), (MemberAction.REMOVE, "removed")])
def test_what_an_operator_did_to_the_leader_is_why_it_handed_over(action: MemberAction, asked: str) -> None:
    """Also if its own events are gone with it: then the others call it by its id."""
    cluster, leader = quiet_cluster()
    client = cluster.client("10.0.0.99:5000")
    client.ask(leader, change(client, MemberOperation(action, leader)))
    cluster.run_for(10.0)
    events = timeline(cluster)
    for known in (events, [event for event in events if event.node != "n2"]):
        texts = [i.text.partition("; nobody")[0] for i in find_incidents(known) if i.code == "leader.transferred"]
        assert texts == [f"n2 handed over, because it was {asked}; n1 took over"]


@pytest.mark.parametrize("removed", [False, True])
def test_a_node_that_lost_its_disk_was_not_started_for_the_first_time(removed: bool) -> None:
    """Its own record is lost as well. The others know that it had run."""
    events = timeline(morning_after(killed))
    start = max(events.index(event) for event in events if event.type == "node.started")
    new = msgspec.structs.replace(events[start], data={"after": "first", "snapshot_index": 0})
    others = [event for event in events[:start] if event.node != "n2"]
    if removed:
        gone = {"member": "n2", "id": 2, "index": 9}
        others.append(msgspec.structs.replace(others[-1], cursor="1:9999999999", type="member.removed", data=gone))
    found = [i.text for i in find_incidents([*others, new, *events[start + 1 :]]) if "empty data" in i.text]
    assert [text.partition(";")[0] for text in found] == [
        "n2, which had been removed, was started with an empty data directory as a new member"
        if removed
        else "n2 had lost its data: it had run before, and was started with an empty data directory"
    ]
    assert found[0].endswith("; n2 was away for 8.0s")


def test_maintenance_is_no_flapping_whoever_leads() -> None:
    """Each leader is drained in its turn, and taken back when another one leads."""
    cluster, _ = quiet_cluster()
    client = cluster.client("10.0.0.99:5000")
    expected = []
    for _ in range(REPEATS_MIN):
        leader = cluster.leader()
        for action in (MemberAction.DRAIN, MemberAction.UNDRAIN):
            client.ask(cluster.leader(), change(client, MemberOperation(action, leader)))
            cluster.run_for(10.0)
        expected.append(f"n{leader} handed over, because it was drained; n{cluster.leader()} took over")
    found = find_incidents(timeline(cluster))
    assert [i.text.partition("; nobody could")[0] for i in found if i.code == "leader.transferred"] == expected
    assert {i.code for i in found} == {"cluster.started", "leader.transferred", "members.changed"}
    changed = next(i.text for i in found if i.code == "members.changed")
    assert "was drained and was undrained 10.0s later, as a client at 10.0.0.99 asked" in changed


def test_each_restart_of_a_rolling_one_is_an_incident() -> None:
    """Also the leaders', who hand over first. That all are killed later is another one, of the whole cluster."""
    cluster, _ = quiet_cluster()
    for node in cluster.nodes:
        restarted(cluster, node)
    all_killed(cluster, 0)
    cluster.run_for(10.0)
    told = [(incident.code, incident.node, incident.elections) for incident in find_incidents(timeline(cluster))]
    assert told == [
        ("cluster.started", "", 1),
        ("node.restarted", "n1", 0),
        ("node.restarted", "n2", 1),
        ("node.restarted", "n3", 0),
        ("cluster.started", "", 1),
    ]


def test_a_clock_that_is_an_hour_off_changes_neither_the_order_nor_the_story() -> None:
    """Elections show the difference. What is told has the time of the other nodes."""
    cluster = morning_after(killed)
    right, wrong = timeline(cluster), timeline(cluster, {"n2": 3600.0})
    true = {event.cursor: seconds_of(event) for event in right}
    times = [true[event.cursor] for event in wrong]
    assert all(later >= earlier - 0.01 for earlier, later in pairwise(times))
    assert [undated(i.text) for i in find_incidents(wrong)] == [undated(i.text) for i in find_incidents(right)]


def test_what_raft_proves_goes_before_clocks_that_differ_a_little() -> None:
    """A node follows a leader after its election, although its clock is half a second behind."""
    events = timeline(morning_after(nothing), {"n1": -0.5, "n3": -0.5})
    assert {event.ts for event in events if event.node == "n1"}.isdisjoint(
        {event.ts for event in timeline(morning_after(nothing))}
    )
    told = [(event.node, event.data["to"]) for event in events if event.type == "leader.changed"]
    assert told == [("n2", "n2"), ("n1", "n2"), ("n3", "n2")]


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
    assert found.text.endswith(f"; no event shows that n{dead} recovered before its removal")


def test_nobody_elected_is_no_end() -> None:
    """Two of three are gone: the one that is left says since when, and that nothing has followed."""
    cluster, leader = quiet_cluster()
    cluster.kill(leader)
    cluster.run_for(10.0)
    (last,) = [node.id for node in cluster.nodes.values() if node.replica and node.id != cluster.leader()]
    cluster.kill(cluster.leader())
    cluster.run_for(20.0)
    *_, found = find_incidents(timeline(cluster))
    assert (found.code, found.is_over, found.elections) == ("quorum.lost", False, 0)
    assert {event.node for event in found.events} == {f"n{last}"}
    assert found.text.endswith("; nobody has been elected since")


GAPS_S = scaled((0.0, 0.5, 2.0, 4.0, 12.0), (0.0, 0.5, 2.0, 4.0, 12.0, 70.0))


def all_lost(cluster: Cluster, rng: random.Random) -> None:
    for number in rng.sample([1, 2, 3], 3):
        cluster.kill(number)
        cluster.run_for(rng.choice(GAPS_S))
    for number in rng.sample([1, 2, 3], 3):
        cluster.restart(number)
        cluster.run_for(rng.choice(GAPS_S))


def one_cut_off_and_lost(cluster: Cluster, rng: random.Random) -> None:
    lone, *others = rng.sample([1, 2, 3], 3)
    cluster.network.cut(lone, *others)
    cluster.run_for(rng.choice(GAPS_S))
    one_lost(cluster, rng, lone)
    cluster.run_for(rng.choice(GAPS_S))
    cluster.heal()


def one_lost(cluster: Cluster, rng: random.Random, number: int = 0) -> None:
    number = number or rng.randint(1, 3)
    cluster.kill(number)
    cluster.run_for(rng.choice(GAPS_S))
    cluster.restart(number)


@pytest.mark.parametrize("seed", range(NIGHTS))
def test_where_all_is_well_again_no_story_says_that_something_still_lasts(seed: int) -> None:
    """Whatever went before: nodes that were cut off, or all of them killed and started, while a leader was sought."""
    rng, (cluster, _) = random.Random(seed), quiet_cluster()
    for lose in rng.sample((all_lost, one_cut_off_and_lost, one_lost), 3):
        lose(cluster, rng)
        cluster.run_for(rng.choice(GAPS_S))
    cluster.leader()
    cluster.run_for(15.0)
    for incident in find_incidents(timeline(cluster)):
        assert incident.is_over, incident.text
        assert "nobody has been elected since" not in incident.text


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
        told = find_incidents(list(in_order([odd], clock_offsets([odd]))))
        assert all(incident.text for incident in told)


def test_a_leader_whose_events_begin_later_is_told_as_lost() -> None:
    """Its disk was replaced much later, and its events begin then."""
    events = timeline(morning_after(stopped_by_a_signal))
    start = next(event for event in events if event.type == "node.started" and event.node == "n2")
    others = [event for event in events if event.node != "n2"]
    follows = msgspec.structs.replace(others[-1], type="leader.changed", data={"from": None, "to": "n3"})
    own = [
        shifted(msgspec.structs.replace(event, node="n2", cursor=f"2:{n}"), 400.0 + n)
        for n, event in enumerate(
            [msgspec.structs.replace(others[-1], type="node.started", data=start.data), follows], 900
        )
    ]
    unseen = [event for event in others if not event.type.startswith("member.")]
    for known in (others, unseen):
        (text,) = [incident.text for incident in find_incidents([*known, *own]) if incident.code == "leader.lost"]
        assert "the events of n2 from that time are missing; " in text
        assert "; nobody could write for about " in text.rpartition("was elected")[2]


def test_a_refusal_after_an_election_is_not_its_cause() -> None:
    """The leader was killed, and came back with the data of another cluster."""
    events = timeline(morning_after(killed_for_good))
    refused = msgspec.structs.replace(
        shifted(events[-1], 9.0),
        cursor=f"{events[-1].cursor}0",
        type="node.refused",
        data={"peer": "n2", "reason": "this is cluster a, and not b"},
    )
    *_, found = find_incidents([*events, refused])
    assert found.code == "leader.lost"
    assert found.text.startswith("n2, which led, was lost: its connections broke; ")
    assert f"; later, at {refused.ts}, {refused.node} refused n2: this is cluster a, and not b; " in found.text


def test_an_election_after_a_kill_is_unplanned_whichever_events_are_missing() -> None:
    cluster, leader = quiet_cluster()
    killed(cluster, leader)
    cluster.run_for(5.0)
    events = timeline(cluster)
    for missing in ("n1", "n2", "n3"):
        _, *found = find_incidents([event for event in events if event.node != missing])
        assert sum(len(incident.unplanned_at) for incident in found) == 1, missing


@functools.cache
def killed_with_a_full_disk() -> tuple[list[EventRecord], float, float]:
    """Return the events of a leader that ran with a full disk, and when it was killed and started again."""
    cluster, leader = quiet_cluster()
    disk_full(cluster, leader)
    cluster.kill(leader)
    cluster.run_for(0.6)
    cluster.restart(leader)
    cluster.run_for(5.0)
    events = timeline(cluster)
    started = max(seconds_of(event) for event in events if event.type == "node.started")
    return events, started - 0.6, started


@pytest.mark.parametrize("state", ["down", "full"])
@pytest.mark.parametrize("saved", [True, False])
def test_a_node_with_a_full_disk_is_not_away_before_it_is_killed(state: str, saved: bool) -> None:
    """Whatever the next leader reported, and whether or not the disk took the node's last events."""
    events, ended, started = killed_with_a_full_disk()
    report = {"member": "n2", "state": state, "reason": "n2 does not answer: it was not heard from in this term"}
    events = [
        msgspec.structs.replace(event, data=report) if event.type == "member.impaired" else event
        for event in events
        if saved or event.node != "n2" or not ended - 11.0 < seconds_of(event) < started
    ]
    (crash,) = [incident for incident in find_incidents(events) if incident.code == "node.crashed"]
    assert crash.away_seconds == pytest.approx(0.6, abs=0.1)
    spans = find_activities(events)[1].spans
    assert [span.begun for span in spans if span.doing is Doing.ABSENT] == [pytest.approx(ended, abs=0.1)]
    assert [span.doing for span in spans if span.begun < ended - 5.0][-1] is not Doing.LEADS


def test_a_run_that_could_record_nothing_is_no_absence() -> None:
    cluster, leader = quiet_cluster()
    node = cluster.followers(leader)[0]
    for seconds in (3.0, 0.6):
        cluster.kill(node)
        cluster.run_for(seconds)
        cluster.restart(node)
        cluster.run_for(8.0)
    events = timeline(cluster)
    _, lost, last = (event for event in events if event.type == "node.started" and event.node == f"n{node}")
    stop = msgspec.structs.replace(shifted(lost, -3.0), type="node.stopped", data={})
    events = [e for e in events if e.node != lost.node or not seconds_of(lost) <= seconds_of(e) < seconds_of(last)]
    events = [msgspec.structs.replace(e, data={"after": "stop"}) if e is last else e for e in events]
    events.insert(next(i for i, e in enumerate(events) if seconds_of(e) >= seconds_of(stop)), stop)
    (found,) = [incident for incident in find_incidents(events) if incident.code == "node.restarted"]
    assert found.text.endswith(" was away for at least 0.6s")
    spans = find_activities(events)[node - 1].spans
    assert [span.doing for span in spans if span.begun < seconds_of(lost) + 4.0][-1] is Doing.UNKNOWN


def test_first_starts_are_told_apart_from_others_in_one_start_of_the_cluster() -> None:
    events = [
        msgspec.structs.replace(
            e, data=e.data | {"snapshot_index": 7} | ({"after": "unknown"} if e.node == "n2" else {})
        )
        if e.type == "node.started"
        else e
        for e in timeline(morning_after(nothing))
    ]
    assert find_incidents(events)[0].text == (
        "n2 was started again; n1 and n3 were started for the first time with this data directory, "
        "with a snapshot of entry 7; n2 was elected"
    )
