"""The `BackgroundRenewer` of an event loop. Its tasks protect acquisitions and releases from cancellation.

A cancelled acquisition needs more requests: it must learn whether its write created the key, and then delete the key.
But anyio cancels a task again at every await, and `asyncio.run()` cancels all tasks before it closes the loop. So an
acquisition runs in a task that accepts one cancellation, and a release in a task that accepts none. Deadlines end both.
"""

import asyncio
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Any, Final

from raftnode.client.dispatch.async_network import AsyncioNetwork
from raftnode.client.errors import ClientClosed
from raftnode.client.locks.background_renewer import BackgroundRenewer, Work
from raftnode.client.locks.renewer import LAST_TRY_S, HeldKey
from raftnode.client.store import Store

DRAIN_S: Final = 2 * LAST_TRY_S
"""How long `close()` waits for acquisitions and releases: one request to learn a token, and one to delete the key."""


class _ProtectedTask[T](asyncio.Task[T]):
    """A task that ignores all cancellations after the first `cancellations`."""

    def __init__(self, work: Work[T], *, cancellations: int) -> None:
        super().__init__(work())
        self._cancellations = cancellations

    def cancel(self, msg: object = None) -> bool:
        return self.cancelling() < self._cancellations and super().cancel(msg)


class AsyncRenewer(BackgroundRenewer):
    """Renews all keys that a client holds in one event loop."""

    network_type = AsyncioNetwork

    def __init__(self, store: Store) -> None:
        super().__init__(store)
        self._tasks: set[asyncio.Task[Any]] = set()
        """Renewals and callbacks. The event loop has only weak references to its tasks."""
        self.unsettled: set[asyncio.Task[Any]] = set()
        """The acquisitions and releases under way."""

    def start(self, work: Work[None]) -> asyncio.Task[None]:
        """Do some work in a task."""
        return _remember(asyncio.create_task(work()), self._tasks)

    def start_acquiring[T](self, work: Work[T]) -> asyncio.Task[T]:
        """Do work that may create a key, in a task that can be cancelled once."""
        return _remember(_ProtectedTask(work, cancellations=1), self.unsettled)

    async def acquire(self, work: Work[HeldKey | None]) -> HeldKey | None:
        """Do work that may create a key, and return that key. If the caller is cancelled, the key is released."""
        task = self.start_acquiring(work)
        try:
            await asyncio.wait({task})
        except asyncio.CancelledError:
            task.cancel()
            await self.finish(partial(self._undo, task))
            raise
        if task.cancelled():
            raise ClientClosed
        return task.result()

    async def _undo(self, task: asyncio.Task[HeldKey | None]) -> None:
        await asyncio.wait({task})
        if not task.cancelled() and task.exception() is None and (held := task.result()) is not None:
            await self.release(held)

    async def finish[T](self, work: Work[T]) -> T:
        """Do work that removes a key, and return its result. The work continues if the caller is cancelled."""
        return await asyncio.shield(_remember(_ProtectedTask(work, cancellations=0), self.unsettled))

    async def drain(self, then: Callable[[], None]) -> None:
        """Cancel the acquisitions, wait for them and for the releases, and call `then`, even if this is cancelled."""
        tasks = set(self.unsettled)
        for task in tasks:
            task.cancel()

        async def wait() -> None:
            await asyncio.wait(tasks, timeout=DRAIN_S)
            then()

        await self.finish(wait)

    def _call_later(self, seconds: float, function: Callable[[], None]) -> None:
        asyncio.get_running_loop().call_later(seconds, function)

    async def _call_back[T](self, callback: Callable[[T], object], error: T) -> None:
        if isinstance(result := callback(error), Awaitable):
            await result


def _remember[T](task: asyncio.Task[T], tasks: set[asyncio.Task[Any]]) -> asyncio.Task[T]:
    tasks.add(task)
    task.add_done_callback(tasks.discard)
    return task
