"""The picture of `events explain --timeline`: readable in 80 columns, however many nodes, long names or quiet hours."""

import functools
import re
from collections.abc import Callable

import pytest
from msgspec.structs import replace

from raftctl.events.fields import seconds_of
from raftctl.events.timeline import draw
from raftnode.config.values import rfc3339
from raftnode.wire.client import EventRecord
from tests.raftctl.scenarios import (
    QUIET_S,
    all_killed,
    killed,
    killed_for_good,
    quiet_cluster,
    scripted_events,
    timeline,
)
from tests.support.replicas import Cluster

DAY_S = 86400.0
NAME = "raft-node-in-the-cellar-no-"


@functools.cache
def night(fault: Callable[[Cluster, int], None] = killed) -> tuple[list[EventRecord], float]:
    """Return the events of a cluster whose leader n2 was killed, and the time at the end."""
    cluster, leader = quiet_cluster()
    fault(cluster, leader)
    cluster.run_for(10.0)
    return timeline(cluster), cluster.clock.now


def picture(events: list[EventRecord], end: float, *, begin: float | None = None, columns: int = 80) -> list[str]:
    """Return the lines of a picture. Its rows must fit, and with 80 columns all of it."""
    begin = seconds_of(events[0]) if begin is None else begin
    drawn = draw(events, begin, end, columns=columns, clock=str)
    lines = drawn.splitlines()
    assert max(map(len, lines)) <= 80
    assert max(map(len, lines[1:-2])) <= columns
    return lines


def renamed(event: EventRecord, names: dict[str, str]) -> EventRecord:
    data = {key: names.get(str(value), value) for key, value in event.data.items()}
    return replace(event, node=names.get(event.node, event.node), data=data)


def test_each_node_has_a_row_and_one_marks_when_writes_were_impossible() -> None:
    """The others know when a killed leader was gone. The length of an outage is below, because no column shows it."""
    assert picture(*night()) == [
        "1970-01-01T00:16:40.000Z to 1970-01-01T00:17:05.121Z, a column is 0.36s",
        "           |00:16:40       |00:16:46       |00:16:52        |00:16:58",
        "n1         --------------------LLLLLLLLLLLLLLLLLLLLLLLLLLLLLLLLLLLLLLLLLLLLLLLLL",
        "n2         LLLLLLLLLLLLLLLLLLL.......................---------------------------",
        "n3         ---------------------------------------------------------------------",
        "no writes                     XX",
        "L leads, - follows, . absent, X no writes",
        "1970-01-01T00:16:47.116Z: no writes for 0.2s",
    ]


def test_the_followers_have_no_leader_during_an_election() -> None:
    events, _ = night()
    lines = picture(events, seconds_of(events[0]) + QUIET_S + 0.5)
    assert [re.sub(r"(.)\1+", r"\1", line) for line in lines[2:5]] == ["n1 ?-?L", "n2 ?L.", "n3 ?-?-"]
    assert "? without a leader" in lines[-2]


@pytest.mark.parametrize(("begin", "seconds"), [(13.0, 4.0), (13.9, 1.5), (13.9, 20.0)])
def test_a_mark_stands_in_the_column_of_its_time(begin: float, seconds: float) -> None:
    """A second may be many columns wide."""
    axis = picture(night()[0], begin + seconds, begin=begin)[1][11:]
    marks = list(re.finditer(r"\|00:00:(\d\d)", axis))
    assert marks
    for mark in marks:
        assert mark.start() == int((int(mark[1]) - begin) / seconds * 69)


def test_a_short_outage_is_seen_in_a_day() -> None:
    """So are the absence of a node, and both leaders."""
    events, end = night()
    lines = picture(events, end + DAY_S / 2, begin=end - DAY_S / 2)
    rows = {line[:9].strip(): line[11:] for line in lines[2:6]}
    assert rows["no writes"].count("X") == 1
    at = rows["no writes"].index("X")
    assert [rows[name][at] for name in ("n1", "n2", "n3")] == ["L", ":", "-"]
    assert rows["n3"].strip(" ") == rows["n3"][at:]
    assert lines[-1].endswith("for 0.2s")


@pytest.mark.parametrize("columns", [80, 60])
def test_long_names_leave_room_for_the_picture(columns: int) -> None:
    """On a narrow terminal they stand above their rows."""
    events, end = night()
    names = {f"n{number}": f"{NAME}{number:03d}" for number in (1, 2, 3)}
    lines = picture([renamed(event, names) for event in events], end, columns=columns)
    assert all(any(line.startswith(name) for line in lines) for name in names.values())
    assert max(line.count("L") for line in lines) > 15


def test_nine_nodes_and_one_stand_in_the_order_of_their_numbers() -> None:
    """n10 comes after n9."""
    events, end = night()
    alone = [event for event in events if event.node == "n1" and not event.type.startswith(("peer.", "leader.ch"))]
    many = [renamed(event, {"n1": f"n{number}"}) for event in alone for number in range(2, 11)]
    rows = [line.split()[0] for line in picture(many, end)[2:11]]
    assert rows == [f"n{number}" for number in range(2, 11)]


def test_a_node_that_is_still_down_is_drawn_while_it_led() -> None:
    """Its own events are missing; those of the others show when it led."""
    (row,) = [line for line in picture(*night(killed_for_good)) if line.startswith("n2")]
    assert set(row[2:].strip()) == {"L"}


def test_an_outage_whose_beginning_no_node_knows_has_none() -> None:
    """An idle cluster writes nothing, so it does not know when it was killed."""
    assert picture(*night(all_killed))[-1].startswith("no writes from an unknown time until ")


@pytest.mark.parametrize(
    ("type", "data"),
    [
        ("peer.disconnected", {"peer": "n1"}),
        ("peer.connected", {"peer": "n1"}),
        ("member.impaired", {"member": "n1", "state": "down"}),
    ],
)
def test_a_node_that_answers_is_drawn_by_its_own_events(type: str, data: dict[str, str]) -> None:
    """A node that returns from a cut says that the others were lost. It was the lost one."""
    events, end = night()
    last = EventRecord(f"2:{10**12}", rfc3339(end), "n2", type, 2, data)
    rows = {line[:2]: line[11:] for line in picture([*events, last], end + 10.0)[2:5]}
    assert (rows["n1"][-1], rows["n2"][-1], rows["n3"][-1]) == ("L", "-", "-")


def test_outages_at_other_times_are_not_listed() -> None:
    """An incident is shown completely, but the picture only has its range."""
    events, end = night()
    assert picture(events, end, begin=end - 5.0)[-1] == "no event shows a write outage"


@pytest.mark.parametrize(("node", "sign"), [("n1", "-"), ("n2", "L")])
def test_a_picture_that_ends_with_a_change_shows_the_new_state(node: str, sign: str) -> None:
    """The picture of a data directory ends with its last event, which is often that it found a leader."""
    own = [event for event in night()[0] if event.node == node]
    end = next(seconds_of(event) for event in own if event.type == "leader.changed")
    lines = picture([event for event in own if seconds_of(event) <= end], end)
    assert f" to {rfc3339(end)}," in lines[0]
    assert f"{node:11}{'?' * 68}{sign}" in lines


def writes_row(script: str, *nodes: str) -> str:
    """Return the last row from second 100 on. A column is a second."""
    lines = picture(scripted_events(script, *nodes), 169.0, begin=100.0)
    return next(line[11:] for line in lines if line.startswith("no writes"))


def test_nothing_is_unknown_if_the_nodes_of_a_new_cluster_start_one_by_one() -> None:
    script = """
        100 n1 0 node.started after=first
        105 n2 0 node.started after=first
        106 n1 1 role.changed was=pre_candidate now=candidate
        107 n1 2 role.changed was=candidate now=leader
        107 n1 2 leader.ready
        107 n2 2 leader.changed from=null to=n1
        110 n3 0 node.started after=first
        110 n3 2 leader.changed from=null to=n1
    """
    assert writes_row(script) == ""
    assert writes_row(script, "n3") == "~" * 69


OLD_EVENTS_OF_ONE_NODE = """
    100 n1 7 role.changed was=candidate now=leader
    100 n1 7 leader.ready
    {}
    110.5 n2 7 peer.connected peer=n3
    110.5 n3 7 peer.connected peer=n2
    {}
"""


def test_only_the_time_for_which_a_majority_has_no_events_is_unknown() -> None:
    events = "105 n1 7 peer.connected peer=n2", "120 n1 7 peer.connected peer=n3"
    assert writes_row(OLD_EVENTS_OF_ONE_NODE.format(*events)) == "~" * 11


def test_a_leader_that_was_lost_in_that_time_leaves_it_unknown_until_the_next_one() -> None:
    lost = "105 n1 7 role.changed was=leader now=follower"
    elected = "120 n2 8 role.changed was=candidate now=leader\n120 n2 8 leader.ready"
    assert writes_row(OLD_EVENTS_OF_ONE_NODE.format(lost, elected)) == "~" * 20
