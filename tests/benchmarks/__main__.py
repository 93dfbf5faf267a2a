"""The table of figures. `tests/benchmarks/run --etcd` runs it with the system's Python.

It starts every cluster that it measures on this machine, and prints Markdown. `--etcd` also measures etcd, in turns and
under the same load: a ratio from one run says more than a rate.
"""

import argparse
import os
import platform
import shutil
import statistics
import subprocess
import sys
import tempfile
import time
import traceback
from collections.abc import Callable, Iterator
from functools import partial
from importlib import metadata
from importlib.util import find_spec
from pathlib import Path
from typing import Final, NamedTuple

from raftctl.store.bench_figures import Figures
from raftctl.store.bench_load import Load, Nodes, run_load
from raftnode import __version__
from tests.benchmarks import connections, costs, overload
from tests.benchmarks.etcd import EtcdLoad, running_etcd
from tests.support.git import NoHistoryError, git_output

FAILED: Final = "failed"


class Target(NamedTuple):
    """What a figure should be: at most or at least `bound`."""

    sign: str
    bound: float

    def __str__(self) -> str:
        return f"{self.sign} {self.bound:g}"

    def judge(self, value: float) -> str:
        """Return the target, and whether the value misses it."""
        reached = value <= self.bound if self.sign == "≤" else value >= self.bound
        return str(self) if reached else f"{self}, missed"


class Run(NamedTuple):
    """One load's figures, and the microseconds of CPU time that all nodes together spent on a request."""

    figures: Figures
    cpu_us: float


class Compared(NamedTuple):
    """A figure whose ratio to etcd's counts. `figure` is its name in the JSON of `cluster bench`."""

    name: str
    load: Load
    figure: str

    def value(self, runs: list[Run]) -> float:
        """Return the median."""
        return statistics.median(float(run.figures.record()[self.figure]) for run in runs)

    def show(self, value: float) -> str:
        """Return the value with its unit."""
        return f"{value:,.0f}/s" if self.figure == "ops_per_second" else f"{value:.2f} ms"


class Cost(NamedTuple):
    """A figure that has a target instead of a comparison with etcd."""

    name: str
    measure: Callable[[], float]
    unit: str
    target: Target


ONE: Final = Load("put", value=costs.VALUE)
# A thousand keys for each caller: most puts add a key, which costs more than to replace a value.
MANY: Final = ONE._replace(connections=100, keys=100_000)
# The load of gateway.py, and etcd's best case: the callers share a connection, and each has one key.
PIPELINED: Final = ONE._replace(depth=100, keys=100)
COMPARED: Final = (
    Compared("put, 1 connection, p50", ONE, "p50_ms"),
    Compared("put, 1 connection, 100 in flight", PIPELINED, "ops_per_second"),
    Compared("put, 100 connections", MANY, "ops_per_second"),
    Compared("put, 100 connections, p99", MANY, "p99_ms"),
    Compared("put, 1000 in flight", MANY._replace(depth=10, keys=costs.MILLION), "ops_per_second"),
    Compared("linearizable get, 1 connection, p50", ONE._replace(op="get"), "p50_ms"),
    Compared("linearizable get, 1 connection, 100 in flight", PIPELINED._replace(op="get"), "ops_per_second"),
    Compared("linearizable get, 100 connections", MANY._replace(op="get"), "ops_per_second"),
)
COSTS: Final = (
    Cost(
        "1,000,000 keys: 1000 in flight, against 1,000 keys",
        lambda: costs.million_keys().rate,
        "",
        Target("≥", 0.85),
    ),
    Cost("1,000,000 keys: leader's memory", lambda: costs.million_keys().memory, " MB", Target("≤", 420)),
    Cost("1,000,000 keys: `cluster verify`", lambda: costs.million_keys().verify, " s", Target("≤", 6)),
    Cost(
        "1,000,000 keys: p99 during a snapshot, against before",
        lambda: costs.million_keys().snapshot_p99,
        "",
        Target("≤", 3),
    ),
    Cost(
        "1,000,000 keys: rate during a snapshot, against before",
        lambda: costs.million_keys().snapshot_rate,
        "",
        Target("≥", 0.85),
    ),
    Cost(
        "1,000,000 keys: a new member votes, under load", lambda: costs.million_keys().new_voter, " s", Target("≤", 15)
    ),
    Cost("1000 in flight, five nodes against three", costs.five_against_three, "", Target("≥", 0.55)),
    Cost("1000 in flight, TLS against plain", costs.tls_against_plain, "", Target("≥", 0.75)),
    Cost(
        "linearizable get, 100 connections, TLS against plain",
        connections.tls_gets_against_plain,
        "",
        Target("≥", 0.65),
    ),
    Cost("1,000 clients connect at once, until all are served", connections.plain_burst, " s", Target("≤", 5)),
    Cost("1,000 clients connect at once with TLS, until all are served", connections.tls_burst, " s", Target("≤", 5)),
    Cost("leader's memory after 1,000,000 puts over 10,000 keys", costs.memory_after_puts, " MB", Target("≤", 120)),
    Cost("restart with 1,000,000 entries in the log", costs.restart_with_long_log, " s", Target("≤", 6)),
    Cost("kill -9 of the leader to the next write, median", costs.pause_after_kill, " s", Target("≤", 0.3)),
    Cost("frozen leader to the next write, median", costs.pause_after_freeze, " s", Target("≤", 2.5)),
    *(
        Cost(f"{overload.TWICE}: {name}", partial(overload.twice_saturated, figure), unit, target)
        for name, figure, unit, target in (
            ("elections", "elections", "", Target("≤", 0)),
            ("requests that failed, but for those told to back off", "errors", "", Target("≤", 0)),
            ("p50, against 1000 in flight", "p50", "", Target("≤", 3)),
            ("p99, against 1000 in flight", "p99", "", Target("≤", 3)),
            ("leader's peak memory", "memory", " MB", Target("≤", 120)),
        )
    ),
    Cost(
        "1000 in flight, a follower frozen for 10 s: rate, against before",
        overload.frozen_follower_rate,
        "",
        Target("≥", 0.95),
    ),
    Cost(
        "1000 in flight, a follower frozen for 10 s: memory that it costs the leader",
        overload.frozen_follower_memory,
        " MB",
        Target("≤", 20),
    ),
    Cost("1000 in flight with 10,000 idle connections, against none", overload.idle_connections, "", Target("≥", 0.95)),
    Cost("processor of an idle node", costs.idle_processor, "% of a core", Target("≤", 0.5)),
    Cost("`kv get` against `python -c pass`", costs.start_of_get, "", Target("≤", 4.5)),
    Cost("`kv put`, `status`, `wait` against `python -c pass`", costs.start_of_scripts, "", Target("≤", 4.5)),
    Cost("`--help` and usage errors against `python -c pass`", costs.start_of_help, "", Target("≤", 6)),
)


def main() -> int:
    """Print the table; what is being measured goes to standard error. Return the exit code: 1 if a row has failed."""
    options = _options()
    failed = False
    print(f"{describe_machine(options.etcd)}\n")
    wanted = [word.lower() for word in options.only]

    def is_wanted(name: str) -> bool:
        return not wanted or any(word in name.lower() for word in wanted)

    rows = [row for row in COMPARED if is_wanted(row.name)]
    if rows:
        print("| | raftnode | etcd | ratio | CPU time of a request: raftnode | etcd |\n" + "| --- " * 6 + "|")
        for cells in compare(rows, options.rounds, options.seconds, options.etcd):
            print(f"| {' | '.join(cells)} |", flush=True)
            failed = failed or FAILED in cells[1]
        print()
    remaining = [row for row in COSTS if is_wanted(row.name)]
    if remaining:
        print("| | measured | target |\n| --- | --- | --- |")
    for row in remaining:
        print(row.name, file=sys.stderr, flush=True)
        try:
            value = row.measure()
        except Exception as error:
            failed = True
            print(f"| {row.name} | {failure(error)} | {row.target} |", flush=True)
        else:
            print(f"| {row.name} | {value:.3g}{row.unit} | {row.target.judge(value)} |", flush=True)
    return 1 if failed else 0


def failure(error: Exception) -> str:
    """Return what stands in a row that could not be measured."""
    traceback.print_exception(error)
    return f"{FAILED}: {' '.join(f'{type(error).__name__} {error}'.split())[:200]}".replace("|", "/")


def compare(rows: list[Compared], rounds: int, seconds: float, etcd: str) -> Iterator[list[str]]:
    """Measure both systems in turns, each time with new clusters; give the cells of each row.

    A load that fails is not tried again.
    """
    loads = {row.load: row.load._replace(seconds=seconds) for row in rows}
    ours: dict[Load, list[Run]] = {load: [] for load in loads}
    theirs: dict[Load, list[Run]] = {load: [] for load in loads}
    failures: dict[Load, str] = {}

    def measure(into: dict[Load, list[Run]], kind: type[Load], nodes: Nodes, pids: list[int]) -> None:
        for known, load in loads.items():
            if known not in failures:
                try:
                    into[known].append(_run(kind(*load), nodes, pids))
                except Exception as error:
                    failures[known] = failure(error)

    for number in range(1, rounds + 1):
        print(f"round {number} of {rounds}", file=sys.stderr, flush=True)
        with costs.cluster_of() as cluster:
            measure(ours, Load, costs.nodes_of(cluster), [cluster.pid(name) for name in cluster.names])
        if etcd:
            with tempfile.TemporaryDirectory() as folder, running_etcd(etcd, Path(folder)) as nodes:
                measure(theirs, EtcdLoad, nodes, nodes.pids)
    for row in rows:
        if row.load in failures:
            yield [row.name, failures[row.load], "-", "-", "-", "-"]
            continue
        value, cpu = row.value(ours[row.load]), _cpu(ours[row.load])
        if etcd:
            other = row.value(theirs[row.load])
            yield [row.name, row.show(value), row.show(other), f"{value / other:.2f}", cpu, _cpu(theirs[row.load])]
        else:
            yield [row.name, row.show(value), "-", "-", cpu, "-"]


def _run(load: Load, nodes: Nodes, pids: list[int]) -> Run:
    before = sum(map(costs.processor_time, pids))
    figures = run_load(load, nodes, costs.silent)
    assert not figures.errors, figures.failures
    return Run(figures, (sum(map(costs.processor_time, pids)) - before) / len(figures.latencies) * 1e6)


def _cpu(runs: list[Run]) -> str:
    return f"{statistics.median(run.cpu_us for run in runs):,.0f} µs"


def describe_machine(etcd: str) -> str:
    """Return when, where and with what it was measured."""
    model = next(
        (line.partition(": ")[2] for line in Path("/proc/cpuinfo").read_text().splitlines() if "model name" in line),
        platform.machine(),
    )
    try:
        source = "commit " + git_output("describe", "--always", "--dirty").decode().strip()
    except NoHistoryError:
        source = f"an unknown commit of {__version__}"
    parts = [
        f"Measured on {time.strftime('%Y-%m-%d')} at {source}",
        f"{os.cpu_count()} processors ({model}), Linux {platform.release()}",
        f"Python {platform.python_version()} ({Path(sys.executable).resolve()})",
        f"uvloop {metadata.version('uvloop')}" if find_spec("uvloop") else "no uvloop, which would be faster",
        *([_output(etcd, "--version").partition("\n")[0].replace(" Version:", "")] if etcd else []),
    ]
    busy = os.getloadavg()[0]
    warning = f"\nThe machine was busy with other work: load {busy:.1f}." if busy > 0.5 else ""
    return "; ".join(parts) + ". The load ran on the same machine; values have 256 bytes." + warning


def _output(*command: str) -> str:
    return subprocess.run(command, capture_output=True, text=True, check=True).stdout.strip()


def _options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="tests/benchmarks/run", description=__doc__)
    parser.add_argument("--etcd", nargs="?", const="etcd", default="", metavar="PROGRAM", help="compare with etcd")
    parser.add_argument("--rounds", type=int, default=3, metavar="N", help="comparisons, of which the median counts")
    parser.add_argument("--seconds", type=float, default=5.0, metavar="N", help="how long each load lasts")
    parser.add_argument("--only", action="append", default=[], metavar="WORD", help="only rows with this in their name")
    options = parser.parse_args()
    if options.etcd and shutil.which(options.etcd) is None:
        parser.error(f"there is no program {options.etcd}: install etcd, or say where it is with --etcd=PROGRAM")
    return options


if __name__ == "__main__":
    sys.exit(main())
