"""Whole commands, beside etcdctl: `python -m tests.benchmarks.terminal [--runs N] [--starts N] [--no-etcd]`.

Each figure is the median time from the start of a command to its exit. The two programs take turns, and each has a
cluster of three nodes. etcd and etcdctl must be in the PATH.
"""

import argparse
import shutil
import signal
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Sequence
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from typing import Final

from tests.benchmarks.etcd import EtcdCluster
from tests.support.documents import shell_environment
from tests.support.processes import neighboring_ports

COMMANDS: Final = {
    "kv get": ("kv get greeting", "get greeting"),
    "kv put": ("kv put greeting hello", "put greeting hello"),
    "status": ("status", "endpoint status -w table"),
    "cluster health": ("cluster health", "endpoint health"),
    "member list": ("member list", "member list -w table"),
}
"""The arguments of raftctl and of etcdctl, by row."""


def run(line: str, folder: Path, **variables: str) -> None:
    # The user's own variables are for other clusters. Without bytecode, each command would compile the program.
    ignored = ("ETCDCTL_", "PYTHONDONTWRITEBYTECODE")
    kept = {name: value for name, value in shell_environment(folder).items() if not name.startswith(ignored)}
    done = subprocess.run(line.split(), cwd=folder, env=kept | variables, stdin=subprocess.DEVNULL, capture_output=True)
    if done.returncode:
        sys.stderr.buffer.write(done.stderr)
    done.check_returncode()


class Raftctl:
    """The cluster of the README."""

    def __init__(self, stack: ExitStack) -> None:
        self._stack = stack
        self._folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        self._port = neighboring_ports(3)

    def run(self, line: str) -> None:
        endpoints = ",".join(f"127.0.0.1:{self._port + number}" for number in range(3))
        run(f"raftctl {line}", self._folder, RAFTCTL_ENDPOINTS=endpoints)

    def start(self) -> None:
        """Make a cluster, and write its first key."""
        self.run(f"cluster init demo --base-port {self._port}")
        self._stack.callback(self.run, "cluster down demo --kill")
        self.run("cluster up demo")
        self.run("kv put greeting hello")


class Etcdctl:
    """Three members of etcd, with the methods of `Raftctl`."""

    def __init__(self, stack: ExitStack) -> None:
        self._folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        self._cluster = EtcdCluster("etcd", self._folder)
        stack.callback(self._cluster.kill)

    def run(self, line: str) -> None:
        run(f"etcdctl {line}", self._folder, ETCDCTL_ENDPOINTS=",".join(self._cluster.endpoints))

    def start(self) -> None:
        self._cluster.start()
        # An etcdctl that dials too early pauses for a second, which would count against etcd.
        self._cluster.wait_leader()
        self.run("put greeting hello")


def milliseconds(action: Callable[[], None]) -> float:
    began = time.perf_counter()
    action()
    return (time.perf_counter() - began) * 1000


def first_write(kind: type[Raftctl | Etcdctl]) -> float:
    with ExitStack() as stack:
        return milliseconds(kind(stack).start)


def print_row(name: str, turns: Sequence[Sequence[float]]) -> None:
    """Each turn has the time of raftctl, and perhaps that of etcdctl."""
    ours, *theirs = map(statistics.median, zip(*turns, strict=True))
    comparison = f"{theirs[0]:,.0f} ms | {ours / theirs[0]:.1f}" if theirs else "- | -"
    print(f"| {name} | {ours:,.0f} ms | {comparison} |", flush=True)


def measure(kinds: Sequence[type[Raftctl | Etcdctl]], starts: int, runs: int) -> None:
    print("| Command | raftctl | etcdctl | Ratio |\n| --- | ---: | ---: | ---: |")
    print_row("from nothing to the first write", [list(map(first_write, kinds)) for _ in range(starts)])
    with ExitStack() as stack:
        programs = [kind(stack) for kind in kinds]
        for program in programs:
            program.start()
        for name, lines in COMMANDS.items():
            commands = [partial(program.run, line) for program, line in zip(programs, lines, strict=False)]
            print_row(f"`{name}`", [list(map(milliseconds, commands)) for _ in range(runs)])


def main(arguments: Sequence[str]) -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--runs", type=int, default=31, metavar="N", help="of each command; default: %(default)s")
    parser.add_argument("--starts", type=int, default=7, metavar="N", help="of each cluster; default: %(default)s")
    parser.add_argument("--no-etcd", action="store_true", help="measure only raftctl")
    options = parser.parse_args(arguments)
    if min(options.runs, options.starts) < 1:
        parser.error("--runs and --starts must be at least 1")
    if not options.no_etcd and (missing := [name for name in ("etcd", "etcdctl") if shutil.which(name) is None]):
        parser.error(f"the PATH has no {missing[0]}: install it, or give --no-etcd")
    measure([Raftctl] if options.no_etcd else [Raftctl, Etcdctl], options.starts, options.runs)


if __name__ == "__main__":
    # The nodes would outlive this process, so SIGTERM must reach the cleanup.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    main(sys.argv[1:])
