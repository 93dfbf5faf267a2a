"""`ttl()` of both clients."""

import asyncio
import math

import pytest

from raftnode.client import AsyncClient, Client
from raftnode.wire import client as wire
from raftnode.wire.kv import LATER_LEVEL, KeyValue
from tests.support.fake_node import FakeCluster


def test_a_missing_key_differs_from_a_key_without_a_ttl(nodes: FakeCluster, client: Client) -> None:
    nodes.machine.raise_level(LATER_LEVEL)
    client.put("plain", "")
    client.put("session", "", ttl=30)
    keys = ("missing", "plain", "session")

    async def ask() -> list[float | None]:
        async with AsyncClient(nodes.endpoints) as other:
            return [await other.ttl(key) for key in keys]

    assert [client.ttl(key) for key in keys] == asyncio.run(ask()) == [None, math.inf, 30.0]


@pytest.mark.parametrize("remaining_ms", [0, 1500])
def test_the_result_is_the_remaining_time(nodes: FakeCluster, client: Client, remaining_ms: int) -> None:
    answer = wire.KeyTtl(0, KeyValue(b"k", b"", 1, 1, 1), 1, 30_000, remaining_ms)
    nodes.interfere = lambda _node, request: answer if isinstance(request, wire.GetTtl) else None
    assert client.ttl("k") == remaining_ms / 1000
