"""The results of `lock()` and `keep()` of the asyncio client."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine
from types import TracebackType
from typing import TYPE_CHECKING, Any, Final, Self, TypeVar

from raftnode.client.holding import now
from raftnode.client.locking import HeldKey
from raftnode.client.locks import HeldLock, Keeping, KeptKey, SharedKeeper, release

if TYPE_CHECKING:
    from raftnode.client.cluster import Dispatcher

LOOK_S: Final = 1.0
"""How often to look at the clock: the event loop does not count the time in which the machine was suspended."""

EARLY_S: Final = 0.02
"""Blocks that must stop within this time are stopped together, because each look reads all locks."""

T = TypeVar("T")


class LoopKeeper(SharedKeeper):
    """Renews all keys that a client holds in one event loop. A timer stops their blocks, even if the renewals hang."""

    def __init__(self, dispatcher: Dispatcher) -> None:
        super().__init__(dispatcher)
        self._loop = asyncio.get_running_loop()
        self._tasks: set[asyncio.Task[Any]] = set()
        self._stops: dict[HeldKey, Callable[[], object]] = {}
        self._timer: asyncio.TimerHandle | None = None
        self._timer_at = 0.0
        """When the timer fires. uvloop's handle has no `when()` if that time had passed when it was set."""

    def start(self, work: Callable[[], Coroutine[Any, Any, T]]) -> asyncio.Task[T]:
        """Do some work in a task."""
        task = self._loop.create_task(work())
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        return task

    def guard(self, held: HeldKey, stop: Callable[[], object]) -> None:
        """Call `stop` once if the key is lost or about to be, unless it is removed before."""
        self._stops[held] = stop
        held.on_lost = lambda: self._stop(held)
        self._look_at(held.time.stop_at)

    def remove(self, held: HeldKey) -> None:
        """Stop renewing and guarding a key."""
        super().remove(held)
        self._stops.pop(held, None)

    def _stop(self, held: HeldKey) -> None:
        if (stop := self._stops.pop(held, None)) is not None:
            stop()

    def _look_at(self, moment: float) -> None:
        when = self._loop.time() + min(moment - now(), LOOK_S)
        if self._timer is not None:
            if self._timer_at <= when:
                return
            self._timer.cancel()
        self._timer, self._timer_at = self._loop.call_at(when, self._look), when

    def _look(self) -> None:
        self._timer = None
        soon = now() + EARLY_S
        for held in [held for held in self._stops if held.time.stop_at <= soon or held.time.is_deleted]:
            self._stop(held)
        if self._stops:
            self._look_at(min(held.time.stop_at for held in self._stops))


class AsyncLock(HeldLock):
    """A lock, which this client holds within an `async with` block.

        async with client.lock("svc/scheduler") as lock:
            await scheduler.run()

    If no node renews the lock, the block is cancelled, and ends with LockLost. It has up to 5 seconds to clean up
    before another client can have the lock; less if `ttl` is short. If somebody deletes the key, the block is cancelled
    too, but the next holder does not wait for it. Code that blocks the event loop stops the renewals as well.
    """

    _keeper: LoopKeeper

    async def __aenter__(self) -> Self:
        body = asyncio.current_task()
        assert body is not None, "a coroutine runs in a task"
        held = await self._acquire(LoopKeeper.of(self._store))
        self._body, self._cancelling = body, body.cancelling()
        self._cause: Exception | None = None
        self._keeper.guard(held, lambda: self._cancel(held))
        return self

    def _cancel(self, held: HeldKey) -> None:
        self._cause = self._lost(held, ", and the block was cancelled")
        self._body.cancel()

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        if (held := self._let_go()) is None:
            return
        cause = self._cause
        is_only_cause = cause is not None and self._body.uncancel() <= self._cancelling
        # The release goes on if this task is cancelled now.
        is_held = await asyncio.shield(self._keeper.start(lambda: release(self._store, held)))
        if cause is not None and is_only_cause and kind is asyncio.CancelledError:
            raise cause from error
        if not is_held and kind is None:
            raise self._lost(held, " before the block ended")


class AsyncKept(KeptKey):
    """A key that exists while an `async with` block runs, such as the address of a service.

        async with client.keep("api/h1", "10.0.0.1:80", ttl=10):
            await server.serve_forever()

    It is created again after an outage. If this process dies, the key ends after its time to live.
    """

    async def __aenter__(self) -> Self:
        keeper = LoopKeeper.of(self._store)
        await self._begin(keeper)
        self._keeper = keeper
        return self

    async def __aexit__(self, *_: object) -> None:
        if (keeping := self._let_go()) is not None:
            # The removal goes on if this task is cancelled now.
            await asyncio.shield(self._keeper.start(lambda: _end(keeping)))


async def _end(keeping: Keeping) -> None:
    if isinstance(task := keeping.restoring, asyncio.Task) and task.cancel():
        await asyncio.wait({task})
    await keeping.end()
