"""Clocks that were wrong for a while: the order of the events, and the story, are those of right clocks.

The events are a short form of recorded ones.
"""

from collections.abc import Mapping

import pytest

from raftctl.story.clocks import WrongClock, clock_offsets, compare_clocks, with_right_times, wrong_clocks
from raftctl.story.incidents import find_incidents
from raftctl.story.timeline import in_order
from raftnode.config.values import rfc3339
from raftnode.wire.client import EventRecord
from tests.raftctl.conftest import Cli
from tests.support.fake_node import FakeCluster

RECORDED = """
 0.0 n3 0 node.started after=first
 0.1 n1 0 node.started after=first
 0.7 n2 0 node.started after=first
 0.8 n1 1 role.changed was=pre_candidate now=candidate code=pre-vote
 1.1 n1 1 role.changed was=candidate now=leader code=elected voters=1,3
 1.1 n1 1 leader.changed to=n1
 1.1 n1 1 leader.ready
 1.1 n3 1 leader.changed to=n1
 1.2 n2 1 leader.changed to=n1
14.9 n2 1 peer.disconnected peer=n1
14.9 n3 1 peer.disconnected peer=n1
15.1 n3 1 leader.changed from=n1 silent_seconds=0.2
15.2 n3 2 role.changed was=pre_candidate now=candidate code=pre-vote
15.2 n2 2 leader.changed from=n1 silent_seconds=0.3
15.2 n3 2 role.changed was=candidate now=leader code=elected voters=2,3
15.2 n3 2 leader.changed to=n3
15.2 n3 2 leader.ready after_seconds=0.3
15.2 n2 2 leader.changed to=n3
20.2 n1 1 node.started after=crash alive_until=14.6
20.3 n3 2 peer.connected peer=n1
20.3 n2 2 peer.connected peer=n1
20.3 n1 2 leader.changed to=n3
38.1 n2 2 peer.disconnected peer=n3
38.1 n1 2 peer.disconnected peer=n3
38.3 n1 2 leader.changed from=n3 silent_seconds=0.2
38.3 n1 3 role.changed was=pre_candidate now=candidate code=pre-vote
38.3 n2 3 leader.changed from=n3 silent_seconds=0.2
38.3 n1 3 role.changed was=candidate now=leader code=elected voters=1,2
38.3 n1 3 leader.changed to=n1
38.3 n1 3 leader.ready after_seconds=0.2
38.3 n2 3 leader.changed to=n1
44.1 n3 2 node.started after=crash alive_until=38.0
44.2 n1 3 peer.connected peer=n3
44.2 n2 3 peer.connected peer=n3
44.2 n3 3 leader.changed to=n1
60.0 n1 3 peer.disconnected peer=n2
60.0 n3 3 peer.disconnected peer=n2
66.0 n2 3 node.started after=crash alive_until=59.9
66.1 n1 3 peer.connected peer=n2
66.1 n3 3 peer.connected peer=n2
66.1 n2 3 leader.changed to=n1
90.0 n1 3 peer.disconnected peer=n2
90.0 n3 3 peer.disconnected peer=n2
97.0 n2 3 node.started after=crash alive_until=89.9
97.1 n1 3 peer.connected peer=n2
97.1 n3 3 peer.connected peer=n2
97.1 n2 3 leader.changed to=n1
"""

CUT_OFF = """
  0.0 n1 0 node.started after=first
  0.0 n2 0 node.started after=first
  0.0 n3 0 node.started after=first
  1.1 n2 1 role.changed was=candidate now=leader code=elected voters=1,2
  1.1 n2 1 leader.changed to=n2
  1.1 n1 1 leader.changed to=n2
  1.1 n3 1 leader.changed to=n2
159.1 n3 1 node.started after=crash
163.1 n1 1 node.started after=crash
163.2 n3 2 role.changed was=candidate now=leader code=elected voters=1,3
163.2 n3 2 leader.changed to=n3
163.2 n1 2 leader.changed to=n3
233.1 n2 1 node.started after=crash
233.1 n1 2 node.started after=crash
233.1 n2 1 peer.connected peer=n1
233.1 n2 1 peer.disconnected peer=n1
233.2 n2 1 peer.connected peer=n1
233.2 n3 2 peer.connected peer=n2
233.2 n3 2 peer.connected peer=n1
233.2 n2 2 leader.changed to=n3
233.2 n1 2 leader.changed to=n3
"""
"""A node that was cut off connects to another one while it does not know of the new term."""

KILLED_AGAIN = """
 10.0 n1 1 leader.changed from=n1
 30.0 n3 1 node.started after=crash
 30.0 n1 1 peer.connected peer=n3
 30.1 n1 2 role.changed was=candidate now=leader code=elected voters=1,2
 30.1 n1 2 leader.changed to=n1
 30.1 n2 2 leader.changed to=n1
 30.1 n3 2 leader.changed to=n1
 70.0 n1 2 peer.disconnected peer=n3
 80.0 n3 2 node.started after=crash
 80.0 n1 2 peer.connected peer=n3
 80.1 n1 3 role.changed was=candidate now=leader code=elected voters=1,2
 80.1 n1 3 leader.changed to=n1
 80.1 n2 3 leader.changed to=n1
 80.1 n3 3 leader.changed to=n1
"""
"""Each start of n3 gives the others a majority again, so the connection belongs to the term before."""

STARTED_TWICE = """
 10.0 n2 1 node.started after=crash
 10.1 n3 2 role.changed was=candidate now=leader code=elected voters=2,3
 10.1 n3 2 leader.changed to=n3
 10.1 n2 2 leader.changed to=n3
 12.0 n1 1 node.started after=crash
 12.0 n2 2 peer.connected peer=n1
 12.1 n1 2 leader.changed to=n3
 85.0 n2 2 peer.disconnected peer=n1
 86.0 n1 2 node.started after=crash
 86.0 n2 2 peer.connected peer=n1
 87.0 n1 3 role.changed was=candidate now=leader code=elected voters=1,2
 87.0 n1 3 leader.changed to=n1
 87.0 n2 3 leader.changed to=n1
"""
"""The only connection to n1 that n2 makes again in term 2 follows the second start, after which n1 follows nobody."""

BEGUN = 1798009248.0

Wrong = Mapping[tuple[str, float, float], float]
"""By how much clocks were ahead, by the node and the time."""


def streams(wrong: Wrong, nodes: str = "n1 n2 n3", recorded: str = RECORDED) -> list[list[EventRecord]]:
    """Return what each node recorded, with these clocks."""

    def ahead(node: str, at: float) -> float:
        return sum(seconds for (whose, begin, end), seconds in wrong.items() if whose == node and begin <= at < end)

    found: dict[str, list[EventRecord]] = {node: [] for node in nodes.split()}
    for line in recorded.strip().splitlines():
        time, node, term, kind, *fields = line.split()
        data: dict[str, object] = {"from": None, "to": None} if kind == "leader.changed" else {}
        for name, _, value in (field.partition("=") for field in fields):
            data[name] = float(value) if name.endswith("seconds") else value
            if name == "voters":
                data[name] = [int(voter) for voter in value.split(",")]
            elif name == "alive_until":
                data[name] = rfc3339(BEGUN + float(value) + ahead(node, float(value)))
        if node in found:
            ts = rfc3339(BEGUN + float(time) + ahead(node, float(time)))
            found[node].append(EventRecord(f"{node[1:]}:{100 + len(found[node])}", ts, node, kind, int(term), data))
    return list(found.values())


def told(recorded: list[list[EventRecord]], now: Mapping[int, float] | None = None) -> tuple[list[str], list[str]]:
    """Return the incidents, and what is said of the clocks."""
    clocks = compare_clocks(recorded, now)
    events = list(in_order(recorded, clocks.offsets))
    found = find_incidents(with_right_times(events, clocks.offsets))
    return [incident.text for incident in found], [wrong.text for wrong in wrong_clocks(events, clocks)]


RIGHT, NOTHING = told(streams({}))


@pytest.mark.parametrize("seconds", [-3600.0, -60.0, 90.0])
@pytest.mark.parametrize(
    "span",
    [
        ("n2", 0.0, 60.0),
        ("n2", 0.0, 99.0),
        ("n2", 0.0, 30.0),
        ("n2", 30.0, 60.0),
        ("n2", 60.0, 90.0),
        ("n2", 90.0, 99.0),
        ("n1", 0.0, 15.0),
        ("n1", 15.0, 99.0),
        ("n3", 0.0, 39.0),
        ("n3", 39.0, 99.0),
    ],
)
def test_a_clock_that_was_wrong_for_a_while_changes_no_story(span: tuple[str, float, float], seconds: float) -> None:
    """Neither of its own node, nor of the others. It may be set while the node runs. A line says whose clock it was."""
    assert (len(RIGHT), NOTHING) == (5, [])
    recorded = streams({span: seconds})
    story, clocks = told(recorded)
    assert story == RIGHT
    (clock,) = clocks
    apart = {-3600.0: "1h0m behind", -60.0: "1m0s behind", 90.0: "1m30s ahead of"}[seconds]
    assert clock.startswith(f"the clock of {span[0]} was {apart} the others from 2026-12-23T07:")
    # It is right by now, or still wrong: that changes nothing.
    for ahead in (0.0, seconds):
        assert told(recorded[::-1], {1: 0.01, 2: -0.02, 3: 0.0} | {int(span[0][1:]): ahead})[0] == RIGHT


@pytest.mark.parametrize("seconds", [-4.0, -1.5, 1.5, 4.5])
@pytest.mark.parametrize("node", ["n1", "n2", "n3"])
def test_a_clock_that_is_a_few_seconds_off_is_noticed_and_blames_no_other_node(node: str, seconds: float) -> None:
    """A node that heard late of a leader looks the same at one election, but not at the next."""
    story, clocks = told(streams({(node, 0.0, 99.0): seconds}))
    assert story == RIGHT
    side = "ahead of" if seconds > 0 else "behind"
    assert [clock.partition(" from ")[0] for clock in clocks] == [
        f"the clock of {node} was {abs(seconds)}s {side} the others"
    ]


def test_if_nothing_shows_which_of_two_clocks_is_wrong_neither_node_is_blamed() -> None:
    """Their events are in the true order all the same."""
    election = """
    15.2 n2 2 leader.changed from=n1 silent_seconds=0.3
    15.2 n3 2 role.changed was=candidate now=leader code=elected voters=2,3
    15.2 n3 2 leader.changed to=n3
    """
    for seconds in (4.0, -4.0):
        _, (clock,) = told(streams({("n2", 0.0, 99.0): seconds}, "n2 n3", election))
        assert clock.startswith("the clocks of n2 and n3 differed by 4.0s from 2026-12-23T07:")
        assert clock.endswith(" at least, and no event shows which one was wrong")


def test_it_is_said_from_when_to_when_a_clock_was_wrong() -> None:
    _, (clock,) = told(streams({("n2", 0.0, 60.0): -60.0}))
    assert clock == (
        "the clock of n2 was 1m0s behind the others from 2026-12-23T07:00:48.700Z to 2026-12-23T07:01:32.200Z"
    )
    _, (clock,) = told(streams({("n2", 60.0, 99.0): -60.0}))
    assert clock.endswith(" from 2026-12-23T07:01:54.000Z to 2026-12-23T07:02:25.100Z at least")


def test_how_far_a_clock_was_off_is_rounded() -> None:
    """It is known to a part of a second."""
    texts = [WrongClock("n1", ahead, 0.0, 1.0).text for ahead in (89.8, -59.96, 7.04)]
    assert [text.split(" was ")[1].split(" from ")[0] for text in texts] == [
        "1m30s ahead of the others",
        "1m0s behind the others",
        "7.0s ahead of the others",
    ]


@pytest.mark.parametrize("missing", ["n1", "n3"])
def test_a_clock_is_known_while_another_node_is_silent(missing: str) -> None:
    """The two that are left agree at one election at least."""
    nodes = " ".join(sorted({"n1", "n2", "n3"} - {missing}))
    assert told(streams({("n2", 0.0, 60.0): -60.0}, nodes))[0] == told(streams({}, nodes))[0]


def test_a_node_that_was_cut_off_has_no_wrong_clock() -> None:
    """Its connections are far from the other's start in the same term, and belong to a later one."""
    assert clock_offsets(streams({}, recorded=CUT_OFF)) == {}


def test_a_node_whose_starts_led_to_elections_has_no_wrong_clock() -> None:
    """It followed the leader as soon as there was one, in the term of its next connection."""
    assert clock_offsets(streams({}, recorded=KILLED_AGAIN)) == {}


def test_a_connection_is_not_compared_with_an_earlier_start() -> None:
    assert clock_offsets(streams({}, recorded=STARTED_TWICE)) == {}


def test_a_started_node_that_finds_its_leader_late_blames_no_clock() -> None:
    """The leader was paused. The connection of another node is as early as the start."""
    recorded = """
    3.0 n3 1 leader.changed to=n3
    4.0 n2 1 peer.disconnected peer=n1
    4.0 n3 1 peer.disconnected peer=n1
    4.8 n1 1 node.started after=crash
    4.9 n2 1 peer.connected peer=n1
    6.7 n1 1 role.changed was=follower now=pre_candidate
    12.4 n3 1 peer.connected peer=n1
    12.5 n1 1 leader.changed to=n3
    """
    assert told(streams({}, recorded=recorded))[1] == []


def test_a_node_that_was_paused_during_an_election_has_no_wrong_clock() -> None:
    """It connects to the winner late, and follows it late by the same time."""
    recorded = """
    1.0 n3 1 leader.changed to=n3
    8.0 n3 1 peer.disconnected peer=n2
    8.8 n2 2 node.started after=crash
    10.6 n2 2 role.changed was=candidate now=leader code=elected voters=1,2
    10.6 n2 2 leader.changed to=n2
    10.6 n1 2 leader.changed to=n2
    13.0 n3 1 node.paused seconds=8.4
    13.0 n3 2 leader.changed from=n3
    13.1 n3 2 peer.connected peer=n2
    13.1 n3 2 leader.changed to=n2
    """
    assert clock_offsets(streams({}, recorded=recorded)) == {}


LED = """
 0.0 n1 0 node.started after=first
 0.0 n2 0 node.started after=first
 1.0 n1 1 role.changed was=candidate now=leader code=elected voters=1,2
 1.0 n1 1 leader.changed to=n1
 1.0 n2 1 leader.changed to=n1
10.0 n1 1 peer.disconnected peer=n2
12.0 n2 1 node.started after=crash
12.0 n1 1 peer.connected peer=n2
12.1 n2 1 leader.changed to=n1
"""
RECONNECTED = """
30.0 n3 1 peer.disconnected peer=n2
38.0 n3 1 peer.connected peer=n2
"""
NOT_THERE = {
    "joined later": "20.0 n3 0 node.started after=first\n20.1 n3 1 leader.changed to=n1" + RECONNECTED,
    "started later": "20.0 n3 1 node.started after=crash\n20.1 n3 1 leader.changed to=n1" + RECONNECTED,
    "events begin later": RECONNECTED.lstrip(),
    "ended earlier": """\
 3.0 n3 1 peer.disconnected peer=n2
 5.0 n3 1 peer.connected peer=n2
 6.0 n3 1 node.stopped
""",
}


@pytest.mark.parametrize("why", NOT_THERE)
def test_a_connection_is_not_compared_with_a_start_that_its_node_cannot_have_seen(why: str) -> None:
    """It followed a cut. A member that joins under an old name has not seen what the earlier one saw."""
    assert clock_offsets(streams({}, recorded=LED + NOT_THERE[why])) == {}


def test_a_connection_to_a_new_member_is_not_compared_with_its_next_start() -> None:
    """The connection that broke was to the earlier member of its name. n2 was cut off at the next start."""
    joined = """\
    15.0 n2 1 peer.disconnected peer=n3
    20.0 n3 0 node.started after=first
    20.0 n3 0 peer.connected peer=n2
    20.1 n2 1 peer.connected peer=n3
    20.1 n3 1 leader.changed to=n1
    50.0 n3 1 node.started after=crash
    50.1 n3 1 leader.changed to=n1
    """
    assert clock_offsets(streams({}, recorded=LED + joined)) == {}


@pytest.mark.parametrize(
    "later",
    [
        "30.0 n2 1 leader.changed from=n1 silent_seconds=1.5",
        "30.0 n2 1 leader.changed to=n1",
        "30.0 n2 0 node.started after=first\n30.1 n2 1 leader.changed to=n1",
    ],
    ids=["lost the leader", "found it again", "wiped"],
)
def test_a_voter_whose_events_of_the_election_are_gone_has_no_wrong_clock(later: str) -> None:
    recorded = """
     1.0 n1 1 role.changed was=candidate now=leader code=elected voters=1,2
     1.0 n1 1 leader.changed to=n1
     1.0 n3 0 node.started after=first
     1.1 n3 1 leader.changed to=n1
    20.0 n1 1 peer.disconnected peer=n2
    30.1 n1 1 peer.connected peer=n2
    """
    assert clock_offsets(streams({}, recorded=recorded + later)) == {}


def test_events_of_one_type_are_in_the_true_order_too(cluster: FakeCluster, cli: Cli) -> None:
    """The others prove it, and are read for that. Of a time when the clock was right, nothing is said."""
    cluster.events = [event for stream in streams({("n2", 60.0, 90.0): 90.0}) for event in stream]
    got = cli("events list --type node.started -o jsonl")
    assert [event["node"] for event in got.lines] == ["n3", "n1", "n2", "n1", "n3", "n2", "n2"]
    assert got.err.startswith("the clock of n2 was 1m30s ahead ")
    assert got.err.endswith(": its events have that clock's times, in the true order\n")
    assert cli("events list --since 2026-12-23T07:02:00Z -o jsonl").err == ""
    assert cli("events explain --since 2026-12-23T07:01:40Z -o jsonl").lines[0]["text"] == RIGHT[3]
