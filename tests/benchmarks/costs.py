"""What a cluster costs, and whether that grows with what it stores: one function for each figure.

Each starts the cluster that it measures, in a directory of its own.
"""

import os
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from functools import cache
from pathlib import Path
from signal import SIGCONT, SIGSTOP
from typing import Final, NamedTuple

from raftctl.store.bench_load import Load, Maker, Nodes, each_key, put_each, run_load
from raftnode.client import Client
from raftnode.client.connections.guard import ClusterGuard
from tests.support.idle_time import cpu_clock
from tests.support.processes import ProcessCluster, frozen, running_cluster
from tests.support.target import running_target

VALUE: Final = b"x" * 256
SATURATED: Final = Load("put", connections=100, depth=10, value=VALUE)
MILLION: Final = 1_000_000
LONG_SECONDS: Final = 60.0
CYCLE_PUTS: Final = 1_600_000
"""After this many puts, the snapshots of a saturated cluster of 1,000,000 keys repeat."""
TURNS: Final = 7
KILLS: Final = 7
FREEZES: Final = 3
STARTS: Final = 20

SCRIPTS: Final = ("kv put k v", "status -o json", "wait --leader")
HELP: Final = ("--help", "kv get --bogus")


@contextmanager
def cluster_of(size: int = 3, settings: dict[str, dict[str, object]] | None = None) -> Iterator[ProcessCluster]:
    """Start a cluster in a temporary directory."""
    with tempfile.TemporaryDirectory() as folder, running_cluster(Path(folder), size, settings) as cluster:
        yield cluster


def silent(text: str, share: float | None = None) -> None:
    """Report no progress."""


def nodes_of(cluster: ProcessCluster) -> Nodes:
    """Return where the load goes: to the cluster's leader."""
    return Nodes([cluster.addresses[cluster.wait_leader()]], ClusterGuard(trust=cluster.trust))


def rate(cluster: ProcessCluster, load: Load = SATURATED) -> float:
    """Return the requests per second that a cluster answers."""
    figures = run_load(load, nodes_of(cluster), silent)
    assert not figures.errors, figures.failures
    return figures.per_second


def rate_against(one: ProcessCluster, other: ProcessCluster) -> float:
    """Return the rate of one cluster against that of another: the median of short turns, after one to warm up.

    Both run all the time, because what else the machine does changes by the second.
    """
    load = SATURATED._replace(seconds=1.0)
    return statistics.median([rate(one, load) / rate(other, load) for _ in range(TURNS + 1)][1:])


def once[T](measure: Callable[[], T]) -> Callable[[], T]:
    """Measure only once for all rows that need it. If that fails, it fails for each of them."""

    @cache
    def outcome() -> T | Exception:
        try:
            return measure()
        except Exception as error:
            return error

    def result() -> T:
        found = outcome()
        if isinstance(found, Exception):
            raise found
        return found

    return result


def five_against_three() -> float:
    """The rate of five nodes against that of three."""
    with cluster_of(5) as five, cluster_of(3) as three:
        return rate_against(five, three)


def tls_against_plain() -> float:
    """The rate with TLS against that without it."""
    with tempfile.TemporaryDirectory() as folder, running_target(Path(folder)) as secured, cluster_of() as plain:
        return rate_against(secured.cluster, plain)


class MillionKeys(NamedTuple):
    """What a cluster of three costs with 1,000,000 keys of 256 bytes."""

    rate: float
    """Puts per second, against those with 1,000 keys."""
    memory: float
    """Megabytes that the leader holds."""
    verify: float
    """Seconds that `cluster verify` takes."""
    snapshot_p99: float
    """The slowest percent of puts of 100 connections while the leader takes a snapshot, against that before."""
    snapshot_rate: float
    """Their rate, against that before."""
    new_voter: float
    """Seconds until a new member votes, under the same load."""


@once
def million_keys() -> MillionKeys:
    """Fill a cluster, and measure it."""
    with cluster_of() as cluster:
        each_key(put_each(VALUE), MILLION, nodes_of(cluster))
        against_few = _rate_against_few_keys(cluster)
        memory = resident(cluster)
        verify = _seconds(lambda: cluster.raftctl("cluster", "verify", "--timeout", "5m"))
        load = SATURATED._replace(depth=1, keys=MILLION)
        before = run_load(load, nodes_of(cluster), silent)
        with ThreadPoolExecutor(1) as beside:
            taken = beside.submit(cluster.raftctl, "snapshot", "trigger", "--timeout", "5m")
            meanwhile = run_load(load, nodes_of(cluster), silent)
            taken.result()
            under_load = beside.submit(run_load, load._replace(seconds=LONG_SECONDS), nodes_of(cluster), silent)
            new_voter = _seconds(lambda: cluster.add_voter("n4"))
            assert not under_load.done(), "the load ended before the new member voted"
    snapshot_p99 = float(meanwhile.record()["p99_ms"]) / float(before.record()["p99_ms"])
    snapshot_rate = meanwhile.per_second / before.per_second
    return MillionKeys(against_few, memory, verify, snapshot_p99, snapshot_rate, new_voter)


class _Shifted(Load):
    """A load that begins at another key, so that short turns still reach all keys."""

    first_key = 0

    def maker(self, connection: int) -> Maker:
        return super().maker(self.first_key + connection)


def _rate_against_few_keys(large: ProcessCluster) -> float:
    """Return the rate of a cluster with a million keys against that of a new one, in turns, for CYCLE_PUTS puts.

    The cluster that waits is frozen. Otherwise it would write its snapshot in the other one's time.
    """
    many = few = 0.0
    with cluster_of() as small:
        while many < CYCLE_PUTS:
            load = _Shifted(*SATURATED._replace(keys=MILLION))
            load.first_key = int(many)
            with frozen(small, *small.names):
                many += rate(large, load) * load.seconds
            with frozen(large, *large.names):
                few += rate(small) * load.seconds
    return many / few


def _seconds(action: Callable[[], object]) -> float:
    started = time.perf_counter()
    action()
    return time.perf_counter() - started


def memory_after_puts() -> float:
    """Megabytes that the leader holds after 1,000,000 puts over 10,000 keys."""
    with cluster_of() as cluster:
        _put_million(cluster)
        return resident(cluster)


def resident(cluster: ProcessCluster) -> float:
    """Return the megabytes that the leader holds."""
    return resident_mb(cluster.pid(cluster.wait_leader()))


def resident_mb(pid: int) -> float:
    """Return the megabytes that a process holds."""
    status = Path(f"/proc/{pid}/status").read_text()
    (resident,) = (int(line.split()[1]) for line in status.splitlines() if line.startswith("VmRSS"))
    return resident / 1024


def restart_with_long_log() -> float:
    """Seconds until a node with 1,000,000 entries in its log, and no snapshot, answers a linearizable read."""
    with cluster_of(1, {"snapshot": {"entries": 0, "bytes": 0}}) as cluster:
        _put_million(cluster)
        cluster.kill("n1")
        started = time.perf_counter()
        cluster.start("n1")
        cluster.wait_leader()
        with Client(cluster.endpoints, timeout=60.0) as client:
            client.get("k")
        return time.perf_counter() - started


def _put_million(cluster: ProcessCluster) -> None:
    """Fill the log up to 1,000,000 entries, and hardly beyond: what is measured then grows with each."""
    load = SATURATED._replace(keys=10_000)
    per_second = rate(cluster, load)
    while (missing := MILLION - cluster.statuses()[cluster.wait_leader()].applied_index) > 0:
        per_second = rate(cluster, load._replace(seconds=max(0.1, missing / per_second)))


def pause_after_kill() -> float:
    """Seconds from kill -9 of the leader to the next acknowledged write, in the median, with default timeouts."""
    with cluster_of() as cluster, Client(cluster.endpoints, timeout=60.0) as client:
        found = []
        for _ in range(KILLS):
            leader = _settled_leader(cluster, client)
            cluster.kill(leader)
            found.append(_next_write(client))
            cluster.start(leader)
        return statistics.median(found)


def pause_after_freeze() -> float:
    """The same for a leader whose machine stops without closing its connections."""
    with cluster_of() as cluster, Client(cluster.endpoints, timeout=60.0) as client:
        found = []
        for _ in range(FREEZES):
            leader = _settled_leader(cluster, client)
            cluster.signal(leader, SIGSTOP)
            found.append(_next_write(client))
            cluster.signal(leader, SIGCONT)
        return statistics.median(found)


def _settled_leader(cluster: ProcessCluster, client: Client) -> str:
    cluster.wait_for("every node answers", lambda statuses: len(statuses) == len(cluster.names))
    cluster.wait_caught_up()
    client.put("k", "before")
    return cluster.wait_leader()


def _next_write(client: Client) -> float:
    started = time.perf_counter()
    client.put("k", "after")
    return time.perf_counter() - started


def idle_processor(seconds: float = 20.0) -> float:
    """Percent of a core that the busiest node of an idle cluster uses."""
    with cluster_of() as cluster:
        before = {name: processor_time(cluster.pid(name)) for name in cluster.names}
        time.sleep(seconds)
        return max(processor_time(cluster.pid(name)) - before[name] for name in cluster.names) / seconds * 100


def processor_time(pid: int) -> float:
    """Return the seconds of CPU time that a process has used."""
    return time.clock_gettime(cpu_clock(pid))


def start_of_get() -> float:
    """Processor time of `kv get`, as a multiple of `python -c pass`."""
    return max(_starts(["kv get k"]))


def start_of_scripts() -> float:
    """The same for the slowest of the other commands that scripts run in loops."""
    return max(_starts(SCRIPTS))


def start_of_help() -> float:
    """The same for --help and usage errors."""
    return max(_starts(HELP))


def _starts(lines: Sequence[str]) -> list[float]:
    # As users start it: `python -m` loads more modules.
    raftctl = str(Path(sys.executable).with_name("raftctl"))
    commands = [[sys.executable, "-c", "pass"], *([raftctl, *line.split()] for line in lines)]
    with cluster_of() as cluster:
        environment = os.environ | {"RAFTCTL_ENDPOINTS": ",".join(cluster.endpoints)}
        environment.pop("PYTHONDONTWRITEBYTECODE", None)
        cluster.raftctl("kv", "put", "k", "v")
        # In turns, so that what else the machine does slows all of them down.
        rounds = [[_command_time(command, environment) for command in commands] for _ in range(STARTS)]
    alone, *times = (statistics.median(times) for times in zip(*rounds, strict=True))
    return [seconds / alone for seconds in times]


def _command_time(command: Sequence[str], environment: dict[str, str]) -> float:
    null = subprocess.DEVNULL
    process = subprocess.Popen(command, stdin=null, stdout=null, stderr=null, env=environment)
    _, status, usage = os.wait4(process.pid, 0)
    process.returncode = os.waitstatus_to_exitcode(status)
    return usage.ru_utime + usage.ru_stime
