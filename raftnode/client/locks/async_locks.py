"""The results of `lock()`, `lease()` and `keep()` of the asyncio client."""

import asyncio
from functools import partial
from types import TracebackType
from typing import Self

from raftnode.client.arguments import Duration
from raftnode.client.errors import LockLost
from raftnode.client.locks.async_renewer import AsyncRenewer
from raftnode.client.locks.ephemeral import EphemeralKey, KeptKey
from raftnode.client.locks.granting import HeldLease
from raftnode.client.locks.holder import end_block
from raftnode.client.locks.lock import HeldLock
from raftnode.client.locks.renewer import HeldKey


class AsyncLock(HeldLock):
    """A lock, which this client holds within an `async with` block, or from `acquire()` to `release()`.

        async with client.lock("svc/scheduler") as lock:
            await scheduler.run()

    If no node renews the lock, the block is cancelled, and raises LockLost. It has up to 5 seconds to clean up before
    another client can acquire the lock; less if `ttl` is short. If the key is deleted, the block is cancelled too,
    but the next holder does not wait for it. Code that blocks the event loop stops the renewals as well.
    """

    _body: asyncio.Task[object] | None = None
    """The task that runs the block; None outside of a block."""

    async def acquire(self, blocking: bool = True, timeout: Duration | None = None) -> bool:
        """Acquire the lock, and return False if it is still taken after `timeout`, by default the lock's `wait`.

        If `blocking` is False, do not wait. If the cluster does not answer, it raises the same errors as `async with`.

        Without a block, a loss cancels no task. Use `on_lost`, `check()` or `locked=` to notice it, and call
        `release()` in any case.
        """
        return await self._try_acquire(AsyncRenewer.of(self._store), blocking, timeout)

    async def release(self) -> None:
        """Release the lock. Raises LockLost if it was lost before, and RuntimeError if it was not acquired.

        The release continues if the caller is cancelled.
        """
        await self._release_or_raise()

    async def __aenter__(self) -> Self:
        body = asyncio.current_task()
        assert body is not None, "a coroutine runs in a task"
        held = await self._acquire(AsyncRenewer.of(self._store), self._wait)
        self._body, self._cancelling = body, body.cancelling()
        self._cause: LockLost | None = None
        self._renewer.guard(held, partial(self._stop, held))
        return self

    def _stop(self, held: HeldKey) -> None:
        if self._body is not None:
            self._cause = self._lost(held, ", and the block was cancelled")
            self._body.cancel()
        super()._stop(held)

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        body, self._body = self._body, None
        if body is None:
            return
        cause = self._cause
        is_only_cause = cause is not None and body.uncancel() <= self._cancelling
        lost = None if self._held is None else await self._release(" before the block ended")
        if cause is not None and is_only_cause and kind is asyncio.CancelledError:
            raise cause from error
        end_block(cause or lost, error)


class AsyncLease(HeldLease):
    """A lease, which this client holds within an `async with` block, or from `grant()` to `revoke()`.

    A task renews it. Unlike a lock, a lost lease does not cancel the block, which raises LeaseLost at its end.
    """

    async def grant(self) -> Self:
        """Create the lease and begin to renew it. Call `revoke()` even if it is lost."""
        await self._hold(AsyncRenewer.of(self._store), self._create)
        return self

    async def revoke(self) -> None:
        """End the lease, if it is granted, and delete its keys. Raises LeaseLost if it was lost before.

        If no node answers, it logs a warning, and the lease expires after its TTL.
        """
        await self.__aexit__(None, None, None)

    async def __aenter__(self) -> Self:
        return await self.grant()

    async def __aexit__(self, kind: type[BaseException] | None, error: BaseException | None, trace: object) -> None:
        if self._held is not None:
            end_block(await self._release(""), error)


class AsyncKept(KeptKey):
    """A key that exists while an `async with` block runs, such as the address of a service.

        async with client.keep("api/h1", "10.0.0.1:80"):
            await server.serve_forever()

    It is created again after an outage. If this process dies, the key expires after its TTL.
    """

    async def __aenter__(self) -> Self:
        await self._begin(AsyncRenewer.of(self._store))
        return self

    async def __aexit__(self, *_: object) -> None:
        if (ephemeral := self._let_go()) is not None:
            await ephemeral.renewer.finish(partial(_end, ephemeral))


async def _end(ephemeral: EphemeralKey) -> None:
    if isinstance(task := ephemeral.restoring, asyncio.Task) and not task.done():
        task.cancel()
        await asyncio.wait({task})
    await ephemeral.end()
