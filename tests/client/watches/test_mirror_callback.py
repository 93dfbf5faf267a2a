"""`mirror(on_change=...)`: what the callback gets, and where it runs."""

import asyncio
import gc
import threading
from queue import SimpleQueue
from typing import Any

import pytest

from raftnode.client import AsyncClient, Change, Client
from raftnode.wire import client as wire
from raftnode.wire import kv
from tests.client.helpers import put
from tests.support.fake_node import FakeCluster, Later, Reply


def test_the_callback_gets_each_later_change_once_in_the_thread_of_the_mirror(client: Client) -> None:
    """Also a change that `wait()` has applied. The mirror has the change by then."""
    seen: SimpleQueue[tuple[Change, bool, int]] = SimpleQueue()
    client.put("a/old", "0")

    def on_change(change: Change) -> None:
        seen.put((change, copy.revision >= change.revision, threading.get_ident()))

    with client.mirror("a/", on_change=on_change) as copy:
        client.put("b", "other")
        assert copy.wait(client.put("a/new", "1").revision)
        client.delete("a/old")
        changes, applied, threads = zip(*(seen.get() for _ in range(2)), strict=True)
    assert changes == (Change(3, b"a/new", b"1"), Change(4, b"a/old", None))
    assert all(applied)
    assert threading.get_ident() not in threads


def test_a_mirror_with_a_callback_runs_without_being_read_or_kept(client: Client) -> None:
    seen: SimpleQueue[Change] = SimpleQueue()
    client.mirror(on_change=seen.put)
    gc.collect(0)
    client.put("k", "1")
    assert seen.get() == Change(1, b"k", b"1")


def test_after_a_gap_the_callback_gets_the_differences(nodes: FakeCluster, client: Client) -> None:
    for key in (b"changed", b"deleted", b"same"):
        put(nodes, key, b"old")
    gap = wire.ReadResult(0, 7, kv.encode(kv.ChangesResult([], 7, lost_before=7)))

    def interfere(_node: int, request: Any) -> Reply | None:
        if isinstance(request, wire.Read | wire.Watch) and kv.decode_query(request.query) == kv.Changes(b"", 3):
            return Later(lambda: gap if is_written.is_set() else None)
        return None

    is_written, seen = threading.Event(), SimpleQueue[Change]()
    nodes.interfere = interfere
    with client.mirror(on_change=seen.put):
        for key, value in ((b"same", b"old"), (b"deleted", None), (b"changed", b"new"), (b"added", b"new")):
            put(nodes, key, value)
        is_written.set()
        found = [seen.get() for _ in range(3)]
        put(nodes, b"last", b"")
        assert seen.get().key == b"last"
    assert found == [Change(7, b"added", b"new"), Change(7, b"changed", b"new"), Change(7, b"deleted", None)]


def test_an_asyncio_callback_is_awaited_and_may_fail_or_close_the_mirror(
    nodes: FakeCluster, caplog: pytest.LogCaptureFixture
) -> None:
    async def story() -> None:
        closed = asyncio.Event()

        async def on_change(change: Change) -> None:
            if change.key == b"bad":
                raise ValueError("a bug of the program")
            await copy.aclose()
            closed.set()

        async with AsyncClient(nodes.endpoints) as client, client.mirror(on_change=on_change) as copy:
            await client.put("bad", "1")
            await client.put("end", "2")
            await asyncio.wait_for(closed.wait(), 5)
            assert list(copy) == [b"bad", b"end"]

    asyncio.run(story())
    assert "ValueError: a bug of the program" in caplog.text


@pytest.mark.parametrize("on_change", ["print", asyncio.sleep])
def test_a_callback_that_cannot_be_called_is_refused(client: Client, on_change: Any) -> None:
    with pytest.raises(TypeError, match="on_change"):
        client.mirror(on_change=on_change)
