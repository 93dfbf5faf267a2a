"""No key stays behind if its holder is cancelled or interrupted, or if the client or the event loop is closed."""

import asyncio
import itertools
import signal
import threading
from collections.abc import Callable, Iterator
from contextlib import suppress
from typing import Any

import pytest

from raftnode.client import AsyncClient, Client, ClientClosed
from raftnode.wire import client as wire
from tests.client.helpers import KEY, has
from tests.support.fake_node import SILENCE, FakeCluster, Reply
from tests.support.programs import run_program

BLOCKS = pytest.mark.parametrize(
    "block", [lambda client: client.lock(KEY), lambda client: client.keep(KEY, "h1")], ids=["lock", "keep"]
)


@pytest.fixture
def nodes() -> Iterator[FakeCluster]:
    with FakeCluster(level=2) as found:
        yield found


def at_write(nodes: FakeCluster, number: int, action: Callable[[], object], *, applies: bool) -> None:
    """Call `action` instead of answering this write. Its repetition is answered."""
    writes = itertools.count(1)

    def interfere(node: int, request: Any) -> Reply | None:
        if not isinstance(request, wire.Write) or next(writes) != number:
            return None
        if applies:
            nodes._answer(node, request)
        action()
        return SILENCE

    nodes.interfere = interfere


async def cancel_repeatedly(task: asyncio.Task[None]) -> None:
    """Cancel in each turn of the loop, as a cancel scope of anyio does."""
    while task.cancel():
        await asyncio.sleep(0)


@BLOCKS
@pytest.mark.parametrize("ending", ["close", "cancelled close", "loop"])
@pytest.mark.parametrize("moment", ["acquiring", "holding", "releasing"])
def test_repeated_cancellation_leaves_no_key(
    nodes: FakeCluster, block: Callable[[Any], Any], moment: str, ending: str
) -> None:
    """The program ends right afterwards. The answer to the acquisition is lost, so the client has to ask again."""

    async def main() -> None:
        client, reached, loop = AsyncClient(nodes.endpoints), asyncio.Event(), asyncio.get_running_loop()
        if moment == "acquiring":
            at_write(nodes, 1, lambda: loop.call_soon_threadsafe(reached.set), applies=True)

        async def hold() -> None:
            async with block(client):
                reached.set()
                if moment == "holding":
                    await asyncio.sleep(30)

        task = asyncio.create_task(hold())
        await reached.wait()
        await cancel_repeatedly(task)
        if ending == "close":
            await client.close()
            assert has(nodes, KEY) is None
        elif ending == "cancelled close":
            closing = asyncio.create_task(client.close())
            await asyncio.sleep(0)
            await cancel_repeatedly(closing)

    asyncio.run(main())
    assert len(nodes.log) == 2
    assert has(nodes, KEY) is None


@BLOCKS
def test_closing_the_client_ends_an_acquisition_and_leaves_no_key(
    nodes: FakeCluster, block: Callable[[Any], Any]
) -> None:
    async def main() -> None:
        reached, loop = asyncio.Event(), asyncio.get_running_loop()
        at_write(nodes, 1, lambda: loop.call_soon_threadsafe(reached.set), applies=True)
        async with AsyncClient(nodes.endpoints) as client:
            task = asyncio.create_task(block(client).__aenter__())
            await reached.wait()
        assert has(nodes, KEY) is None
        with pytest.raises(ClientClosed):
            await task

    asyncio.run(main())


@BLOCKS
def test_a_task_that_outlives_its_client_releases_its_key(nodes: FakeCluster, block: Callable[[Any], Any]) -> None:
    """`asyncio.run()` cancels it. Closing the client must not release the key, because the task still runs."""

    async def main() -> asyncio.Task[None]:
        entered = asyncio.Event()

        async def hold() -> None:
            async with block(client):
                entered.set()
                await asyncio.sleep(30)

        async with AsyncClient(nodes.endpoints) as client:
            task = asyncio.create_task(hold())
            await entered.wait()
        assert has(nodes, KEY) is not None
        return task

    assert asyncio.run(main()).cancelled()
    assert has(nodes, KEY) is None


def test_a_client_stays_open_if_it_is_opened_before_a_cancelled_close_ends(nodes: FakeCluster) -> None:
    async def main() -> None:
        client = AsyncClient(nodes.endpoints)
        acquiring = asyncio.create_task(client.lock(KEY).acquire())
        closing = asyncio.create_task(client.close())
        await asyncio.sleep(0)
        await cancel_repeatedly(closing)
        async with client:
            with suppress(ClientClosed):
                await acquiring
            await client.put("a", "1")
            await client.put("a", "2")

    asyncio.run(main())


@BLOCKS
def test_a_block_that_outlives_its_client_releases_its_key(
    nodes: FakeCluster, client: Client, block: Callable[[Any], Any]
) -> None:
    with block(client):
        client.close()
        assert has(nodes, KEY) is not None
    assert has(nodes, KEY) is None


@BLOCKS
def test_an_interrupted_release_is_sent_again(nodes: FakeCluster, client: Client, block: Callable[[Any], Any]) -> None:
    at_write(nodes, 2, lambda: signal.pthread_kill(threading.main_thread().ident or 0, signal.SIGUSR1), applies=False)
    before = signal.signal(signal.SIGUSR1, signal.default_int_handler)
    try:
        with pytest.raises(KeyboardInterrupt), block(client):
            pass
    finally:
        signal.signal(signal.SIGUSR1, before)
    assert has(nodes, KEY) is None


def test_a_failed_release_is_logged(nodes: FakeCluster, client: Client, caplog: pytest.LogCaptureFixture) -> None:
    with client.lock(KEY):
        nodes.interfere = lambda _node, _request: wire.Failed(0, wire.ErrorCode.NO_SPACE, "the disk is full")
    assert 'the key "cron/report" could not be released' in caplog.text


def test_a_warning_reaches_stderr_if_the_program_has_not_configured_logging(nodes: FakeCluster) -> None:
    program = """
        import sys
        from raftnode.client.stats import log_warning
        sys.stderr = sys.stdout
        log_warning("the certificate has expired")
    """
    assert run_program(nodes, program) == ["the certificate has expired"]
