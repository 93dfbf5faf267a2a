"""Signal handlers interrupt a call anywhere: with an exception, or with a call of their own."""

import asyncio
import itertools
import sys
import threading
from collections.abc import Callable
from contextlib import ExitStack, suppress
from types import FrameType
from typing import Any

import pytest

from raftnode.client import Client
from raftnode.client.connections.guard import ClusterGuard
from raftnode.client.deadline import Deadline
from raftnode.client.dispatch.blocking import ThreadEvent, run
from raftnode.client.dispatch.lanes import LoopEvent
from raftnode.client.sync import Semaphore
from tests.support.fake_node import FakeCluster
from tests.support.programs import run_program
from tests.support.scale import FAULTS_EVERY


class TimeIsUp(Exception):
    """What a handler raises for a time limit, as Celery's does."""


class Interrupted:
    """Calls `handler` before the line `number` of the client library that a block runs."""

    def __init__(self, number: int, handler: Callable[[], object]) -> None:
        self._left = number
        self._handler = handler

    @property
    def came(self) -> bool:
        """Whether the handler was called."""
        return self._left <= 0

    def __enter__(self) -> None:
        self._former_trace = sys.gettrace()  # that of coverage or a debugger
        sys.settrace(self._trace)

    def __exit__(self, *_: object) -> None:
        sys.settrace(self._former_trace)

    def _trace(self, frame: FrameType, event: str, _: object) -> Any:
        if "/raftnode/client/" not in frame.f_code.co_filename:
            return None
        if event == "line":
            self._left -= 1
            if self._left == 0:
                sys.settrace(None)
                self._handler()
        return self._trace


# A socket or a coroutine may be lost at the moment when it is made.
@pytest.mark.long
@pytest.mark.filterwarnings("ignore::ResourceWarning", "ignore::pytest.PytestUnraisableExceptionWarning")
def test_an_exception_at_any_line_leaves_the_client_usable() -> None:
    """The first write looks for the leader, opens a session and takes a permit: none of that may stay taken."""

    def stop() -> None:
        raise TimeIsUp

    with FakeCluster() as nodes:
        for number in range(1, 100_000, FAULTS_EVERY):
            interrupted = Interrupted(number, stop)
            with Client(nodes.endpoints, timeout=5.0) as client:
                try:
                    with interrupted:
                        client.put("k", "v")
                except TimeIsUp:
                    pass
                assert (number, client._network.scope().semaphore._holders) == (number, set())
                assert client.put("k", "v", timeout=2.0).revision > 0, number
            if not interrupted.came:
                break
        assert number > 200


@pytest.mark.filterwarnings("ignore::ResourceWarning", "ignore::pytest.PytestUnraisableExceptionWarning")
def test_an_exception_at_any_line_loses_no_key_of_a_listing() -> None:
    """The program may catch it, such as that of a soft time limit, and go on with the iteration."""

    def stop() -> None:
        raise TimeIsUp

    with FakeCluster() as nodes, Client(nodes.endpoints, timeout=5.0) as client:
        for key in ("a", "b", "c"):
            client.put(key, "v")
        for number in range(1, 100_000, FAULTS_EVERY):
            interrupted, listing = Interrupted(number, stop), client.list()
            try:
                with interrupted:
                    assert listing.revision == 3
            except TimeIsUp:
                pass
            assert (number, [item.key for item in listing]) == (number, [b"a", b"b", b"c"])
            if not interrupted.came:
                break
        assert number > 50


def test_an_exception_at_any_line_of_a_decision_for_a_cluster_blocks_no_other_thread() -> None:
    def stop() -> None:
        raise TimeIsUp

    for number in itertools.count(1):
        guard = ClusterGuard()
        with suppress(TimeIsUp), (interrupted := Interrupted(number, stop)):
            guard.decide("one")
        expected = "one" if guard.is_decided else "other"
        other = threading.Thread(target=guard.decide, args=("other",), daemon=True)
        other.start()
        other.join(10.0)
        assert (number, other.is_alive(), guard.cluster_id) == (number, False, expected)
        if not interrupted.came:
            break
    assert number > 2


def test_an_exception_at_any_line_of_a_release_leaves_the_permit_to_a_waiter() -> None:
    """The program keeps the exception, and with it the frames of the call."""
    kept: list[TimeIsUp] = []

    def stop() -> None:
        raise TimeIsUp

    async def succeed() -> bool:
        return True

    async def story(interrupted: Interrupted) -> None:
        semaphore = Semaphore(1, LoopEvent)
        waiter = asyncio.create_task(semaphore.run(succeed, Deadline(60.0)))
        with ExitStack() as stack:

            async def hold() -> None:
                await asyncio.sleep(0)
                stack.enter_context(interrupted)
                # The frame of `run()` began before the tracing.
                sys._getframe(1).f_trace = sys.gettrace()

            try:
                await semaphore.run(hold, Deadline(0.0))
            except TimeIsUp as error:
                kept.append(error)
        assert await asyncio.wait_for(waiter, 10.0)

    for number in itertools.count(1):
        asyncio.run(story(interrupted := Interrupted(number, stop)))
        if not interrupted.came:
            break
    assert len(kept) > 10


def test_a_call_of_a_signal_handler_never_queues_while_its_thread_has_the_semaphores_lock() -> None:
    """No other thread could release a permit for it."""
    semaphore = Semaphore(0, ThreadEvent)
    blocked: list[int] = []

    async def succeed() -> bool:
        return True

    def handle() -> None:
        if semaphore._lock._is_owned() and not run(semaphore.run(succeed, Deadline(0.0))):
            blocked.append(number)

    class Failing(Deadline):
        def remaining(self) -> float:
            raise TimeIsUp

    for number in itertools.count(1):
        with suppress(TimeIsUp), (interrupted := Interrupted(number, handle)):
            run(semaphore.run(succeed, Failing(0.0)))
        if not interrupted.came:
            break
    assert (number > 10, blocked) == (True, [])


@pytest.mark.long
def test_a_call_of_a_signal_handler_does_not_wait_for_the_call_that_it_interrupts() -> None:
    """Both look for the leader and open a session, and both write."""
    with FakeCluster() as nodes:
        for done, number in enumerate(range(1, 100_000, FAULTS_EVERY), 1):
            sums: list[int] = []
            with Client(nodes.endpoints, timeout=5.0) as client:

                def handle(client: Client = client, sums: list[int] = sums) -> None:
                    sums.append(client.incr("n", timeout=2.0))

                interrupted = Interrupted(number, handle)
                with interrupted:
                    sums.append(client.incr("n", timeout=3.0))
            if not interrupted.came:
                break
            assert max(sums) == 2 * done
        assert number > 200


@pytest.mark.long
def test_greenlets_share_a_client() -> None:
    """gevent replaces threads, locks and sockets before it loads the program: `gunicorn -k gevent` does so."""
    with FakeCluster(level=2) as nodes:
        printed = run_program(
            nodes,
            """
            from gevent import monkey; monkey.patch_all()
            import os
            import gevent, gevent.queue
            from raftnode.client import Client

            with Client(os.environ["ENDPOINTS"].replace("127.0.0.1", "localhost")) as client:
                calls = [gevent.spawn(client.incr, "n") for _ in range(50)]
                gevent.joinall(calls)
                print(sorted(call.value for call in calls) == list(range(1, 51)))
                # These start background threads, which are greenlets here.
                changes = gevent.queue.Queue()
                with client.lock("job"), client.mirror("n", on_change=changes.put):
                    client.incr("n")
                    print(changes.get(timeout=30).value)
            """,
        )
    assert printed == ["True", "b'51'"]
