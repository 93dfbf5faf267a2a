"""The figures of `events explain` agree with each other, with what was done, and whatever --since is: random nights."""

import random
from dataclasses import dataclass
from datetime import datetime
from itertools import pairwise

import pytest

from raftctl.story.activity import Doing, Span, find_activities
from raftctl.story.incidents import find_incidents, outages_of
from raftctl.story.own import find_own_activities, find_own_incidents
from raftnode.config.values import rfc3339
from raftnode.wire.client import EventRecord
from tests.raftctl.conftest import Cli
from tests.raftctl.test_incidents import quiet_cluster, timeline
from tests.support.fake_node import FakeCluster
from tests.support.scale import NIGHTS, scaled

TOLERANCE_S = 1.5
"""What a node needs to notice a fault, and to find the leader again."""

APART_S = scaled((7.0, 15.0), (7.0, 15.0, 70.0))


@dataclass(frozen=True)
class Fault:
    """What was done to a node, for how long."""

    kind: str
    node: str
    begun: float
    seconds: float


def random_night(seed: int) -> tuple[list[Fault], list[EventRecord]]:
    """Kill, stop and cut off nodes, one after another. Return that, with the events of all nodes."""
    rng, (cluster, _) = random.Random(seed), quiet_cluster()
    faults, kinds = [], ["killed", "stopped", "cut off"]
    for kind in rng.sample(kinds, 3):
        node, seconds = rng.randint(1, 3), rng.choice([4.0, 9.0, 20.0])
        fault = Fault(kind, f"n{node}", cluster.clock.now, seconds)
        match fault.kind:
            case "killed":
                cluster.kill(node)
                cluster.run_for(seconds)
                cluster.restart(node)
            case "stopped":
                cluster.nodes[node].paused = True
                cluster.run_for(seconds)
                cluster.nodes[node].paused = False
                cluster.nodes[node].turn()
            case _:
                cluster.network.cut(node, *(other for other in cluster.nodes if other != node))
                cluster.run_for(seconds)
                cluster.heal()
        faults.append(fault)
        cluster.run_for(rng.choice(APART_S))
    return faults, timeline(cluster)


def idle_seconds(events: list[EventRecord], node: str, begin: float, end: float) -> float:
    """Return for how long the timeline has a node as absent, or without a leader, between two moments."""
    (spans,) = [activity.spans for activity in find_activities(events) if activity.node == node]
    ends = [(span, later.begun) for span, later in pairwise(spans)]
    idle = [(span.begun, until) for span, until in ends if span.doing in (Doing.ABSENT, Doing.SEEKS)]
    return sum(max(0.0, min(until, end) - max(begun, begin)) for begun, until in idle)


@pytest.mark.parametrize("seed", range(NIGHTS))
def test_outages_absences_and_timeline_agree_whatever_since_is(seed: int, cluster: FakeCluster, cli: Cli) -> None:
    """Each fault is one incident, with its node and how long it was away, and the same one in each range."""
    faults, cluster.events = random_night(seed)
    events = cluster.events
    whole = cli("events explain -o json").json["incidents"]
    told = [i for i in whole if i["node"] and i["code"] != "leader.transferred"]
    assert [i["node"] for i in told] == [fault.node for fault in faults], (faults, [i["text"] for i in whole])
    for fault, incident in zip(faults, told, strict=True):
        assert incident["away_seconds"] == pytest.approx(fault.seconds, abs=TOLERANCE_S), (fault, incident["text"])
        idle = idle_seconds(events, fault.node, fault.begun - 1.0, fault.begun + fault.seconds + TOLERANCE_S)
        assert incident["away_seconds"] == pytest.approx(idle, abs=TOLERANCE_S), (fault, incident["text"])
    outages = outages_of(find_incidents(events))
    assert sum(outage["seconds"] or 0.0 for i in whole for outage in i["outages"]) == pytest.approx(
        sum(outage.seconds for outage in outages if not outage.since_unknown), abs=0.01
    )
    for fault in faults:
        for since in (fault.begun - 1.0, fault.begun + fault.seconds / 2, fault.begun + fault.seconds + 30.0):
            got = cli(f"events explain -o json --since {rfc3339(since)}").json["incidents"]
            later = [i for i in whole if datetime.fromisoformat(i["end"]).timestamp() >= round(since, 3)]
            assert got == later, (fault, since)


@pytest.mark.parametrize("seed", range(NIGHTS))
def test_one_node_tells_what_happened_to_it_and_what_it_noticed(seed: int) -> None:
    """With --node and --data-dir: no absence, outage or leader that never was, and no cause in another node."""
    faults, events = random_night(seed)
    outages = outages_of(find_incidents(events))
    truth = {activity.node: activity.spans for activity in find_activities(events)}
    for node in truth:
        own = [event for event in events if event.node == node]
        incidents = find_own_incidents(own)
        away = [fault.seconds for fault in faults if fault.node == node and fault.kind != "cut off"]
        own_faults = [incident for incident in incidents if incident.code in ("node.crashed", "node.paused")]
        for incident, seconds in zip(own_faults, away, strict=True):
            # An idle node that was killed does not know since when.
            is_unknown = "no event says how long" in incident.text
            assert incident.away_seconds == pytest.approx(0.0 if is_unknown else seconds, abs=TOLERANCE_S)
        for told in outages_of(incidents):
            assert any(o.begun - 0.5 <= told.begun and told.ended <= o.ended + 0.5 for o in outages), told
        for incident in incidents:
            is_contact = incident.text.startswith(f"{node}, which led, had no contact with {incident.node}")
            assert incident.node == node or is_contact, incident.text
        for other in find_own_activities(own):
            for span, later in pairwise(other.spans):
                middle = (span.begun + later.begun) / 2
                if span.doing is not Doing.UNKNOWN and later.begun - span.begun > TOLERANCE_S:
                    assert span.doing is doing(truth[other.node], middle), (node, other.node, span, faults)


def doing(spans: list[Span], at: float) -> Doing:
    """Return what a node did at a moment."""
    return next((span.doing for span in reversed(spans) if span.begun <= at), Doing.UNKNOWN)
