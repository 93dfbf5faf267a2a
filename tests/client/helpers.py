"""Helpers for the tests of the client: writes by another client, waits, and a removed node."""

import asyncio
from collections.abc import Callable, Coroutine
from typing import Any

from msgspec.structs import replace

from raftnode.client import (
    AsyncClient,
)
from raftnode.wire import client as wire
from raftnode.wire import kv
from tests.support.fake_node import FakeCluster, Reply

KEY = b"cron/report"


def change(nodes: FakeCluster, command: kv.KvCommand) -> None:
    """Change something as another client would."""
    nodes.machine.apply(nodes.append(b"", "another client"), kv.encode(command))


def has(nodes: FakeCluster, key: bytes) -> bytes | None:
    record = nodes.machine.record(key)
    return None if record is None else record.value


def asynchronously(nodes: FakeCluster, body: Callable[[AsyncClient], Coroutine[Any, Any, None]]) -> None:
    async def main() -> None:
        async with AsyncClient(nodes.endpoints) as client:
            await asyncio.wait_for(body(client), 30)

    asyncio.run(main())


def put(nodes: FakeCluster, key: bytes, value: bytes | None) -> None:
    """Change a key as another client would."""
    command = kv.Delete(key) if value is None else kv.Put(key, value)
    nodes.machine.apply(nodes.append(b"", "change"), kv.encode(command))


def remove_first(nodes: FakeCluster) -> None:
    """Remove n1, which never learns of it: it still lists itself."""
    frozen = replace(nodes.status(1), role="follower", leader_id=None, leader_address="")

    def interfere(node: int, request: Any) -> Reply | None:
        return wire.StatusResult(0, frozen) if node == 1 and isinstance(request, wire.GetStatus) else None

    nodes.members, nodes.leader, nodes.interfere = nodes.members[1:], 2, interfere


def reads_at_first(nodes: FakeCluster) -> int:
    return sum(isinstance(request, wire.Read) for request in nodes.nodes[1].requests)
