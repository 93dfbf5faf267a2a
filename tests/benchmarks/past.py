"""What the past costs: `python -m tests.benchmarks.past [PART...] [CLONE...]`.

Most figures are the least CPU time of some rounds, of the command and the node together. Each CLONE is a checkout of
another version with its own `.venv`. It runs each part of this file right after this version has. A version without a
past runs only the part about a new member.
"""

import os
import resource
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path
from statistics import median
from unittest.mock import patch

from raftnode import __version__
from raftnode.client import Client, Put
from raftnode.config.settings import NodeSettings
from raftnode.config.values import rfc3339
from raftnode.core.types import HardState, LogEntry
from raftnode.machine.sessions.machine import encode_open_session, encode_write
from raftnode.storage.wal import Wal
from raftnode.wire import kv
from raftnode.wire.client import GetDetails
from raftnode.wire.details import decode_details
from raftnode.wire.leases import Revoke
from tests.support.paths import ROOT
from tests.support.processes import ProcessCluster, running_cluster

ENTRIES = 500_000
KEYS = 10_000
ROUNDS = 3
START_ROUNDS = 15
START_S = 900
"""A first start reads and applies millions of entries, which takes minutes."""
DAY_ENTRIES = 30 * 86_400
SPECIAL = {2: Revoke(7), ENTRIES: kv.Delete(b"key/1")}
BEGIN_MS = round(time.time() - 3600) * 1000

PUTS = """
import pathlib, tempfile, time
from tests.benchmarks.storage import VALUE, NodeSettings, Write, kv, lonely_replica
writes, times = [Write(n, 0, 0, 0, kv.encode(kv.Put(b"%d" % n, VALUE))) for n in range(100)], []
with tempfile.TemporaryDirectory() as folder:
    replica, transport = lonely_replica(pathlib.Path(folder, "n1"), NodeSettings())
    for _ in range(900):
        began = time.process_time()
        for write in writes:
            replica.receive_client("client", write)
        replica.turn()
        times.append(time.process_time() - began)
        transport.answers.clear()
print(sorted(times)[len(times) // 10] / len(writes))
"""
"""The CPU time of a put on a leader without sockets and followers, where a timestamp weighs most."""


def entry(index: int, time_ms: int = 0) -> LogEntry:
    time_ms = time_ms or BEGIN_MS + index
    command = SPECIAL.get(index) or kv.Put(b"key/%d" % (index % KEYS), b"x" * 256)
    write = encode_write(1, index - 1, max(index - 2, 0), kv.encode(command), "", time_ms)
    return LogEntry(1, index, write if index > 1 else encode_open_session("", time_ms))


@contextmanager
def node_with_log(
    entries: int, per_fsync: int, snapshot: dict[str, int], entry: Callable[[int], LogEntry] = entry
) -> Iterator[ProcessCluster]:
    """Give a node that has applied such a log, with these settings for snapshots."""
    with tempfile.TemporaryDirectory() as folder:
        cluster = ProcessCluster(Path(folder), 1, {"snapshot": snapshot})
        wal = Wal.open(cluster.data_dir("n1") / "wal")
        wal.save_hard_state(HardState(1, 1))
        # Millions of real fsyncs would take longer than all measurements.
        with patch("os.fdatasync", int):
            for first in range(1, entries + 1, per_fsync):
                wal.append([entry(index) for index in range(first, first + per_fsync)])
                wal.note_commit(wal.last_index)
                wal.sync()
        wal.close()
        try:
            start(cluster)
            yield cluster
        finally:
            cluster.kill()


def node_seconds(cluster: ProcessCluster) -> float:
    with Client(cluster.endpoints, timeout=START_S) as client:
        client.get("key/0")
        return decode_details(client.call(GetDetails(0)).details).cpu_ms / 1000


def start(cluster: ProcessCluster) -> float:
    """Start the node again, and return its CPU time up to the first read."""
    if cluster.running:
        cluster.stop("n1")
    cluster.start()
    with patch("raftnode.testing.nodes.READY_SECONDS", START_S):
        cluster.wait_started()
    return node_seconds(cluster)


def command_seconds(cluster: ProcessCluster, line: str) -> float:
    def used() -> float:
        return sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2]) + node_seconds(cluster)

    before = used()
    environment = os.environ | {"RAFTCTL_ENDPOINTS": ",".join(cluster.endpoints)}
    subprocess.run([sys.executable, "-m", "raftctl", *line.split()], check=True, capture_output=True, env=environment)
    return used() - before


def measure_reading() -> None:
    with node_with_log(ENTRIES, 100, {"entries": 0, "bytes": 0}) as cluster:
        save, end = f"snapshot save {cluster.path}/s --force", rfc3339((BEGIN_MS + ENTRIES) / 1000)
        lines = {
            "offline replay": f"{save} --data-dir {cluster.data_dir('n1')}",
            "log tail --key": "log tail --key none --from 3",
            "log tail --key, if a lease ends": "log tail --key none",
            "log tail --by": "log tail --by none",
            "log tail --since": f"log tail --since {end}",
            "snapshot save --revision": f"{save} --revision {ENTRIES}",
            "snapshot save --at": f"{save} --at {end}",
            "kv restore": "kv restore key/ --dry-run",
        }
        rounds = [[command_seconds(cluster, line) for line in lines.values()] for _ in range(ROUNDS)]
    least = list(map(min, *rounds, strict=True))
    for name, seconds in zip(lines, least, strict=True):
        print(f"{name}: {seconds:.2f} s, {seconds / least[0]:.2f} of the offline replay", flush=True)


def measure_full_budget(entries: int, per_fsync: int) -> None:
    with node_with_log(entries, per_fsync, {}) as full, node_with_log(entries, per_fsync, {"retain": 0}) as plain:
        # One lucky start would decide a ratio of the least times, so neighboring starts are compared.
        pairs = [(start(full), start(plain)) for _ in range(START_ROUNDS)]
        seconds = median(with_past for with_past, _ in pairs)
        ratios = [with_past / without for with_past, without in pairs]
        status = full.statuses()["n1"]
        kept = entries - status.first_log_index + 1
        size = sum(path.stat().st_size for path in (full.data_dir("n1") / "wal").iterdir()) >> 20
        print(f"{per_fsync} per fsync, {kept:,} entries in {size} MiB")
        print(f"  start: {seconds:.2f} s, {median(ratios):.2f} times as long as without a past")
        print(f"  single pairs of starts: {min(ratios):.2f} to {max(ratios):.2f}")

        oldest = status.first_log_index
        search = f"log range {oldest} {oldest + 200_000} --key none"
        first, again = (command_seconds(full, search) / 200_000 * 1e6 for _ in range(2))
        print(f"  a search of the oldest entries: {first:.1f} us for each after the start, and then {again:.1f} us")
        full.raftctl("kv", "delete", "key/2")
        print(f"  kv restore: {command_seconds(full, 'kv restore key/2 --dry-run'):.2f} s")
        at = f"snapshot save {full.path}/s --at {rfc3339(time.time())}"
        print(f"  snapshot save --at: {command_seconds(full, at):.2f} s", flush=True)


def measure_start() -> None:
    # Both logs fill most of the default budget, and end halfway between two snapshots.
    measure_full_budget(3_350_000, 100)
    measure_full_budget(2_950_000, 1)


def measure_traffic(entries: int) -> None:
    """The log has 30 writes a second. The node starts again before each command, so it has indexed nothing."""
    end_ms = round(time.time() * 1000)
    with node_with_log(entries, 1, {}, lambda index: entry(index, end_ms - (entries - index) * 1000 // 30)) as cluster:
        directory = cluster.data_dir("n1")
        size = sum(path.stat().st_size for path in (directory / "wal").iterdir()) >> 20
        print(f"{entries:,} entries in {size} MiB")
        for name, line in {
            "log tail --data-dir": f"log tail --data-dir {directory}",
            "doctor --data-dir": f"doctor --data-dir {directory}",
            "cluster verify": "cluster verify --timeout 30s",
        }.items():
            start(cluster)
            print(f"  {name}: {command_seconds(cluster, line):.1f} s", flush=True)


def measure_day() -> None:
    measure_traffic(DAY_ENTRIES // 10)
    measure_traffic(DAY_ENTRIES)


def measure_times() -> None:
    """Search a time in a million entries, at 30 writes a second. The node has applied them all before the first row."""
    entries, end_ms = 1_000_000, round(time.time() * 1000)
    with node_with_log(entries, 1, {}, lambda index: entry(index, end_ms - (entries - index) * 1000 // 30)) as cluster:
        moment = rfc3339(end_ms / 1000 - 600)
        since, at = f"log range --since {moment} --key none --timeout 2m", f"kv export key/1 --at {moment} --timeout 2m"

        def measure(name: str, line: str) -> None:
            print(f"{name}: {command_seconds(cluster, line):.1f} s", flush=True)

        measure("log range --since 10m", since)
        measure("kv export --at 10m", at)
        start(cluster)
        measure("log range --since 10m, first after a restart", since)
        measure("log range --since 10m, again", since)
        measure("log range --since 10m --data-dir", f"{since} --data-dir {cluster.data_dir('n1')}")


def measure_new_member() -> None:
    """Add a voter to a store of 4 MiB, after 750 MiB of writes."""
    value = os.urandom(8192)
    with tempfile.TemporaryDirectory() as folder, running_cluster(Path(folder), 1) as cluster:
        with Client(cluster.endpoints, timeout=120) as client, ThreadPoolExecutor(32) as pool:
            writes = ([Put(f"key/{(2 * number + i) % 500}", value) for i in range(2)] for number in range(48_000))
            list(pool.map(lambda puts: client.txn(then=puts), writes))
        began = time.monotonic()
        cluster.add_voter("n2")
        cluster.wait_caught_up()
        seconds = time.monotonic() - began
        written = int(Path(f"/proc/{cluster.pid('n2')}/io").read_text().partition("wchar:")[2].split()[0])
        print(
            f"a new voter: {seconds:.1f} s, {written >> 20} MiB written, {cluster.peak_bytes('n2') >> 20} MiB of memory"
        )


def measure_put() -> None:
    least = min(float(subprocess.check_output([sys.executable, "-B", "-c", PUTS])) for _ in range(ROUNDS))
    print(f"put: {least * 1e6:.2f} us")


PARTS = {
    "reading": measure_reading,
    "start": measure_start,
    "day": measure_day,
    "times": measure_times,
    "member": measure_new_member,
    "put": measure_put,
}


def main(arguments: list[str]) -> None:
    if arguments[:1] == ["--part"]:
        if arguments[1] == "member" or hasattr(NodeSettings(), "snapshot_retain"):
            print(f"== {__version__}", flush=True)
            PARTS[arguments[1]]()
        return
    for part in [word for word in arguments if word in PARTS] or PARTS:
        for root in (ROOT, *(Path(clone).absolute() for clone in arguments if clone not in PARTS)):
            command = [root / ".venv/bin/python", "-P", __file__, "--part", part]
            subprocess.run(command, cwd=root, env=os.environ | {"PYTHONPATH": str(root)}, check=True)


if __name__ == "__main__":
    main(sys.argv[1:])
