"""Nodes on a machine that has little time for them, with many clients: the leader stays in office."""

import asyncio
import contextlib
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from raftnode.client import AsyncClient
from raftnode.client.errors import ClientError
from tests.faults.clusters import running_cluster, running_target
from tests.support.processes import ProcessCluster
from tests.support.scale import BUSY_SECONDS, SECONDS_MAX

pytestmark = [pytest.mark.alone, pytest.mark.timeout(SECONDS_MAX)]

CLIENTS, AT_ONCE = 100, 50
"""How many clients there are, and how many writes each has under way: it takes a leader seconds to answer them all."""

RUNS_SECONDS, RESTS_SECONDS = 0.01, 0.3
"""How long each node runs, and then stands still."""

MISSED = 'reason="no leader: node'
"""What a follower says that asks for votes because it has heard nothing from its leader."""

HOLD_UP = """
import os, pathlib, random, select, signal, sys, time
node, runs, rests = int(sys.argv[1]), float(sys.argv[2]), float(sys.argv[3])
def used():
    return int(pathlib.Path(f"/proc/{node}/schedstat").read_text().split()[0]) / 1e9
def wants_to_run():
    return pathlib.Path(f"/proc/{node}/stat").read_text().rpartition(") ")[2][0] == "R"
def is_over(wait):
    return select.select([0], [], [], wait)[0]
try:
    began, before = time.monotonic(), used()
    while not is_over(runs):
        while (left := runs - (used() - before)) > 0 and wants_to_run() and not is_over(max(left, runs / 10)):
            pass
        rest = began + runs + random.uniform(0.8, 1.2) * rests - time.monotonic()
        if rest > 0:
            os.kill(node, signal.SIGSTOP)
            is_over(rest)
        began, before = time.monotonic(), used()
        os.kill(node, signal.SIGCONT)
finally:
    os.kill(node, signal.SIGCONT)
"""
"""Holds up a process until standard input ends. A thread of the test would have to wait for its clients.

The time in which the process waits for a processor counts as rest. Otherwise the machine's load would divide its share.
"""


@contextlib.contextmanager
def little_time(cluster: ProcessCluster) -> Iterator[None]:
    """Let each node run for a small part of the time, in short turns that have nothing to do with each other."""
    command = [sys.executable, "-c", HOLD_UP]
    times = [str(RUNS_SECONDS), str(RESTS_SECONDS)]
    nodes = [str(cluster.pid(name)) for name in cluster.names]
    holders = [subprocess.Popen([*command, node, *times], stdin=subprocess.PIPE) for node in nodes]
    try:
        yield
    finally:
        for holder in holders:
            holder.communicate()
    assert [holder.returncode for holder in holders] == [0] * len(holders)


async def write(cluster: ProcessCluster, credentials: Path | None) -> int:
    """Let many clients write while the nodes have little time; return how many writes were acknowledged then."""
    busy, over, written = asyncio.Event(), asyncio.Event(), 0

    async def work(number: int, connected: asyncio.Semaphore) -> None:
        async with AsyncClient(cluster.endpoints, credentials=credentials, timeout=60.0) as client:
            await client.put(f"k{number}", "first")
            connected.release()
            await busy.wait()
            await asyncio.gather(*(burst(client, f"k{number}.{place}") for place in range(AT_ONCE)))

    async def burst(client: AsyncClient, key: str) -> None:
        nonlocal written
        while not over.is_set():
            with contextlib.suppress(ClientError):
                await client.put(key, "v" * 100)
                written += 1

    connected = asyncio.Semaphore(0)
    async with asyncio.TaskGroup() as group:
        for number in range(CLIENTS):
            group.create_task(work(number, connected))
            # One after another: on a loaded machine, this process cannot finish all handshakes at once in time.
            await connected.acquire()
        with little_time(cluster):
            busy.set()
            await asyncio.sleep(BUSY_SECONDS)
            over.set()
    return written


def check_leader_stays(cluster: ProcessCluster, credentials: Path | None = None) -> None:
    """Check that there is no election, and that followers hear from their leader in time.

    One may miss it once: other tests take time from the nodes, too.
    """
    leader = cluster.wait_leader()
    cluster.wait_caught_up()
    term = cluster.statuses()[leader].term
    assert asyncio.run(write(cluster, credentials)) > CLIENTS
    cluster.wait_caught_up()
    assert {name: (found.leader_id, found.term) for name, found in cluster.statuses().items()} == dict.fromkeys(
        cluster.names, (int(leader[1:]), term)
    )
    missed = [line for name in cluster.names for line in cluster.log_text(name).splitlines() if MISSED in line]
    assert len(missed) <= 1, missed


def test_a_busy_machine_keeps_its_leader(tmp_path: Path) -> None:
    """Heartbeats leave in time, between the parts of everything else."""
    with running_cluster(tmp_path) as cluster:
        check_leader_stays(cluster)


def test_a_busy_machine_keeps_its_leader_with_tls(tmp_path: Path) -> None:
    """Each client costs the nodes several times as much."""
    with running_target(tmp_path) as target:
        check_leader_stays(target.cluster, target.admin)
