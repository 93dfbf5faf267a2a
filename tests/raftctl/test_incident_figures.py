"""The figures of `events explain` agree with each other, with what was done, and whatever --since is: random nights."""

import random
from dataclasses import dataclass
from datetime import datetime
from itertools import pairwise

import pytest

from raftctl.story.activity import Doing, find_activities
from raftctl.story.incidents import find_incidents, outages_of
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
