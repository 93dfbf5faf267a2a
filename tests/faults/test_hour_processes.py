"""An hour under a steady load loses no put, and does not make a cluster larger.

The cluster has default settings, a gateway, and the leases, watches and backups of routine.py. Its retained log reaches
the budget in the first quarter of an hour. From the next five minutes on, memory, open files and disk use must stay
level.

Speed is printed, and never asserted. A shared machine's speed changes in an hour, so the last five minutes are compared
with those of a new cluster that runs at the same time and under the same load. Two such clusters saturate two cores,
and their p99 often differs by more than a tenth even at the same age.
"""

import json
import os
import select
import statistics
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final, NamedTuple

import pytest

from raftctl.store.bench_figures import Figures
from raftctl.store.bench_load import IDLE_S, Driver, Lane, Load
from raftnode.client import Client
from tests.benchmarks import costs
from tests.faults.clusters import assert_members_equal
from tests.faults.routine import PREFIX, routine
from tests.gateway.processes import WAIT_S, Gateway, running_gateway
from tests.support.processes import ProcessCluster
from tests.support.scale import DEEP
from tests.support.waiting import wait_until

PERIODS: Final = 12
PERIOD_SECONDS: Final = 300
FILLING_PERIODS: Final = 3
"""The load writes about 450 MB in a period, and the past may take 1 GiB."""
PUTS_PER_SECOND: Final = 5000
LOAD: Final = Load("put", connections=20, depth=25, keys=10_000, value=costs.VALUE)
"""The connections take turns. Each sends `depth` puts at once, whether or not the earlier ones are answered."""
TURNS_PER_SECOND: Final = PUTS_PER_SECOND // LOAD.depth
TURNS_PER_SAMPLE: Final = TURNS_PER_SECOND + 1
"""A sample delays the puts around it. This number is odd, so that two clusters take turns and bear that equally."""
GROWTH_MAX: Final = 1.1
SEGMENTS_MB: Final = 3 * 64
"""Each of the three logs is freed in whole segments, so the peaks of the disk use differ by up to this much."""
RETAINED_ENTRIES_MIN: Final = 400_000
"""Twice what the two ordinary snapshots cover."""


class Usage(NamedTuple):
    """The resident memory and the descriptors of all nodes and of the gateway, and all their files with the backups."""

    nodes_mb: float
    gateway_mb: float
    nodes_files: float
    gateway_files: float
    disk_mb: float


class Period(NamedTuple):
    """The figures of five minutes."""

    usage: Usage
    """Medians, but the peak of the disk use, because the log shrinks in large steps."""
    puts_per_second: int
    """Below PUTS_PER_SECOND if the machine was too busy to send the load on time."""
    p99_ms: float
    cpu_us: float
    """The CPU time of all nodes and the gateway for one put."""


def disk_mb(directory: Path) -> float:
    blocks = 0
    for path in directory.rglob("*"):
        with suppress(FileNotFoundError):  # a deleted segment or snapshot takes no space
            blocks += path.stat().st_blocks
    return blocks * 512 / 2**20


class Loaded:
    """The connections that write to a cluster, and what they cost it."""

    def __init__(self, cluster: ProcessCluster, gateway: Gateway, check_routine: Callable[[], None]) -> None:
        self._directory, self._check_routine = cluster.path, check_routine
        self._figures = Figures()
        nodes = costs.nodes_of(cluster)
        self.lanes = [
            Lane(number, nodes, self._figures, LOAD.maker(number), depth=LOAD.depth, sessions=True)
            for number in range(LOAD.connections)
        ]
        self._pids = [*map(cluster.pid, cluster.names), gateway.process.pid]
        self._samples: list[Usage] = []
        self._cpu_s = self._cpu_time()

    def _cpu_time(self) -> float:
        return sum(map(costs.processor_time, self._pids))

    def measure_usage(self) -> None:
        self._check_routine()
        *nodes_mb, gateway_mb = map(costs.resident_mb, self._pids)
        *nodes_files, gateway_files = (len(os.listdir(f"/proc/{pid}/fd")) for pid in self._pids)
        self._samples.append(
            Usage(sum(nodes_mb), gateway_mb, sum(nodes_files), gateway_files, disk_mb(self._directory))
        )

    def end_period(self, seconds: float) -> Period:
        """Return the figures since the last call; sending took `seconds`. Fails unless every put has succeeded."""
        figures, before, self._cpu_s = self._figures, self._cpu_s, self._cpu_time()
        assert not figures.errors, figures.failures
        puts = len(figures.latencies)
        assert puts == PUTS_PER_SECOND * PERIOD_SECONDS
        figures.latencies.sort()
        *steady, disk = zip(*self._samples, strict=True)
        usage = Usage(*(round(statistics.median(each)) for each in steady), round(max(disk)))
        period = Period(usage, round(puts / seconds), figures.percentile_ms(0.99), (self._cpu_s - before) / puts * 1e6)
        figures.latencies.clear()
        self._samples.clear()
        return period


@contextmanager
def loaded_cluster() -> Iterator[Loaded]:
    with (
        costs.cluster_of() as cluster,
        running_gateway(cluster.path, cluster.addresses[cluster.wait_leader()]) as gateway,
    ):
        with routine(cluster, gateway) as check_routine:
            loaded = Loaded(cluster, gateway, check_routine)
            driver = Driver(loaded.lanes)
            try:
                driver.open()
                yield loaded
            finally:
                driver.close()
        with Client(cluster.endpoints, timeout=WAIT_S) as client:
            wait_until(lambda: not list(client.list(PREFIX)))
            revision = client.put("last", "").revision
        wait_until(lambda: gateway.metric("watchers") == 0)
        assert_past_is_retained(cluster, revision - RETAINED_ENTRIES_MIN)
        assert_members_equal(cluster)


def assert_past_is_retained(cluster: ProcessCluster, revision: int) -> None:
    saved = cluster.raftctl("snapshot", "save", str(cluster.path / "past.snap"), f"--revision={revision}", "-o", "json")
    assert json.loads(saved.stdout)["index"] == revision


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
        if turn % TURNS_PER_SAMPLE == 0:
            clusters[turn % len(clusters)].measure_usage()
        lanes[turn % len(lanes)].begin()
        take_answers(lanes, begun + (turn + 1) / per_second)
    seconds = time.perf_counter() - begun
    deadline = time.perf_counter() + IDLE_S
    while missing := sum(len(lane.in_flight) for lane in lanes):
        assert time.perf_counter() < deadline, f"{missing} puts got no answer"
        take_answers(lanes, time.perf_counter() + 0.01)
    return [each.end_period(seconds) for each in clusters]


@pytest.mark.skipif(not DEEP, reason="it takes an hour")
@pytest.mark.timeout(2 * PERIODS * PERIOD_SECONDS)
def test_an_hour_of_5000_puts_a_second_does_not_make_a_cluster_larger() -> None:
    with loaded_cluster() as old:
        periods: list[Period] = []
        while len(periods) < PERIODS - 2:
            periods += run_period(old)
            print(len(periods), periods[-1], flush=True)
        with loaded_cluster() as new:
            while len(periods) < PERIODS:
                last, control = run_period(old, new)
                periods.append(last)
                print(len(periods), last, "and beside it a new cluster:", control, flush=True)
    print(f"p99 of the old cluster: {last.p99_ms / control.p99_ms:.2f} times the new one's")
    print(f"CPU time of the old cluster: {last.cpu_us / control.cpu_us:.2f} times the new one's")
    usages = [period.usage for period in periods[FILLING_PERIODS:]]
    for name, settled, *later in zip(Usage._fields, *usages, strict=True):
        assert max(later) <= (settled + SEGMENTS_MB if name == "disk_mb" else GROWTH_MAX * settled), name
