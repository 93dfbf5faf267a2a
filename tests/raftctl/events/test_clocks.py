"""The order and the times of events if a node's clock is wrong."""

import pytest

from raftctl.events.clocks import clock_offsets, with_right_times
from raftctl.events.ordering import in_order
from raftnode.config.values import rfc3339
from tests.raftctl.conftest import Cli
from tests.raftctl.scenarios import scripted_events
from tests.support.fake_node import FakeCluster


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
