"""Coroutines on the simulated clock. Each resumes in an event of its own, so never in the middle of a node's turn."""

from collections.abc import Callable, Coroutine, Generator
from typing import Any

from raftnode.testing import Clock


class Future:
    """A value that one task awaits. Only the first one that is set counts."""

    def __init__(self) -> None:
        self.is_done = False
        self.value: Any = None
        self.on_done: Callable[[], None] = lambda: None

    def set(self, value: object = None) -> None:
        if not self.is_done:
            self.is_done, self.value = True, value
            self.on_done()

    def __await__(self) -> Generator[Future, None, Any]:
        if not self.is_done:
            yield self
        return self.value


class Tasks:
    """The tasks of one process. Their exceptions come out of the clock's `step()`."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self.are_ended = False
        """Once this is set, no task continues after its present `await`, as after a kill."""

    def start(self, task: Coroutine[Future, None, None]) -> None:
        """Run `task` up to its first `await`."""
        try:
            awaited = task.send(None)
        except StopIteration:
            return
        awaited.on_done = lambda: self._clock.after(0.0, self._resume, task)

    def sleep(self, seconds: float) -> Future:
        future = Future()
        self._clock.after(seconds, future.set)
        return future

    def _resume(self, task: Coroutine[Future, None, None]) -> None:
        if not self.are_ended:
            self.start(task)
