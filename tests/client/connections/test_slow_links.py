"""Both clients finish transfers that take longer than a node may be silent, and renewals do not wait behind them."""

import asyncio
from collections.abc import Iterator
from contextlib import closing
from typing import Any

import pytest

from raftnode.client import AsyncClient, Client, ClientClosed
from raftnode.client.connections.async_connection import WOKEN_MAX
from raftnode.wire import client as wire
from raftnode.wire import kv
from tests.support.fake_node import SILENCE, FakeCluster, FakeNode, Reply, make_status
from tests.support.proxy import ProxyNetwork

LARGE = bytes(1024 * 1024)
"""The proxy needs a quarter of a second for this."""


@pytest.fixture
def address(monkeypatch: pytest.MonkeyPatch) -> Iterator[str]:
    """The address of a slow link to a node that has LARGE at every key."""
    monkeypatch.setattr("raftnode.client.dispatch.dispatcher.ATTEMPT_S", 0.15)

    def answer(request: Any) -> Reply:
        if isinstance(request, wire.GetStatus):
            return wire.StatusResult(0, make_status(1, [], role="leader", leader_address=address))
        if isinstance(request, wire.KeepAlive):
            return wire.KeptAlive(0, [6000])
        return wire.ReadResult(0, 1, kv.encode(kv.GetResult(kv.KeyValue(b"k", LARGE, 1, 1, 1), 1)))

    with FakeNode(answer) as node, closing(ProxyNetwork({1: int(node.address.rpartition(":")[2])})) as network:
        network.faults.delay[1, 0] = 0.015
        address = f"127.0.0.1:{network.proxies[1].port}"
        yield address


def test_a_large_answer_arrives(address: str) -> None:
    with Client(address) as client:
        item = client.get("k")
    assert item is not None
    assert item.value == LARGE


def test_a_renewal_overtakes_large_answers_that_wait_behind_each_other(address: str) -> None:
    async def story() -> None:
        async with AsyncClient(address) as client:
            await client.members()
            gets = [asyncio.create_task(client.get("k")) for _ in range(2)]
            await asyncio.sleep(0)
            await client.call(wire.KeepAlive(0, [(b"k", 1)]))
            assert not gets[1].done()
            assert [item and item.value for item in await asyncio.gather(*gets)] == [LARGE, LARGE]

    asyncio.run(story())


def test_waiting_requests_fill_connections_of_their_own(nodes: FakeCluster, monkeypatch: pytest.MonkeyPatch) -> None:
    """A cancelled request still waits at the node, so it keeps its place."""
    monkeypatch.setattr("raftnode.client.dispatch.lanes.POLLS_MAX", 4)
    nodes.interfere = lambda _node, request: SILENCE if isinstance(request, wire.GetEvents) else None

    def connections() -> int:
        return sum(node.connections for node in nodes.nodes.values())

    async def story() -> None:
        async with AsyncClient(nodes.endpoints) as client, asyncio.timeout(10):
            await client.status()
            await client.get("k", consistency="local")
            before = connections()
            for batch in (1, 2):
                waits = [asyncio.create_task(client.call(wire.GetEvents(0, wait_ms=5000))) for _ in range(8)]
                while nodes.count(wire.GetEvents) < 8 * batch:
                    await asyncio.sleep(0.001)
                for wait in waits:
                    wait.cancel()
                await asyncio.wait(waits)
                assert connections() == before + 2 * batch

    asyncio.run(story())


def test_watches_that_begin_together_share_the_search_for_a_node(nodes: FakeCluster) -> None:
    async def story() -> None:
        async with AsyncClient(nodes.endpoints) as client:
            await client.put("k", "v")
            watches = [client.watch(after=0) for _ in range(100)]
            assert all(await asyncio.gather(*(watch.next() for watch in watches)))

    asyncio.run(story())
    assert nodes.count(wire.GetStatus) < 50


def test_the_end_of_a_connection_wakes_its_callers_over_several_turns(nodes: FakeCluster) -> None:
    nodes.interfere = lambda _node, request: SILENCE if isinstance(request, wire.ListSnapshots) else None

    async def story() -> None:
        async with AsyncClient(nodes.endpoints) as client, asyncio.timeout(10):
            await client.get("k", consistency="local")
            calls = [asyncio.create_task(client.call(wire.ListSnapshots(0))) for _ in range(3 * WOKEN_MAX)]
            while nodes.count(wire.ListSnapshots) < len(calls):
                await asyncio.sleep(0.001)
        counts = [0]
        while counts[-1] < len(calls):
            await asyncio.sleep(0)
            counts.append(sum(call.done() for call in calls))
        assert any(0 < count < len(calls) for count in counts)
        assert all(isinstance(call.exception(), ClientClosed) for call in calls)

    asyncio.run(story())
