"""Lets callers share one client: a `Semaphore` limits the calls, and a `SingleFlight` lets one caller do work for all.

Both serve threads and asyncio, which differ only in how a caller waits: see `WakeEvent`.

A signal handler can interrupt a thread at any point, also in this module. What could go wrong, and what prevents it:

- The handler makes a call, which waits for the call that it interrupted. The semaphore recognizes the thread, and runs
  the second call without a permit.
- The handler raises an exception right after a permit was acquired. Permits are recorded by caller, and the `try`
  begins before, so the release finds the permit if there is one.
- The exception interrupts the release. Releasing is idempotent, and is repeated if it did not finish.
- The exception interrupts the handover to a waiter. The waiter is woken first, and queues again if it has no permit.
"""

from collections import OrderedDict
from collections.abc import Awaitable, Callable
from functools import partial
from threading import RLock
from typing import Protocol

from raftnode.client.deadline import Deadline
from raftnode.client.errors import ClientError


class WakeEvent(Protocol):
    """Wakes one caller that waits."""

    async def wait(self, deadline: Deadline) -> None:
        """Return when the event was released, or at the deadline."""
        ...

    def release(self) -> None:
        """Wake the caller. A second call does nothing."""
        ...

    @staticmethod
    def caller() -> object:
        """Return an identity that two calls under way share only if one of them interrupted the other."""
        ...


class Semaphore:
    """Limits how many calls run at a time.

    Without a limit, a burst that does not fit into its timeout would fail as a whole, because each call would get a
    share of the time and none would finish.
    """

    def __init__(self, permits: int, event: type[WakeEvent]) -> None:
        self._permits = permits
        self._event = event
        self._callers: set[object] = set()
        """The callers that are inside `run()`."""
        self._holders: set[object] = set()
        """The callers that have a permit."""
        self._waiters: OrderedDict[object, tuple[WakeEvent, Deadline]] = OrderedDict()
        self._urgent: object = None
        """The caller that gets the next permit, if it still waits."""
        self._lock = RLock()

    async def run[T](
        self, work: Callable[[], Awaitable[T]], deadline: Deadline, *, is_urgent: bool = False
    ) -> T | None:
        """Do `work` with a permit, and return its result. Return None if no permit is free by the deadline."""
        caller = self._event.caller()
        if caller in self._callers:
            return await work()
        if is_urgent:
            self._urgent = caller
        try:
            try:
                self._callers.add(caller)
                with self._lock:
                    is_free = self.take(caller)
                return await work() if is_free or await self._wait(caller, deadline) else None
            finally:
                self._release(caller)
        except BaseException:
            if caller in self._callers:
                # A signal handler's exception has interrupted the release.
                self._release(caller)
            raise

    def take(self, caller: object) -> bool:
        """Take a permit if one is free. It is faster than `run()`, but takes no lock against other threads."""
        if is_free := len(self._holders) < self._permits:
            self._holders.add(caller)
        return is_free

    def give_back(self, caller: object) -> None:
        """Return a permit of `take()`."""
        self._holders.discard(caller)
        if self._waiters:
            self._grant()

    async def _wait(self, caller: object, deadline: Deadline) -> bool:
        """Wait for a permit. One that comes too late is not used, because the call's outcome would be unknown."""
        while not deadline.passed:
            with self._lock:
                if caller in self._holders:
                    return True
                event = self._event()
                self._waiters[caller] = event, deadline
                # A permit may have become free since the caller tried.
                self._grant()
            await event.wait(deadline)
        return False

    def _release(self, caller: object) -> None:
        with self._lock:
            self._holders.discard(caller)
            if self._waiters:
                self._waiters.pop(caller, None)
                self._grant()
        self._callers.discard(caller)

    def _grant(self) -> None:
        """Give the free permits to waiters: the oldest first, or the newest if the oldest has used half of its time.

        This is adaptive LIFO. Under overload, the oldest would get its permit just before its deadline, and so would
        all after it: every call would fail.
        """
        while self._waiters and len(self._holders) < self._permits:
            caller, (event, deadline) = next(iter(self._waiters.items()))
            if self._urgent in self._waiters:
                caller, (event, deadline) = self._urgent, self._waiters[self._urgent]
            elif deadline.remaining() < deadline.seconds / 2:
                caller, (event, deadline) = next(reversed(self._waiters.items()))
            event.release()
            if not deadline.passed:
                self._holders.add(caller)
            del self._waiters[caller]


class _Outcome[T]:
    """How work ended."""

    def __init__(self) -> None:
        self.result: T | None = None
        self.error: ClientError | None = None


class SingleFlight[T]:
    """Single flight: one caller does the work for all callers that need the result at the same time.

    The worker stops at its own deadline. If there is no result by then, another caller does the work again.
    """

    def __init__(self, event: type[WakeEvent]) -> None:
        self._semaphore = Semaphore(1, event)
        self._last: _Outcome[T] = _Outcome()

    async def do(
        self, work: Callable[[], Awaitable[T | None]], deadline: Deadline, *, is_urgent: bool = False
    ) -> T | None:
        """Return the result of `work`, done by this or another caller, or None if there is none by the deadline.

        Raises the ClientError that the work ended with.
        """
        share_or_work = partial(self._share_or_work, work, deadline, self._last)
        return await self._semaphore.run(share_or_work, deadline, is_urgent=is_urgent)

    async def _share_or_work(
        self, work: Callable[[], Awaitable[T | None]], deadline: Deadline, before: _Outcome[T]
    ) -> T | None:
        """Use the outcome of work that ended while this caller waited. If there is none, do the work."""
        if (last := self._last) is not before:
            if last.error is not None:
                raise last.error.copy()
            if last.result is not None:
                return last.result
        outcome: _Outcome[T] = _Outcome()
        try:
            outcome.result = await work()
            return outcome.result
        except ClientError as error:
            if not deadline.passed:
                outcome.error = error.copy()
            raise
        finally:
            self._last = outcome
