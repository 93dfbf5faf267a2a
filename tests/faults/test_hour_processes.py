"""An hour under a steady load makes a cluster neither larger nor slower.

The speed of a shared machine changes by far more than 10% in an hour. So the last five minutes of the cluster are
compared with the first five minutes of a second one, which runs at the same time and under the same load. Memory does
not depend on the machine's speed, so it is compared with the cluster's own first five minutes.
"""

import select
import statistics
import time
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final, NamedTuple

import pytest

from raftctl.commands.cluster.figures import Figures
from raftctl.commands.cluster.load import IDLE_S, Driver, Lane, Load
from tests.benchmarks import costs
from tests.faults.clusters import assert_members_equal
from tests.support.processes import ProcessCluster
from tests.support.scale import DEEP

PERIODS: Final = 12
PERIOD_SECONDS: Final = 300
PUTS_PER_SECOND: Final = 5000
LOAD: Final = Load("put", connections=20, depth=25, keys=10_000, value=costs.VALUE)
"""The connections take turns. Each sends `depth` puts at once, whether or not the earlier ones are answered."""
TURNS_PER_SECOND: Final = PUTS_PER_SECOND // LOAD.depth
GROWTH_MAX: Final = 1.1


class Period(NamedTuple):
    """The figures of five minutes."""

    memory_mb: float
    """The resident memory of all nodes, in the median."""
    p99_ms: float
    cpu_us: float
    """The CPU time of all nodes for one put."""


class Loaded:
    """The connections that write to a cluster, and what they cost it."""

    def __init__(self, cluster: ProcessCluster) -> None:
        self._figures = Figures()
        nodes = costs.nodes_of(cluster)
        self.lanes = [
            Lane(number, nodes, self._figures, LOAD.maker(number), depth=LOAD.depth, sessions=True)
            for number in range(LOAD.connections)
        ]
        self._pids = [cluster.pid(name) for name in cluster.names]
        self._memory: list[float] = []
        self._cpu_s = self._cpu_time()

    def _cpu_time(self) -> float:
        return sum(map(costs.processor_time, self._pids))

    def measure_memory(self) -> None:
        self._memory.append(sum(map(costs.resident_mb, self._pids)))

    def end_period(self) -> Period:
        """Return the figures since the last call. Fails unless every put has succeeded."""
        figures, before, self._cpu_s = self._figures, self._cpu_s, self._cpu_time()
        assert not figures.errors, figures.failures
        puts = len(figures.latencies)
        assert puts == PUTS_PER_SECOND * PERIOD_SECONDS
        figures.latencies.sort()
        period = Period(
            statistics.median(self._memory), figures.percentile_ms(0.99), (self._cpu_s - before) / puts * 1e6
        )
        figures.latencies.clear()
        self._memory.clear()
        return period


@contextmanager
def loaded_cluster() -> Iterator[Loaded]:
    with costs.cluster_of() as cluster:
        loaded = Loaded(cluster)
        driver = Driver(loaded.lanes)
        try:
            driver.open()
            yield loaded
        finally:
            driver.close()
        assert_members_equal(cluster)


def take_answers(lanes: list[Lane], until: float) -> None:
    """Read answers until a time, and at least once."""
    by_connection = {lane.connection: lane for lane in lanes}
    while True:
        left = max(0.0, until - time.perf_counter())
        for connection in select.select(by_connection, [], [], left)[0]:
            by_connection[connection].advance(False)
        if not left:
            return


def run_period(*clusters: Loaded) -> list[Period]:
    """Write to these clusters for five minutes, in turns at even distances."""
    lanes = [lane for in_turn in zip(*(each.lanes for each in clusters), strict=True) for lane in in_turn]
    per_second, begun = TURNS_PER_SECOND * len(clusters), time.perf_counter()
    for turn in range(PERIOD_SECONDS * per_second):
        lanes[turn % len(lanes)].begin()
        if turn % per_second == 0:
            for each in clusters:
                each.measure_memory()
        take_answers(lanes, begun + (turn + 1) / per_second)
    assert time.perf_counter() - begun < 1.01 * PERIOD_SECONDS, "this machine is too busy to send the load"
    deadline = time.perf_counter() + IDLE_S
    while missing := sum(len(lane.in_flight) for lane in lanes):
        assert time.perf_counter() < deadline, f"{missing} puts got no answer"
        take_answers(lanes, time.perf_counter() + 0.01)
    return [each.end_period() for each in clusters]


@pytest.mark.skipif(not DEEP, reason="it takes an hour")
@pytest.mark.timeout((PERIODS + 2) * PERIOD_SECONDS + 60)
def test_an_hour_of_5000_puts_a_second_changes_neither_memory_nor_p99_nor_cpu_time() -> None:
    with loaded_cluster() as old:
        periods: list[Period] = []
        while len(periods) < PERIODS - 1:
            periods += run_period(old)
            print(len(periods), periods[-1], flush=True)
        with loaded_cluster() as new:
            last, control = run_period(old, new)
        print(PERIODS, last, "and beside it a new cluster:", control)
    assert max(period.memory_mb for period in (*periods, last)) <= GROWTH_MAX * periods[0].memory_mb
    assert last.p99_ms <= GROWTH_MAX * control.p99_ms
    assert last.cpu_us <= GROWTH_MAX * control.cpu_us
