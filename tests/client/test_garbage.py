"""Failures leave no reference cycles. With many clients in a process, collecting them slows down an outage's end."""

import asyncio
import contextlib
import gc
from collections import Counter
from collections.abc import Iterator
from typing import Any

import pytest

from raftnode.client import AsyncClient, Client, ClientError
from tests.support.fake_node import HANG_UP, SILENCE, FakeCluster


@contextlib.contextmanager
def no_cycles() -> Iterator[None]:
    gc.collect()
    gc.set_debug(gc.DEBUG_SAVEALL)
    try:
        yield
        gc.collect()
        kinds = Counter(type(each) for each in gc.garbage)
    finally:
        gc.set_debug(0)
        gc.garbage.clear()
    # Some versions of asyncio leave a small cycle in each transport.
    assert not {kind.__name__: count for kind, count in kinds.items() if kind.__module__.startswith("raftnode.client")}


@pytest.mark.long
@pytest.mark.parametrize("kind", [Client, AsyncClient])
@pytest.mark.parametrize("fault", ["no quorum", "all down", "rejected", HANG_UP, SILENCE])
def test_failed_calls_leave_no_cycles(nodes: FakeCluster, kind: Any, fault: str) -> None:
    async def call(method: Any, *arguments: Any, **options: Any) -> bool:
        try:
            if kind is AsyncClient:
                await method(*arguments, **options)
            else:
                method(*arguments, **options)
        except ClientError:
            return False
        return True

    async def story() -> None:
        client = kind(nodes.endpoints)
        assert await call(client.put, "key", "value")
        for node in {"no quorum": (1, 2), "all down": (1, 2, 3)}.get(fault, ()):
            nodes.stop(node)
        if fault in (HANG_UP, SILENCE):
            nodes.interfere = lambda *_: fault
        elif fault == "rejected":
            nodes.interfere = lambda *_: HANG_UP
            for each in nodes.nodes.values():
                each.wait_for_data("n9")
        with no_cycles():
            for _ in range(3):
                assert not await call(client.put, "key", "value", timeout=0.15)
        await call(client.close)

    asyncio.run(story())
