"""Helpers for the tests of the client: writes by another client, and waits."""

import asyncio
from collections.abc import Callable, Coroutine
from typing import Any

from raftnode.client import (
    AsyncClient,
)
from raftnode.client.deadline import Deadline
from raftnode.wire import kv
from tests.support.fake_node import FakeCluster

KEY = b"cron/report"


def change(nodes: FakeCluster, command: kv.KvCommand) -> None:
    """Change something as another client would."""
    nodes.machine.apply(nodes.append(b"", "another client"), kv.encode(command))


def has(nodes: FakeCluster, key: bytes) -> bytes | None:
    record = nodes.machine.record(key)
    return None if record is None else record.value


def until(condition: Callable[[], object]) -> None:
    """Wait until this is true."""
    deadline = Deadline(30)
    while not condition():
        assert deadline.pause(0.005)


def asynchronously(nodes: FakeCluster, body: Callable[[AsyncClient], Coroutine[Any, Any, None]]) -> None:
    async def main() -> None:
        async with AsyncClient(nodes.endpoints) as client:
            await asyncio.wait_for(body(client), 30)

    asyncio.run(main())


def put(nodes: FakeCluster, key: bytes, value: bytes | None) -> None:
    """Change a key as another client would."""
    command = kv.Delete(key) if value is None else kv.Put(key, value)
    nodes.machine.apply(nodes.append(b"", "change"), kv.encode(command))
