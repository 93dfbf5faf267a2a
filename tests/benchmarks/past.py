"""What the past costs: `python -m tests.benchmarks.past [CLONE]`.

Most figures are the least CPU time of some rounds, of the command and the node together. CLONE is a checkout of another
version with its own `.venv`, with which the cost of a put is compared.
"""

import resource
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from raftnode.client import Client
from raftnode.config.values import rfc3339
from raftnode.core.types import HardState, LogEntry
from raftnode.machine.sessions.machine import encode_open_session, encode_write
from raftnode.storage.wal import Wal
from raftnode.wire import kv
from raftnode.wire.client import GetDetails
from raftnode.wire.details import decode_details
from raftnode.wire.leases import Revoke
from tests.support.paths import ROOT
from tests.support.processes import ProcessCluster

ENTRIES = 500_000
KEYS = 10_000
ROUNDS = 3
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


def entry(index: int) -> LogEntry:
    command = SPECIAL.get(index) or kv.Put(b"key/%d" % (index % KEYS), b"x" * 256)
    write = encode_write(1, index - 1, max(index - 2, 0), kv.encode(command), "", BEGIN_MS + index)
    return LogEntry(1, index, write if index > 1 else encode_open_session("", BEGIN_MS))


@contextmanager
def node_with_log(entries: int, per_fsync: int, snapshot: dict[str, int]) -> Iterator[ProcessCluster]:
    """Give a node that has applied such a log, with these settings for snapshots."""
    with tempfile.TemporaryDirectory() as folder:
        cluster = ProcessCluster(Path(folder), 1, {"snapshot": snapshot})
        wal = Wal.open(cluster.data_dir("n1") / "wal")
        wal.save_hard_state(HardState(1, 1))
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
    with Client(cluster.endpoints, timeout=120) as client:
        client.get("key/0")
        return decode_details(client.call(GetDetails(0)).details).cpu_ms / 1000


def start(cluster: ProcessCluster) -> float:
    """Start the node again, and return its CPU time up to the first read."""
    if cluster.running:
        cluster.stop("n1")
    cluster.start()
    cluster.wait_started()
    return node_seconds(cluster)


def command_seconds(cluster: ProcessCluster, line: str) -> float:
    def used() -> float:
        return sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2]) + node_seconds(cluster)

    before = used()
    cluster.raftctl(*line.split())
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
    least = list(map(min, *rounds))
    for name, seconds in zip(lines, least, strict=True):
        print(f"{name}: {seconds:.2f} s, {seconds / least[0]:.2f} of the offline replay", flush=True)


def add_member(cluster: ProcessCluster) -> float:
    began = time.monotonic()
    cluster.add_voter("n2")
    return time.monotonic() - began


def measure_start(entries: int, per_fsync: int) -> None:
    with node_with_log(entries, per_fsync, {}) as full, node_with_log(entries, per_fsync, {"retain": 0}) as plain:
        with_past, without = map(min, *([start(full), start(plain)] for _ in range(ROUNDS)))
        kept = entries - full.statuses()["n1"].first_log_index + 1
        added = [add_member(cluster) for cluster in (full, plain)]
    print(f"start with {kept:,} entries, {per_fsync} per fsync: {with_past:.2f} s; without a past: {without:.2f} s")
    print(f"a new voter, in real time: {added[0]:.1f} s; without a past: {added[1]:.1f} s", flush=True)


def measure_put(clone: Path) -> None:
    def seconds(root: Path) -> float:
        return float(subprocess.check_output([root / ".venv/bin/python", "-B", "-c", PUTS], cwd=root))

    here, there = map(min, *([seconds(ROOT), seconds(clone)] for _ in range(4 * ROUNDS)))
    print(f"put: {here * 1e6:.2f} us, {here / there:.3f} of the clone's")


if __name__ == "__main__":
    measure_reading()
    # Both logs fill the default budget, and end halfway between two snapshots.
    measure_start(1_050_000, 100)
    measure_start(350_000, 1)
    if sys.argv[1:]:
        measure_put(Path(sys.argv[1]).absolute())
