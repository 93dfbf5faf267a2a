"""The results of `lock()` and `keep()`."""

from __future__ import annotations

import math
import os
from _thread import RLock, start_new_thread
from collections.abc import Callable, Coroutine
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Any, Final, Self

from raftnode.client.arguments import Text, as_bytes, check_seconds, require_integer
from raftnode.client.blocking import run
from raftnode.client.contender import Contender
from raftnode.client.errors import ClientClosed, ClientError, Conflict, LockLost, LockTaken
from raftnode.client.holding import GRACE_S, TTL_S_MAX, grace_max, now
from raftnode.client.locking import LAST_S, REST_S, HeldKey, Keeper, write_as_holder
from raftnode.client.transport import Deadline, this_process
from raftnode.wire import kv

if TYPE_CHECKING:
    from raftnode.client.store import Store

SLOTS_MAX: Final = 1000
"""An attempt makes a write for each taken slot."""


class SharedKeeper(Keeper):
    """Renews all keys of a blocking client in one thread, which ends when no key is left."""

    @classmethod
    def of(cls, store: Store) -> Self:
        """Return the client's keeper for this process and event loop. Raises ClientClosed."""
        scope = store.dispatcher.network.scope()
        if not isinstance(keeper := scope.keeper, cls):
            keeper = scope.keeper = cls(store.dispatcher)
        return keeper

    def keep(self, held: HeldKey) -> None:
        """Renew a key from now on."""
        if self.add(held):
            self.start(self.run)

    def start(self, work: Callable[[], Coroutine[Any, Any, None]]) -> object:
        """Do some work in the background."""
        return start_new_thread(lambda: run(work()), ())


class Claim:
    """The arguments of `lock()` or `keep()`, for one `with` block at a time. Raises TypeError, ValueError, Refused."""

    def __init__(self, store: Store, key: Text, value: Text, ttl: float, slots: int) -> None:
        seconds = check_seconds("ttl", ttl)
        if not 0 < seconds <= TTL_S_MAX:
            raise ValueError(f"ttl must be a number of seconds above 0, and at most {TTL_S_MAX:g}, not {ttl}")
        require_integer("slots", slots, least=1, most=SLOTS_MAX)
        self.contender = partial(
            Contender,
            store.dispatcher,
            as_bytes("key", key),
            as_bytes("value", value),
            ttl=seconds,
            grace=min(GRACE_S, grace_max(seconds)),
            slots=slots,
        )
        self._blocks: dict[tuple[int, int], Contender] = {}

    def begin(self) -> Contender:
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

    _keeper: SharedKeeper

    def __init__(
        self, store: Store, key: Text, value: Text | None, *, ttl: float, wait: float | None, slots: int
    ) -> None:
        self._store = store
        self._wait = math.inf if wait is None else check_seconds("wait", wait)
        self._claim = Claim(store, key, os.uname().nodename if value is None else value, ttl, slots)
        self._held: HeldKey | None = None
        self._process = this_process()

    @property
    def key(self) -> bytes:
        """The key that this client holds; with `slots`, that of the slot. Raises LockLost if it holds none."""
        return self._holding().key

    @property
    def token(self) -> int:
        """A number that is higher for each new holder. Raises LockLost if this client does not hold the lock.

        Pass it to other systems that the holder writes to, so that they can refuse writes with a lower one. With
        `slots`, compare only the tokens of one `key`.
        """
        return self._holding().token

    def check(self) -> None:
        """Raise LockLost if the lock is lost. This only looks at the clock, so any thread can call it often."""
        held = self._holding()
        if held.time.is_lost(now()):
            raise self._lost(held, "")

    def _lost(self, held: HeldKey, when: str) -> LockLost:
        return LockLost(f"the lock {kv.printable(held.key)} was lost{when}: {self._keeper.why_lost(held)}")

    def _holding(self) -> HeldKey:
        if (held := self._held) is None:
            raise LockLost("this client does not hold the lock: use it in a `with` block")
        if self._process != this_process():
            raise LockLost("this process is a fork of the process that holds the lock")
        return held

    async def _acquire(self, keeper: SharedKeeper) -> HeldKey:
        """Wait for the lock, begin to renew it, and return what is held. Raises LockTaken."""
        contender = self._claim.begin()
        try:
            self._held, self._keeper, self._process = None, keeper, this_process()
            held = self._held = await contender.acquire(self._wait, self._store.timeout)
            if held is None:
                raise why_not_acquired(contender)
            keeper.keep(held)
        except GeneratorExit:
            raise
        except BaseException:
            if (held := self._let_go()) is not None:
                await release(self._store, held)
            raise
        return held

    def _let_go(self) -> HeldKey | None:
        """End the block and the renewals, and return the key to release. A fork leaves it to its parent."""
        held = self._held if self._process == this_process() else None
        if held is not None:
            self._keeper.remove(held)
        self._held = None
        self._claim.end()
        return held


class Lock(HeldLock):
    """A lock, which this client holds within a `with` block.

        with client.lock("cron/report", wait=10) as lock:
            client.put("report/last", "ok", locked=lock)

    A thread renews it. If no node answers for too long, or the client is closed, the lock is lost, and another client
    may get it: call `check()` before each step that only the holder may do. If it was lost, the block ends with
    LockLost, unless it ends with another exception.
    """

    def __enter__(self) -> Self:
        run(self._acquire(SharedKeeper.of(self._store)))
        return self

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, trace: object) -> None:
        if (held := self._let_go()) is not None and not run(release(self._store, held)) and kind is None:
            raise self._lost(held, " before the block ended")


class Keeping:
    """Keeps a key for one `with` block, and creates it again if it is lost."""

    def __init__(self, store: Store, keeper: SharedKeeper, contender: Contender) -> None:
        self.failure: ClientError | None = None
        self.restoring: object = None
        """The thread or task that has last created the key again, or still tries to."""
        self.process = this_process()
        self._store = store
        self._keeper = keeper
        self._contender = contender
        self._held: HeldKey | None = None
        """The key that was created last, even if it is lost."""
        self._is_over = False
        self._is_creating = False
        self._on_created: Callable[[], object] = lambda: None
        self._lock = RLock()

    async def begin(self) -> None:
        """Create the key. If it exists, replace it: it may be left from an earlier run of the program."""
        while (held := await self._contender.acquire(0, self._store.timeout)) is None:
            _, taken = self._contender.taken.popitem()
            with suppress(Conflict):
                await self._store.write(kv.Delete(taken.key, taken.mod_revision), kv.DeleteResult, None)
        await self._keep(held)

    async def _keep(self, held: HeldKey) -> None:
        with self._lock:
            if not self._is_over:
                self._held, self.failure = held, None
                held.on_lost = partial(self._on_lost, held)
                self._keeper.keep(held)
                return
        await release(self._store, held)

    def _on_lost(self, held: HeldKey) -> None:
        self.failure = LockLost(f"{kv.printable(held.key)} was lost: {self._keeper.why_lost(held)}")
        self.restoring = self._keeper.start(partial(self._restore, held))

    async def _restore(self, lost: HeldKey) -> None:
        """Create the key again. If another client has created it in the meantime, wait until it is gone."""
        # A new leader starts each TTL again, so the key may have outlived an outage. Then it goes on without a gap.
        self._contender.own = lost.key, lost.token
        try:
            await self._contend(self._contender)
        finally:
            await self._contender.remove_own()

    async def _contend(self, contender: Contender) -> None:
        while not self._is_over:
            try:
                if contender.taken and not await contender.wait(Deadline(REST_S)):
                    continue
                if await self._create_again(contender):
                    return
                self.failure = why_not_acquired(contender)
            except ClientError as error:
                self.failure = error
                if isinstance(error, ClientClosed):
                    return
                await self._store.dispatcher.network.sleep(REST_S)

    async def _create_again(self, contender: Contender) -> bool:
        """Try once, unless the block has ended. Return False if another client has the key."""
        with self._lock:
            if self._is_over:
                return True
            self._is_creating = True
        try:
            if (held := await contender.attempt(self._store.deadline(None))) is not None:
                contender.taken.clear()
                await self._keep(held)
            return held is not None
        finally:
            with self._lock:
                self._is_creating = False
                self._on_created()

    async def end(self) -> None:
        """Remove the key. If it is being created again, wait a moment for that attempt, which then removes it."""
        with self._lock:
            self._is_over = True
        if self._held is not None:
            self._keeper.remove(self._held)
            await release(self._store, self._held)
        with suppress(ClientClosed):
            with self._lock:
                if not self._is_creating:
                    return
                created = self._store.dispatcher.network.scope().signal()
                self._on_created = created.release
            await created.wait(Deadline(min(self._store.timeout, LAST_S)))


class KeptKey:
    """A key that exists for as long as this client keeps it: what `Kept` and `AsyncKept` have in common."""

    def __init__(self, store: Store, key: Text, value: Text, *, ttl: float) -> None:
        self._store = store
        self._claim = Claim(store, key, value, ttl, 1)
        self._keeping: Keeping | None = None

    @property
    def failure(self) -> ClientError | None:
        """Why the key is lost and not created again yet; None: it exists, as far as this client knows."""
        return None if self._keeping is None else self._keeping.failure

    async def _begin(self, keeper: SharedKeeper) -> None:
        keeping = self._keeping = Keeping(self._store, keeper, self._claim.begin())
        try:
            await keeping.begin()
        except GeneratorExit:
            raise
        except BaseException:
            self._let_go()
            await keeping.end()
            raise

    def _let_go(self) -> Keeping | None:
        """End the block, and return what has to be ended. A fork leaves the key to its parent."""
        keeping, self._keeping = self._keeping, None
        self._claim.end()
        return keeping if keeping is not None and keeping.process == this_process() else None


class Kept(KeptKey):
    """A key that exists while a `with` block runs, such as the address of a service.

        with client.keep("api/h1", "10.0.0.1:80", ttl=10):
            server.serve_forever()

    A thread renews it, and creates it again after an outage. If this process dies, the key ends after its time to live.
    """

    def __enter__(self) -> Self:
        run(self._begin(SharedKeeper.of(self._store)))
        return self

    def __exit__(self, *_: object) -> None:
        if (keeping := self._let_go()) is not None:
            run(keeping.end())


def why_not_acquired(contender: Contender) -> ClientError:
    """Return the error for a contender that has not acquired a key."""
    taken = next(iter(contender.taken.values()))
    return contender.failure or LockTaken(f"{kv.printable(taken.key)} is held by {kv.printable(taken.value)}", taken)


async def release(store: Store, held: HeldKey) -> bool:
    """Release a key, and return False if it was lost before. If no node answers, it ends after its time to live."""
    # The key of a lost lock may still exist, and the next holder should not have to wait for it.
    is_lost = held.time.is_lost(moment := now())
    limit = Deadline(min(store.timeout, LAST_S if is_lost else max(LAST_S, held.time.until - moment)))
    with suppress(ClientError):
        if not (await write_as_holder(store.dispatcher, held, [kv.Delete(held.key)], limit)).held and not is_lost:
            held.lose()
            return False
    return not is_lost
