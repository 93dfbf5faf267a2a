"""Turns and joint work, with threads and in an event loop: nobody waits beyond its deadline, and nothing is lost."""

import asyncio
import inspect
import sys
import threading
import time
import weakref
from collections.abc import Callable
from types import FrameType

import pytest

from raftnode.client import Client, blocking
from raftnode.client.async_network import LoopSignal
from raftnode.client.blocking import ThreadSignal, run
from raftnode.client.errors import ConnectionFailed, NotDone
from raftnode.client.sharing import CallPermit, Joint, Turns
from raftnode.client.transport import Deadline
from tests.support.fake_node import FakeCluster
from tests.support.programs import in_threads


def take_in_coroutine(turns: Turns, seconds: float = 0.0) -> CallPermit | None:
    return run(turns.take(Deadline(seconds)))


def take_blocking(turns: Turns, seconds: float = 0.0) -> CallPermit | None:
    return turns.take_free() or turns.take_blocking(Deadline(seconds))


Take = Callable[..., CallPermit | None]
both_ways = pytest.mark.parametrize("take", [take_in_coroutine, take_blocking])


@both_ways
def test_threads_take_turns(take: Take) -> None:
    """Never more than there are, and everybody comes."""
    turns = Turns(3, ThreadSignal)
    inside: list[int] = []
    most: list[int] = []

    def work() -> int:
        done = 0
        for _ in range(300):
            token = take(turns, 30.0)
            assert token is not None
            inside.append(1)
            most.append(len(inside))
            inside.pop()
            turns.give_back(token)
            done += 1
        return done

    assert in_threads(*[work] * 12) == [300] * 12
    assert max(most) <= 3


@both_ways
def test_a_turn_that_does_not_become_free_is_waited_for_until_the_deadline(take: Take) -> None:
    """And a caller that gave up takes none later."""
    turns = Turns(1, ThreadSignal)
    token = take(turns)
    assert token is not None
    began = time.monotonic()
    assert take(turns, 0.05) is None
    assert 0.05 <= time.monotonic() - began < 5.0
    turns.give_back(token)
    token = take(turns)
    assert token is not None
    assert take(turns) is None


@pytest.mark.parametrize("call", [lambda c: c.put("k", "v"), lambda c: c.get("k")], ids=["write", "read"])
def test_a_thread_waits_for_its_turn_in_one_coroutine(call: Callable[[Client], object]) -> None:
    """Each further coroutine costs stack and garbage collection. With 10,000 threads, that delayed every call."""
    coroutines: set[str] = set()

    def note(frame: FrameType, event: str, _: object) -> None:
        if frame.f_code.co_flags & inspect.CO_COROUTINE:
            coroutines.add(frame.f_code.co_qualname)

    with FakeCluster() as nodes, Client(nodes.endpoints, timeout=0.001) as client:
        taken = list(iter(client._network.scope().turns.take_free, None))
        sys.setprofile(note)
        try:
            with pytest.raises(NotDone, match="other calls"):
                call(client)
        finally:
            sys.setprofile(None)
        assert len(taken) == blocking.CALLS_MAX
        assert len(coroutines) == 1, coroutines
        assert {name: count for name, count in client.counters.items() if count} == {"calls": 1, "not_done": 1}


def test_a_call_does_not_sleep_after_its_deadline(monkeypatch: pytest.MonkeyPatch) -> None:
    """After any sleep, a thread waits for the interpreter again, behind thousands of others."""
    deadline, sleeps = Deadline(60.0), []

    async def time_out(address: str, *_: object) -> None:
        deadline.at -= 60.0
        raise ConnectionFailed(address, "no answer")

    with FakeCluster() as nodes, Client(nodes.endpoints) as client:
        client.put("k", "v")
        monkeypatch.setattr(client._network, "call", time_out)
        monkeypatch.setattr(blocking, "pause", lambda seconds, _: sleeps.append(seconds))
        with pytest.raises(NotDone):
            run(client._store.dispatcher.write(b"", deadline))
    assert sleeps == []


def test_a_turn_that_is_lost_comes_back() -> None:
    """An exception from a signal handler may end a call at any instruction, also before it could give the turn back."""
    turns = Turns(1, ThreadSignal)
    for _ in range(3):
        assert take_in_coroutine(turns) is not None
    unused = weakref.ref(turns)
    del turns
    assert unused() is None


def test_the_oldest_caller_comes_first_unless_it_has_little_time_left() -> None:
    """Else each would get its turn just before its deadline, and none could use it."""

    async def story() -> None:
        turns = Turns(1, LoopSignal)
        came: list[str] = []

        async def call(name: str, deadline: Deadline) -> None:
            if (token := await turns.take(deadline)) is not None:
                came.append(name)
                turns.give_back(token)

        async def all_call(**deadlines: Deadline) -> None:
            first = turns.take_free()
            assert first is not None
            async with asyncio.TaskGroup() as group:
                for name, deadline in deadlines.items():
                    group.create_task(call(name, deadline))
                    await asyncio.sleep(0)
                turns.give_back(first)

        late = Deadline(60.0)
        late.at -= 40.0
        await all_call(late=late, second=Deadline(60.0), third=Deadline(60.0))
        assert came == ["third", "second", "late"]
        await all_call(fourth=Deadline(60.0), fifth=Deadline(60.0))
        assert came[3:] == ["fourth", "fifth"]

    asyncio.run(story())


def test_a_caller_that_wakes_after_its_deadline_passes_its_turn_on() -> None:
    """Among thousands of threads, a woken thread may wait seconds for the interpreter. It must not send then."""

    async def story() -> None:
        turns, deadline = Turns(1, LoopSignal), Deadline(60.0)
        token = turns.take_free()
        assert token is not None
        waiting = [asyncio.create_task(turns.take(each)) for each in (deadline, Deadline(60.0))]
        await asyncio.sleep(0)
        turns.give_back(token)
        deadline.at -= 60.0
        assert await waiting[0] is None
        assert await waiting[1] is not None

    asyncio.run(asyncio.wait_for(story(), 10.0))


def test_a_turn_is_not_kept_for_a_caller_whose_deadline_has_passed() -> None:
    """Other calls could not use the turn until that caller runs again."""

    async def story() -> None:
        turns, deadlines = Turns(1, LoopSignal), [Deadline(60.0) for _ in range(3)]
        token = turns.take_free()
        assert token is not None
        waiting = [asyncio.create_task(turns.take(deadline)) for deadline in deadlines]
        await asyncio.sleep(0)
        for deadline in deadlines:
            deadline.at -= 60.0
        turns.give_back(token)
        assert turns.take_free() is token
        assert await asyncio.gather(*waiting) == [None] * 3

    asyncio.run(asyncio.wait_for(story(), 10.0))


def test_a_cancelled_caller_passes_its_turn_on() -> None:
    """Also if it was given one at the same moment."""

    async def story() -> None:
        turns = Turns(1, LoopSignal)
        token = turns.take_free()
        assert token is not None
        waiting = [asyncio.create_task(turns.take(Deadline(30.0))) for _ in range(2)]
        await asyncio.sleep(0)
        turns.give_back(token)
        waiting[0].cancel()
        assert await waiting[1] is not None

    asyncio.run(asyncio.wait_for(story(), 10.0))


def test_one_thread_works_for_all() -> None:
    """Each gets the result, or an error of its own."""
    joint: Joint[int] = Joint(ThreadSignal)
    everybody = threading.Barrier(8)
    done: list[int] = []

    async def work() -> int:
        # The others have come, or come soon: who comes after the end does the work once more.
        time.sleep(0.1)
        done.append(1)
        return 7

    def call() -> int | None:
        everybody.wait()
        return run(joint.do(work, Deadline(30.0)))

    assert in_threads(*[call] * 8) == [7] * 8
    assert len(done) < 8

    async def fail() -> int:
        time.sleep(0.1)
        raise NotDone("no")

    def call_in_vain() -> int | None:
        everybody.wait()
        return run(joint.do(fail, Deadline(30.0)))

    errors = in_threads(*[call_in_vain] * 8)
    assert [str(error) for error in errors] == ["no"] * 8
    assert len(set(map(id, errors))) == 8


def test_work_that_ran_out_of_time_is_taken_over() -> None:
    """The others keep to their own deadlines, and all who still wait get the same result."""

    async def story() -> None:
        joint: Joint[str] = Joint(LoopSignal)
        workers: list[str] = []

        async def call(name: str, seconds: float) -> str | None:
            deadline = Deadline(seconds)

            async def work() -> str | None:
                workers.append(name)
                await asyncio.sleep(min(0.1, deadline.remaining()))
                return None if deadline.passed else name

            return await joint.do(work, deadline)

        calls = [call("short", 0.05), call("medium", 0.07), call("long", 30.0), call("other", 20.0)]
        *late, first, second = await asyncio.gather(*calls)
        assert late == [None, None]
        assert first == second
        assert workers == ["short", first]

    asyncio.run(asyncio.wait_for(story(), 10.0))


def test_a_cancelled_worker_leaves_the_work_to_another_caller() -> None:
    """Nobody waits for a result that does not come."""

    async def story() -> None:
        joint: Joint[int] = Joint(LoopSignal)
        never = asyncio.Event()

        async def wait() -> int:
            await never.wait()
            return 1

        async def answer() -> int:
            return 2

        working = asyncio.create_task(joint.do(wait, Deadline(30.0)))
        await asyncio.sleep(0)
        waiting = asyncio.create_task(joint.do(answer, Deadline(30.0)))
        await asyncio.sleep(0)
        working.cancel()
        with pytest.raises(asyncio.CancelledError):
            await working
        assert await waiting == 2
        assert await joint.do(answer, Deadline(30.0)) == 2

    asyncio.run(asyncio.wait_for(story(), 10.0))
