"""The result of `lock()`."""

import math
import os
from collections.abc import Callable
from functools import partial
from typing import Self

from raftnode.client.arguments import Duration, Text, as_bytes, check_seconds, require_integer
from raftnode.client.dispatch.blocking import run
from raftnode.client.errors import ClientError, LockLost, LockTaken
from raftnode.client.locks.background_renewer import BackgroundRenewer
from raftnode.client.locks.contender import Contender
from raftnode.client.locks.holder import Holder, check_ttl, end_block
from raftnode.client.locks.key_contender import KeyContender
from raftnode.client.locks.lease import GRACE_S, grace_max
from raftnode.client.locks.renewer import HeldKey
from raftnode.client.store import Store
from raftnode.wire import kv
from raftnode.wire.slots import SLOTS_MAX


class LockOptions:
    """The arguments of `lock()` or `keep()`. Raises TypeError, ValueError, Refused."""

    def __init__(self, store: Store, key: Text, value: Text, ttl: Duration, slots: int, *, is_lock: bool) -> None:
        seconds = check_ttl(ttl)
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


class HeldLock(Holder[LockLost]):
    """A lock of this client: what `Lock` and `AsyncLock` have in common."""

    _noun, _verb, _error = "lock", "acquire", LockLost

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
        super().__init__(store, on_lost)
        self._wait = math.inf if wait is None else check_seconds("wait", wait)
        self._options = LockOptions(
            store, key, os.uname().nodename if value is None else value, ttl, slots, is_lock=True
        )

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

    async def _acquire(self, renewer: BackgroundRenewer, wait: float) -> HeldKey:
        """Wait for the lock, begin to renew it, and return what is held. Raises LockTaken."""
        contender = self._options.contender()
        if (held := await self._hold(renewer, partial(contender.acquire, wait, self._store.timeout))) is None:
            raise why_not_acquired(contender)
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

    async def _release_or_raise(self) -> None:
        if self._held is None:
            raise RuntimeError("this lock is not acquired, or was already released")
        if (lost := await self._release(" before it was released")) is not None:
            raise lost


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
    state = f"held by {kv.printable(taken.value)}" if taken.key in contender.locks else "taken"
    return contender.failure or LockTaken(f"{kv.printable(taken.key)} is {state}", taken)
