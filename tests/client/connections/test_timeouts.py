"""The time limits of calls in an event loop, which share one timer."""

import asyncio
import time
from collections.abc import Awaitable, Callable, Iterator
from typing import Any

import pytest

from raftnode.client.connections.timeouts import Timeouts
from raftnode.client.deadline import Deadline
from raftnode.daemon.loop import new_event_loop

NEVER = 3600.0


class Calls:
    def __init__(self) -> None:
        self.loop = asyncio.get_running_loop()
        self.timeouts = Timeouts(self.loop, lambda deadline: LookupError(deadline.seconds))

    def begin(self, seconds: float) -> asyncio.Future[Any]:
        self.timeouts.add(future := self.loop.create_future(), Deadline(seconds))
        return future


Story = Callable[[Calls], Awaitable[None]]
Run = Callable[[Story], None]


@pytest.fixture(params=[asyncio.new_event_loop, new_event_loop], ids=["asyncio", "uvloop"])
def run(request: pytest.FixtureRequest) -> Iterator[Run]:
    async def main(story: Story) -> None:
        async with asyncio.timeout(30):
            await story(Calls())

    with asyncio.Runner(loop_factory=request.param) as runner:
        yield lambda story: runner.run(main(story))


def test_each_call_fails_at_its_own_deadline(run: Run) -> None:
    async def story(calls: Calls) -> None:
        patient, second, answered, cancelled, first = map(calls.begin, (NEVER, 0.02, 0.001, 0.001, 0.01))
        calls.timeouts.discard(answered)
        cancelled.cancel()
        errors = await asyncio.gather(first, second, return_exceptions=True)
        assert [error.args for error in errors] == [(0.01,), (0.02,)]
        assert (patient.done(), answered.done(), len(calls.timeouts)) == (False, False, 1)
        calls.timeouts.expire_all()
        assert patient.exception().args == (NEVER,)
        with pytest.raises(LookupError):
            await calls.begin(0)

    run(story)


def test_the_timer_of_an_earlier_call_fails_no_answer_that_a_blocked_loop_has_not_read(run: Run) -> None:
    async def story(calls: Calls) -> None:
        def block() -> None:
            time.sleep(0.02)
            calls.loop.call_soon(later.set_result, "answer")

        calls.loop.call_soon(block)
        calls.begin(0).cancel()
        later = calls.begin(0.01)
        assert await later == "answer"

    run(story)
