"""What many connections cost, with and without TLS."""

import asyncio
import contextlib
import resource
import statistics
import tempfile
import time
from pathlib import Path
from typing import Final

from raftnode.client.connections.guard import ClusterGuard
from raftnode.client.connections.protocol import ClientProtocol
from raftnode.client.errors import ConnectionFailed
from raftnode.daemon.network.connections import HELLO_TIMEOUT
from raftnode.wire.client import OpenSession, SessionOpened
from tests.benchmarks import costs
from tests.support.processes import ProcessCluster
from tests.support.target import running_target

BURST: Final = 1000


def tls_gets_against_plain() -> float:
    """The rate of linearizable gets over 100 connections with TLS against that without: the median of short turns."""
    load = costs.SATURATED._replace(op="get", depth=1, seconds=1.0)
    with tempfile.TemporaryDirectory() as folder, running_target(Path(folder)) as secured, costs.cluster_of() as plain:
        turns = [costs.rate(secured.cluster, load) / costs.rate(plain, load) for _ in range(costs.TURNS + 1)]
    return statistics.median(turns[1:])


def plain_burst() -> float:
    """Seconds until BURST clients that connect at once are served."""
    with costs.cluster_of() as cluster:
        return serve_burst(cluster, BURST)


def tls_burst() -> float:
    """The same with TLS."""
    with tempfile.TemporaryDirectory() as folder, running_target(Path(folder)) as target:
        return serve_burst(target.cluster, BURST)


def serve_burst(cluster: ProcessCluster, clients: int) -> float:
    """Return the seconds until all clients have opened a session. Fails if one is refused, or if the leader changes."""
    leader = cluster.wait_leader()
    term = cluster.statuses()[leader].term
    address, guard = cluster.addresses[leader], ClusterGuard(trust=cluster.trust)

    async def burst() -> None:
        all_connected = asyncio.Barrier(clients)
        async with asyncio.TaskGroup() as group:
            for _ in range(clients):
                group.create_task(_be_served(address, guard, all_connected))

    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))
    try:
        begun = time.monotonic()
        asyncio.run(burst())
        seconds = time.monotonic() - begun
    finally:
        resource.setrlimit(resource.RLIMIT_NOFILE, (soft, hard))
    assert {status.term for status in cluster.statuses().values()} == {term}, "the burst caused an election"
    return seconds


async def _be_served(address: str, guard: ClusterGuard, all_connected: asyncio.Barrier | None) -> None:
    """Connect, wait for the other clients, and open a session."""
    host, _, port = address.rpartition(":")
    protocol = ClientProtocol(guard, address)
    protocol.send(OpenSession(0))
    begun = time.monotonic()
    reader, writer = await asyncio.open_connection(host, int(port))
    try:
        with contextlib.closing(writer):
            if all_connected is not None:
                await all_connected.wait()
            writer.write(protocol.data_to_send())
            while not (answers := protocol.receive_data(await reader.read(65536))):
                writer.write(protocol.data_to_send())
    except ConnectionFailed, ConnectionError:
        # On a busy machine, the time for the Hello may run out. The node must not close a connection before that.
        if time.monotonic() - begun < HELLO_TIMEOUT:
            raise
        await _be_served(address, guard, None)
    else:
        assert isinstance(answers[0], SessionOpened), answers
