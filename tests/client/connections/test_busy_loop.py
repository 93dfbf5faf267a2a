"""A busy event loop wakes late. What has arrived by then counts, and the client avoids needless handshakes."""

import asyncio
import contextlib
import time
from types import SimpleNamespace

import pytest
import uvloop

from raftnode.client import AsyncClient, ConnectionFailed
from raftnode.client.connections.async_connection import AsyncConnection, connect
from raftnode.client.connections.async_dialer import dial
from raftnode.client.connections.dialer import Dialer
from raftnode.client.connections.guard import ClusterGuard
from raftnode.client.connections.sockets import host_and_port
from raftnode.client.deadline import Deadline
from raftnode.client.dispatch.async_network import AsyncioNetwork
from raftnode.client.dispatch.lanes import MAIN
from raftnode.wire import client as wire
from tests.client.helpers import put


@pytest.fixture(params=[asyncio.run, uvloop.run], ids=["asyncio", "uvloop"])
def run(request):
    return request.param


def stall_soon(seconds=0.3):
    asyncio.get_running_loop().call_soon(time.sleep, seconds)


def test_a_socket_that_has_connected_during_a_stall_is_kept(nodes, run):
    async def story():
        with contextlib.closing(Dialer(*host_and_port(nodes.nodes[1].address))) as dialer:
            stall_soon()
            with await dial(dialer, 0.1) as connected:
                assert connected.getpeername() == host_and_port(nodes.nodes[1].address)

    run(story())


def test_a_dial_that_starts_after_its_callers_deadline_gets_its_whole_time(monkeypatch):
    starts = []

    async def refuse(address, _guard, deadline, _patience_s):
        starts.append(deadline.elapsed)
        raise ConnectionFailed(address, "connection refused", refused=True)

    async def story():
        asyncio.get_running_loop().call_soon(setattr, clock, "monotonic", lambda: 9.0)
        with pytest.raises(ConnectionFailed):
            await AsyncioNetwork(ClusterGuard()).scope().connect(("n1:1", MAIN), Deadline(1))

    clock = SimpleNamespace(monotonic=lambda: 0.0)
    monkeypatch.setattr("raftnode.client.deadline.time", clock)
    monkeypatch.setattr("raftnode.client.dispatch.lanes.connect", refuse)
    asyncio.run(story())
    assert starts == [0]


def test_a_welcome_that_has_arrived_during_a_stall_is_kept(nodes, run, monkeypatch):
    made = AsyncConnection.connection_made
    monkeypatch.setattr(AsyncConnection, "connection_made", lambda *arguments: (made(*arguments), stall_soon()))

    async def story():
        with contextlib.closing(await connect(nodes.nodes[1].address, ClusterGuard(), Deadline(0.1), 0.2)) as found:
            assert found.node_id == 1

    run(story())


@pytest.mark.long
def test_an_answer_that_has_arrived_during_a_stall_is_kept(nodes, run):
    async def story():
        with contextlib.closing(await connect(nodes.nodes[1].address, ClusterGuard(), Deadline(5))) as connection:
            nodes.interfere = lambda *_: time.sleep(0.1)
            asyncio.get_running_loop().call_later(0.05, time.sleep, 0.4)
            assert (await connection.call(wire.GetStatus(0), Deadline(0.3))).status.node_id == 1

    run(story())


@pytest.mark.long
@pytest.mark.parametrize("turn_s", [0.15, 0.3])
def test_a_client_finds_the_leader_although_a_handshake_takes_longer_than_a_round(nodes, turn_s):
    async def hog():
        while True:
            stall_soon(turn_s)
            await asyncio.sleep(0)

    async def story():
        busy = asyncio.create_task(hog())
        async with AsyncClient(nodes.endpoints, timeout=20) as client:
            assert await client.get("k") is None
        busy.cancel()

    asyncio.run(story())
    assert all(node.connections <= 1 for node in nodes.nodes.values())


@pytest.mark.long
def test_a_watch_that_loses_its_node_takes_a_spare_connection(nodes):
    async def story():
        async with AsyncClient(nodes.endpoints) as client:
            watch = client.watch(after=0)
            assert await watch.next(timeout=1.5) is None
            connections = client.counters["connections"]
            nodes.stop(1)
            nodes.leader = 2
            put(nodes, b"k", b"v")
            assert (await watch.next(timeout=5)).key == b"k"
            assert client.counters["connections"] == connections

    asyncio.run(story())
