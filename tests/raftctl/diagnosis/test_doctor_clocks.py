"""raftctl doctor after a clock was wrong, and was then corrected."""

import random
import time
from collections.abc import Collection

import pytest
from msgspec.structs import replace

from raftctl.events.clocks import with_right_times
from raftnode.config.values import rfc3339
from raftnode.wire.client import EventRecord
from tests.raftctl.conftest import Cli
from tests.raftctl.facts import describe
from tests.raftctl.scenarios import restarted, stopped_by_a_signal, timeline, took_turns
from tests.support.fake_node import FakeCluster
from tests.support.replicas import Cluster
from tests.support.scale import DOCTOR_CLOCK_SEEDS

HOUR, DAY, YEAR = 3600.0, 86400.0, 365 * 86400.0


def findings(cli: Cli, cluster: FakeCluster, events: list[EventRecord]) -> dict[str, str]:
    """Return the severity of each finding, by its code."""
    cluster.details = {i: describe(f"n{i}") for i in cluster.nodes}
    cluster.has_clocks = True
    cluster.events = events
    return {found["code"]: found["severity"] for found in cli("doctor -o json").json["findings"]}


def recorded(*events: tuple[float, str]) -> list[EventRecord]:
    """Return events of n1. Each has its seconds from now, and its type."""
    return [
        EventRecord(f"1:{number}", rfc3339(time.time() + seconds), "n1", type_, 1, {"peer": "7"})
        for number, (seconds, type_) in enumerate(events, 1)
    ]


def test_a_refusal_in_the_future_is_not_recent(cli: Cli, cluster: FakeCluster) -> None:
    assert findings(cli, cluster, recorded((-DAY, "snapshot.saved"), (YEAR, "node.refused"))) == {}


@pytest.mark.parametrize("before", [[], [(-30 * DAY, "node.started")]])
def test_a_backup_in_the_future_does_not_hide_that_backups_have_stopped(
    cli: Cli, cluster: FakeCluster, before: list[tuple[float, str]]
) -> None:
    events = recorded(*before, (YEAR, "snapshot.saved"), (-8 * DAY, "snapshot.saved"))
    assert findings(cli, cluster, events) == {"backup.old": "note"}


class Simulation:
    """Three simulated nodes whose clocks a test sets."""

    def __init__(self, wrong: Collection[int] = (), error: float = 0.0) -> None:
        self.cluster = Cluster()
        self.set_clocks(wrong, error)
        self.cluster.leader()
        self.cluster.settle()
        self.cluster.run_for(7.0)

    def set_clocks(self, wrong: Collection[int] = (), error: float = 0.0) -> None:
        for node in self.cluster.nodes.values():
            node.set_time_of_day(self.cluster.clock.now + (error if node.id in wrong else 0.0))

    def events(self, ago: float) -> list[EventRecord]:
        """Return the events. Their times are shifted, so that the simulation ends in the past."""
        ahead = self.cluster.clock.now + ago - time.time()
        events = with_right_times(timeline(self.cluster), dict.fromkeys(self.cluster.nodes, ahead))
        # The scripted nodes compare cursors as text.
        return [replace(e, cursor=f"{e.node[1:]}:{10_000 + number}") for number, e in enumerate(events)]


def test_elections_in_the_future_are_not_those_of_the_last_hour(cli: Cli, cluster: FakeCluster) -> None:
    simulation = Simulation((1, 2, 3), YEAR)
    took_turns(simulation.cluster, 0)
    assert "leader.flapping" not in findings(cli, cluster, simulation.events(ago=2 * HOUR))


@pytest.mark.long
@pytest.mark.parametrize("seed", range(DOCTOR_CLOCK_SEEDS))
def test_a_clock_that_jumped_and_returned_neither_prolongs_an_alarm_nor_hides_one(
    cli: Cli, cluster: FakeCluster, seed: int
) -> None:
    rng = random.Random(seed)
    simulation = Simulation()
    nodes = simulation.cluster
    error = (YEAR, -YEAR, HOUR, -HOUR)[seed % 4]
    simulation.set_clocks(rng.sample(sorted(nodes.nodes), rng.randint(1, 3)), error)
    for _ in range(rng.randint(3, 5)):
        rng.choice([stopped_by_a_signal, stopped_by_a_signal, restarted])(nodes, nodes.leader())
        nodes.run_for(10.0)
    simulation.set_clocks()
    assert findings(cli, cluster, simulation.events(ago=2.1 * HOUR)).keys() == {"backup.none"}
    took_turns(nodes, 0)
    assert "leader.flapping" in findings(cli, cluster, simulation.events(ago=0.0))
