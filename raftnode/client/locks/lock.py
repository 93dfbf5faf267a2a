"""The result of `lock()`."""

from __future__ import annotations

import math
import os
from collections.abc import Callable
from functools import partial
from typing import Self

from raftnode.client.arguments import Duration, Text, as_bytes, check_callback, check_seconds, require_integer
from raftnode.client.dispatch.blocking import run
from raftnode.client.errors import ClientError, LockLost, LockTaken
from raftnode.client.forks import this_process
from raftnode.client.locks.background_renewer import BackgroundRenewer
from raftnode.client.locks.contender import Contender
from raftnode.client.locks.key_contender import KeyContender
from raftnode.client.locks.lease import GRACE_S, TTL_S_MAX, grace_max, now
from raftnode.client.locks.renewer import HeldKey
from raftnode.client.store import Store
from raftnode.wire import kv
from raftnode.wire.slots import SLOTS_MAX


class LockOptions:
    """The arguments of `lock()` or `keep()`, for one `with` block at a time. Raises TypeError, ValueError, Refused."""

    def __init__(self, store: Store, key: Text, value: Text, ttl: Duration, slots: int, *, is_lock: bool) -> None:
        seconds = check_seconds("ttl", ttl)
        if not 0 < seconds <= TTL_S_MAX:
            raise ValueError(f"ttl must be a number of seconds above 0, and at most {TTL_S_MAX:g}, not {ttl}")
        require_integer("slots", slots, least=1, most=SLOTS_MAX)
        self.put = kv.PutExpiring(as_bytes("key", key), as_bytes("value", value), kv.whole_ms(seconds))
        self.contender = partial(
            Contender if is_lock else KeyContender,
            store.dispatcher,
            self.put.key,
            self.put.value,
            ttl=seconds,
            grace=min(GRACE_S, grace_max(seconds)) if is_lock else 0.0,
            slots=slots,
        )
        self._blocks: dict[tuple[int, int], KeyContender] = {}

    def begin(self) -> KeyContender:
        """Return the contender for a block. Raises RuntimeError if another block of this process has not ended."""
        contender = self.contender()
        if self._blocks.setdefault(this_process(), contender) is not contender:
            raise RuntimeError("this object is in use: call lock() or keep() again for each thread, task or block")
        return contender

    def end(self) -> None:
        """Allow the next block."""
        self._blocks.pop(this_process(), None)


class HeldLock:
    """A lock of this client: what `Lock` and `AsyncLock` have in common."""

    _renewer: BackgroundRenewer

    def __init__(
        self,
        store: Store,
        key: Text,
        value: Text | None,
        *,
        ttl: Duration,
        wait: Duration | None,
        slots: int,
        on_lost: Callable[[LockLost], object] | None = None,
    ) -> None:
        self._store = store
        self._wait = math.inf if wait is None else check_seconds("wait", wait)
        self._options = LockOptions(
            store, key, os.uname().nodename if value is None else value, ttl, slots, is_lock=True
        )
        if on_lost is not None:
            check_callback("on_lost", on_lost, may_await=not store.blocks)
        self._on_lost = on_lost
        self._callbacks: dict[HeldKey, Callable[[LockLost], object]] = {}
        """`on_lost` for the held key, until it is due. Only the thread that pops it calls it."""
        self._held: HeldKey | None = None
        self._process = this_process()

    @property
    def key(self) -> bytes:
        """The key that this client holds; with `slots`, that of the slot. Raises LockLost if it holds none."""
        return self._holding().key

    @property
    def token(self) -> int:
        """The fencing token, higher for each new holder. Raises LockLost if this client does not hold the lock.

        Pass it to other systems that the holder writes to, so that they can refuse writes with a lower one. With
        `slots`, compare only the tokens of one `key`.
        """
        return self._holding().token

    def check(self) -> None:
        """Raise LockLost if the lock is lost. This only reads the clock, so any thread can call it often."""
        self._checked()

    def _checked(self) -> HeldKey:
        """Return the key with its token and lease, for a fenced write. Raises LockLost."""
        held = self._holding()
        if held.lease.is_lost(now()):
            raise self._lost(held, "")
        return held

    def _lost(self, held: HeldKey, when: str) -> LockLost:
        return LockLost(f"the lock {kv.printable(held.key)} was lost{when}: {self._renewer.why_lost(held)}")

    def _holding(self) -> HeldKey:
        if (held := self._held) is None:
            raise LockLost("this client does not hold the lock: use it in a `with` block, or call acquire()")
        if self._process != this_process():
            raise LockLost("this process is a fork of the process that holds the lock")
        return held

    async def _acquire(self, renewer: BackgroundRenewer, wait: float) -> HeldKey:
        """Wait for the lock, begin to renew it, and return what is held. Raises LockTaken."""
        contender = self._options.begin()
        try:
            self._held, self._renewer, self._process = None, renewer, this_process()
            held = self._held = await renewer.acquire(partial(contender.acquire, wait, self._store.timeout))
            if held is None:
                raise why_not_acquired(contender)
            if self._on_lost is not None:
                self._callbacks[held] = self._on_lost
                renewer.guard(held, partial(self._stop, held), at_close=True)
            renewer.keep(held)
        except GeneratorExit:
            raise
        except BaseException:
            await self._release("")
            raise
        return held

    async def _try_acquire(self, renewer: BackgroundRenewer, blocking: bool, timeout: Duration | None) -> bool:
        if not isinstance(blocking, bool):
            raise TypeError(f"blocking must be a bool, not {type(blocking).__name__}; pass a time as timeout=")
        if timeout is None or timeout == -1:
            # The default of threading.Lock is -1.
            wait = self._wait if blocking else 0.0
        elif blocking:
            wait = check_seconds("timeout", timeout)
        else:
            raise ValueError("a call with blocking=False takes no timeout")
        try:
            await self._acquire(renewer, wait)
        except LockTaken:
            return False
        return True

    def _stop(self, held: HeldKey) -> None:
        """Report that the lock is lost or about to be. After `on_lost` it is not renewed, so that it cannot linger."""
        if (callback := self._callbacks.pop(held, None)) is not None:
            held.lease.give_up()
            self._renewer.remove(held)
            self._renewer.report(callback, self._lost(held, ""))

    async def _release(self, when: str) -> LockLost | None:
        """Release the lock, if this process holds it. Return the error if it was lost before."""
        if (held := self._let_go()) is None:
            return None
        renewer, callback = self._renewer, self._callbacks.pop(held, None)

        async def release() -> LockLost | None:
            if await renewer.release(held):
                return None
            if callback is not None:
                renewer.report(callback, self._lost(held, ""))
            return self._lost(held, when)

        return await renewer.finish(release)

    async def _release_or_raise(self) -> None:
        if self._held is None:
            raise RuntimeError("this lock is not acquired, or was already released")
        if (lost := await self._release(" before it was released")) is not None:
            raise lost

    def _let_go(self) -> HeldKey | None:
        """End the block and the renewals, and return the key to release. A fork leaves it to its parent."""
        held = self._held if self._process == this_process() else None
        if held is not None:
            self._renewer.remove(held)
        self._held = None
        self._options.end()
        return held


class Lock(HeldLock):
    """A lock, which this client holds within a `with` block, or from `acquire()` to `release()`.

        with client.lock("cron/report", wait=10) as lock:
            client.put("report/last", "ok", locked=lock)

    A thread renews it. If no node answers for too long, or the client is closed, the lock is lost, and another client
    may get it: pass `on_lost`, or call `check()` before each step that only the holder may do. If it was lost, the
    block raises LockLost. If the block raises another exception, that exception gets the loss as a note.
    """

    def acquire(self, blocking: bool = True, timeout: Duration | None = None) -> bool:
        """Acquire the lock, and return False if it is still taken after `timeout`, by default the lock's `wait`.

        If `blocking` is False, do not wait. If the cluster does not answer, it raises the same errors as `with`. Call
        `release()` even if the lock is lost.
        """
        return run(self._try_acquire(BackgroundRenewer.of(self._store), blocking, timeout))

    def release(self) -> None:
        """Release the lock. Raises LockLost if it was lost before, and RuntimeError if it was not acquired."""
        run(self._release_or_raise())

    def __enter__(self) -> Self:
        run(self._acquire(BackgroundRenewer.of(self._store), self._wait))
        return self

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, trace: object) -> None:
        if self._held is not None:
            end_block(run(self._release(" before the block ended")), error)


def why_not_acquired(contender: KeyContender) -> ClientError:
    """Return the error for a contender that has not acquired a key."""
    taken = next(iter(contender.taken.values()))
    return contender.failure or LockTaken(f"{kv.printable(taken.key)} is held by {kv.printable(taken.value)}", taken)


def end_block(lost: LockLost | None, error: BaseException | None) -> None:
    """Raise the loss of a lock at the end of its block. If the block raises `error`, add the loss to it as a note."""
    if lost is None or isinstance(error, LockLost):
        return
    if error is None:
        raise lost
    error.add_note(str(lost))
