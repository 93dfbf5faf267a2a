"""Compares raftnode.embedded with PySyncObj in one run: python -m tests.benchmarks.embedded [--seconds N] [--kills N]

Each cluster has three processes on loopback, and the calls come from within them. The libraries take turns, and
each figure is the median of the rounds. Install PySyncObj first.
"""

import argparse
import contextlib
import importlib.util
import json
import select
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any, Final

from tests.benchmarks.embedded_worker import KINDS
from tests.support.processes import free_ports

LOADS: Final = (("str", 1), ("str", 100), ("str", 1000), ("dataclass", 1000))
"""The argument of the calls, and how many are in flight."""

PATIENCE_SECONDS: Final = 60.0


class Workers:
    """Three processes of embedded_worker.py."""

    def __init__(self, kind: str, path: Path) -> None:
        self._kind, self._path = kind, path
        self._addresses = [f"127.0.0.1:{port}" for port in free_ports(3)]
        self._processes: dict[int, subprocess.Popen[str]] = {}

    def start(self) -> int:
        """Start those that do not run. Return the leader, once each has made a call."""
        for number in {0, 1, 2} - self._processes.keys():
            words = [sys.executable, "-m", "tests.benchmarks.embedded_worker", self._kind, str(self._path), str(number)]
            self._processes[number] = subprocess.Popen(
                [*words, *self._addresses], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
            )
        for _ in range(10):
            leads = [self.ask(number, "leads") for number in range(3)]
            if leads.count(True) == 1:
                return leads.index(True)
        raise RuntimeError(f"{self._kind} has no steady leader")

    def ask(self, number: int, *words: object) -> Any:
        process = self._processes[number]
        print(json.dumps(words), file=process.stdin, flush=True)
        if not select.select([process.stdout], [], [], PATIENCE_SECONDS)[0]:
            raise TimeoutError(f"{self._kind} has not answered {words[0]} within {PATIENCE_SECONDS:g} s")
        return json.loads(process.stdout.readline())

    def kill(self, *numbers: int) -> float:
        """Kill these processes, or all. Return when that was."""
        victims = [self._processes.pop(number) for number in numbers or list(self._processes)]
        for process in victims:
            process.kill()
        now = time.monotonic()
        for process in victims:
            process.communicate()
        return now

    def cpu_seconds(self) -> float:
        """Return the CPU time that the processes have used together."""
        return sum(self.ask(number, "cpu") for number in self._processes)

    def lost(self) -> int:
        """Return how many acknowledged calls the cluster lacks."""
        return self.ask(self.start(), "lost")


@contextlib.contextmanager
def cluster(kind: str) -> Iterator[Workers]:
    with tempfile.TemporaryDirectory() as directory:
        workers = Workers(kind, Path(directory))
        try:
            yield workers
        finally:
            workers.kill()


def measure_rates(kind: str, seconds: float) -> dict[str, float]:
    """Return one round's figures of one library."""
    rates, costs, pauses = {}, {}, []
    with cluster(kind) as workers:
        for argument, count in LOADS:
            leader, cpu = workers.start(), workers.cpu_seconds()
            calls, took, pause = workers.ask(leader, "rate", argument, count, seconds)
            costs[f"calls per CPU second: {argument}, {count:,} in flight"] = calls / (workers.cpu_seconds() - cpu)
            rates[f"calls per second: {argument}, {count:,} in flight"] = calls / took
            pauses.append(pause)
    return {**costs, **rates, "longest pause of the leader's loop, ms": max(pauses) * 1000}


def measure_kills(kind: str, kills: int) -> dict[str, float]:
    """Return what kill -9 costs with one library."""
    pauses = []
    with cluster(kind) as workers:
        for _ in range(kills):
            leader = workers.start()
            workers.ask(leader, "record")
            pauses.append(workers.ask((leader + 1) % 3, "next_call", workers.kill(leader)))
        before = workers.lost()
        for _ in range(kills):
            workers.ask(workers.start(), "record")
            workers.kill()
        return {
            "from `kill -9` of the leader to the next call, ms": statistics.median(pauses) * 1000,
            "acknowledged calls lost, leader killed": before,
            "acknowledged calls lost, all killed": workers.lost() - before,
        }


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seconds", type=float, default=2.0, help="how long each rate is measured")
    parser.add_argument("--rounds", type=int, default=3, help="how often each rate is measured")
    parser.add_argument("--kills", type=int, default=3, help="how often the leader, and then all nodes, are killed")
    parser.add_argument("--only", action="append", choices=KINDS, help="measure this column; may be repeated")
    options = parser.parse_args()
    if options.rounds < 1 or not 0 < options.seconds < PATIENCE_SECONDS / 2:
        parser.error(f"--rounds must be at least 1, and --seconds between 0 and {PATIENCE_SECONDS / 2:g}")
    if importlib.util.find_spec("pysyncobj") is None:
        parser.error(f"PySyncObj is missing: {sys.executable} -m pip install pysyncobj")
    kinds = options.only or list(KINDS)
    rounds = [{kind: measure_rates(kind, options.seconds) for kind in kinds} for _ in range(options.rounds)]
    columns = [
        {row: statistics.median(each[kind][row] for each in rounds) for row in rounds[0][kind]}
        | (measure_kills(kind, options.kills) if options.kills > 0 else {})
        for kind in kinds
    ]
    print(f"| | {' | '.join(kinds)} |\n| --- |{' ---: |' * len(kinds)}")
    for row in columns[0]:
        print(f"| {row} | {' | '.join(format(column[row], ',.0f') for column in columns)} |")


if __name__ == "__main__":
    main()
