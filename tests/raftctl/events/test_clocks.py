"""The order and the times of events if a node's clock is wrong."""

import time

import pytest

from raftctl.events.clocks import clock_offsets, with_right_times
from raftctl.events.ordering import in_order
from raftctl.events.stream import EventStream
from raftnode.config.values import rfc3339
from tests.raftctl.conftest import Cli
from tests.raftctl.scenarios import scripted_events
from tests.support.fake_node import FakeCluster

YEAR = 365 * 86400


def test_only_a_clock_far_from_the_median_is_corrected() -> None:
    """The clock of the machine that asks does not matter."""
    assert clock_offsets({1: 100.0, 2: 100.5, 3: 190.5}) == {3: 90.0}
    assert clock_offsets({}) == {}


def test_both_times_of_a_start_are_corrected() -> None:
    (event,) = with_right_times(scripted_events("100 n1 1 node.started after=crash alive_until=95"), {1: 90.0})
    assert (event.ts, event.data["alive_until"]) == (rfc3339(10.0), rfc3339(5.0))


def test_a_node_follows_a_leader_after_its_election_although_its_clock_is_behind() -> None:
    follows, leads = scripted_events("9.5 n1 1 leader.changed to=n2\n10 n2 1 leader.changed to=n2")
    assert list(in_order([[follows], [leads]], {})) == [leads, follows]


def test_commands_allow_for_a_clock_that_is_ahead(
    cluster: FakeCluster, cli: Cli, monkeypatch: pytest.MonkeyPatch
) -> None:
    """`events list` shows the recorded times, and `events explain` the corrected ones."""
    monkeypatch.setattr("raftctl.events.stream.clocks_ahead", lambda *_: {1: 0.0, 2: 90.0, 3: 0.0})
    cluster.events = scripted_events("20 n1 1 node.stopped\n100 n2 1 node.stopped")
    listed = cli("events list -o jsonl")
    assert [(event["node"], event["ts"]) for event in listed.lines] == [("n2", rfc3339(100.0)), ("n1", rfc3339(20.0))]
    assert listed.err.startswith("the clock of n2 is 1m30s ahead of the others")
    assert [found["start"] for found in cli("events explain -o jsonl").lines] == [rfc3339(10.0), rfc3339(20.0)]


def script(cluster: FakeCluster, *lines: tuple[float, str]) -> None:
    """Give the nodes right clocks, and events. Each line begins with the seconds from now."""
    now = time.time()
    cluster.has_clocks = True
    cluster.events = scripted_events("\n".join(f"{now + seconds} {rest}" for seconds, rest in lines))


def test_an_event_in_the_future_does_not_hold_back_the_later_ones_of_its_node(cluster: FakeCluster, cli: Cli) -> None:
    script(cluster, (YEAR, "n1 1 node.started"), (-900, "n1 1 snapshot.taken"), (-5, "n2 1 storage.full"))
    assert [event["type"] for event in cli("events tail -n 2").lines] == ["snapshot.taken", "storage.full"]


def test_since_shows_the_events_after_the_clock_was_set_back(cluster: FakeCluster, cli: Cli) -> None:
    types = ["node.started", "snapshot.taken", "snapshot.saved", "storage.full"]
    script(cluster, *((at, f"n1 1 {type_}") for at, type_ in zip((YEAR, -900, -60, -YEAR), types, strict=True)))
    assert [event["type"] for event in cli("events list --since 10m -o jsonl").lines] == [types[0], *types[2:]]


def test_a_start_in_the_future_is_not_a_downtime_of_a_year(cluster: FakeCluster, cli: Cli) -> None:
    script(cluster, (-7200, "n1 1 node.stopped"), (YEAR, "n1 1 node.started after=stop"), (-9, "n2 1 snapshot.taken"))
    got = cli("events explain --since 1h -o json")
    assert got.json["incidents"] == []
    assert "n1 recorded events in the future" in got.err


def test_an_event_in_the_future_does_not_hide_those_of_a_node_that_returns(
    cluster: FakeCluster, cli: Cli, monkeypatch: pytest.MonkeyPatch
) -> None:
    streams, read_tail = [], EventStream.read_tail
    monkeypatch.setattr(
        EventStream, "read_tail", lambda stream, tail: streams.append(stream) or read_tail(stream, tail)
    )
    script(cluster, (YEAR, "n1 1 node.started"))
    cli("events tail")
    assert streams[0].new_nodes_since <= rfc3339(time.time() + 1)
