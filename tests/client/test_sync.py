"""The semaphore and single flight, with threads and in an event loop: no wait outlasts its deadline."""

import asyncio
import threading
import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import pytest

from raftnode.client import Client
from raftnode.client.deadline import Deadline
from raftnode.client.dispatch.blocking import ThreadEvent, run
from raftnode.client.dispatch.lanes import LoopEvent
from raftnode.client.errors import NotDone
from raftnode.client.sync import Semaphore, SingleFlight
from tests.support.fake_node import FakeCluster
from tests.support.programs import in_threads


async def succeed() -> bool:
    return True


@asynccontextmanager
async def exhausted() -> AsyncIterator[Semaphore]:
    """Give a semaphore whose only permit is taken. After the block, it is released, but no waiter has run yet."""
    semaphore, acquired, done = Semaphore(1, LoopEvent), asyncio.Event(), asyncio.Event()

    async def hold() -> None:
        acquired.set()
        await done.wait()

    holder = asyncio.create_task(semaphore.run(hold, Deadline(0.0)))
    await acquired.wait()
    yield semaphore
    await asyncio.sleep(0)
    done.set()
    await asyncio.sleep(0)
    assert holder.done()


def test_no_more_threads_run_than_there_are_permits() -> None:
    semaphore = Semaphore(3, ThreadEvent)
    inside: list[int] = []

    async def count() -> int:
        inside.append(1)
        time.sleep(0)
        running = len(inside)
        inside.pop()
        return running

    def work() -> set[int | None]:
        return {run(semaphore.run(count, Deadline(30.0))) for _ in range(100)}

    assert set().union(*in_threads(*[work] * 12)) <= {1, 2, 3}


def test_a_caller_waits_until_its_deadline_and_gets_no_permit_later() -> None:
    async def story() -> None:
        async with exhausted() as semaphore:
            deadline = Deadline(0.02)
            assert await semaphore.run(succeed, deadline) is None
            assert deadline.passed
        assert await semaphore.run(succeed, Deadline(0.0))

    asyncio.run(asyncio.wait_for(story(), 10.0))


def test_a_call_without_a_permit_is_not_done(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("raftnode.client.dispatch.blocking.CALLS_MAX", 0)
    with FakeCluster() as nodes, Client(nodes.endpoints, timeout=0.001) as client:
        with pytest.raises(NotDone, match="other calls"):
            client.put("k", "v")
        assert {name: count for name, count in client.counters.items() if count} == {"calls": 1, "not_done": 1}


@pytest.mark.parametrize(("waited_s", "order"), [(0.0, [0, 1, 2]), (40.0, [2, 1, 0])])
def test_the_oldest_caller_comes_first_unless_it_has_little_time_left(waited_s: float, order: list[int]) -> None:
    """Otherwise each would get its permit just before its deadline, and none could use it."""
    came: list[int] = []

    async def call(semaphore: Semaphore, number: int, deadline: Deadline) -> None:
        async def note() -> None:
            came.append(number)

        await semaphore.run(note, deadline)

    async def story() -> None:
        deadlines = [Deadline(60.0) for _ in order]
        deadlines[0].at -= waited_s
        async with asyncio.TaskGroup() as group, exhausted() as semaphore:
            for number, deadline in enumerate(deadlines):
                group.create_task(call(semaphore, number, deadline))

    asyncio.run(asyncio.wait_for(story(), 10.0))
    assert came == order


def test_a_caller_that_wakes_after_its_deadline_passes_its_permit_on() -> None:
    """A request without time would have an unknown outcome."""

    async def story() -> None:
        deadline = Deadline(60.0)
        async with exhausted() as semaphore:
            waiting = [asyncio.create_task(semaphore.run(succeed, each)) for each in (deadline, Deadline(60.0))]
        deadline.at -= 60.0
        assert await asyncio.gather(*waiting) == [None, True]

    asyncio.run(asyncio.wait_for(story(), 10.0))


def test_a_permit_is_not_kept_for_a_caller_whose_deadline_has_passed() -> None:
    """Other calls could not use the permit until that caller runs again."""

    async def story() -> None:
        deadline = Deadline(60.0)
        async with exhausted() as semaphore:
            waiting = asyncio.create_task(semaphore.run(succeed, deadline))
            await asyncio.sleep(0)
            deadline.at -= 60.0
        assert await semaphore.run(succeed, Deadline(0.0))
        assert await waiting is None

    asyncio.run(asyncio.wait_for(story(), 10.0))


def test_a_cancelled_caller_passes_its_permit_on() -> None:
    """It was given the permit at the same moment."""

    async def story() -> None:
        async with exhausted() as semaphore:
            waiting = [asyncio.create_task(semaphore.run(succeed, Deadline(30.0))) for _ in range(2)]
        waiting[0].cancel()
        assert await waiting[1]

    asyncio.run(asyncio.wait_for(story(), 10.0))


def test_one_thread_works_for_all() -> None:
    """Each gets the result, or an error of its own."""
    flight: SingleFlight[int] = SingleFlight(ThreadEvent)
    everybody = threading.Barrier(8)
    done: list[int] = []

    async def work() -> int:
        # The others have come, or come soon: who comes after the end does the work once more.
        time.sleep(0.1)
        done.append(1)
        return 7

    def call() -> int | None:
        everybody.wait()
        return run(flight.do(work, Deadline(30.0)))

    assert in_threads(*[call] * 8) == [7] * 8
    assert len(done) < 8

    async def fail() -> int:
        time.sleep(0.1)
        raise NotDone("no")

    def call_in_vain() -> int | None:
        everybody.wait()
        return run(flight.do(fail, Deadline(30.0)))

    errors = in_threads(*[call_in_vain] * 8)
    assert [str(error) for error in errors] == ["no"] * 8
    assert len(set(map(id, errors))) == 8


def test_work_that_ran_out_of_time_is_taken_over() -> None:
    """The others keep to their own deadlines, and all who still wait get the same result."""

    async def story() -> None:
        flight: SingleFlight[str] = SingleFlight(LoopEvent)
        workers: list[str] = []

        async def call(name: str, seconds: float) -> str | None:
            deadline = Deadline(seconds)

            async def work() -> str | None:
                workers.append(name)
                await asyncio.sleep(min(0.1, deadline.remaining()))
                return None if deadline.passed else name

            return await flight.do(work, deadline)

        calls = [call("short", 0.05), call("medium", 0.07), call("long", 30.0), call("other", 20.0)]
        *late, first, second = await asyncio.gather(*calls)
        assert late == [None, None]
        assert first == second
        assert workers == ["short", first]

    asyncio.run(asyncio.wait_for(story(), 10.0))


def test_a_cancelled_worker_leaves_the_work_to_another_caller() -> None:
    """Nobody waits for a result that does not come."""

    async def story() -> None:
        flight: SingleFlight[int] = SingleFlight(LoopEvent)
        never = asyncio.Event()

        async def wait() -> int:
            await never.wait()
            return 1

        async def answer() -> int:
            return 2

        working = asyncio.create_task(flight.do(wait, Deadline(30.0)))
        await asyncio.sleep(0)
        waiting = asyncio.create_task(flight.do(answer, Deadline(30.0)))
        await asyncio.sleep(0)
        working.cancel()
        with pytest.raises(asyncio.CancelledError):
            await working
        assert await waiting == 2
        assert await flight.do(answer, Deadline(30.0)) == 2

    asyncio.run(asyncio.wait_for(story(), 10.0))
