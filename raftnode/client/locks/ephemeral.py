"""The result of `keep()`."""

from collections.abc import Callable
from contextlib import suppress
from functools import partial
from threading import RLock
from typing import Self

from raftnode.client.arguments import Duration, Text
from raftnode.client.deadline import Deadline
from raftnode.client.dispatch.blocking import run
from raftnode.client.errors import ClientClosed, ClientError, Conflict, LockLost, OutcomeUnknown
from raftnode.client.forks import this_process
from raftnode.client.locks.background_renewer import BackgroundRenewer
from raftnode.client.locks.fencing import as_transaction, fenced
from raftnode.client.locks.holder import BlockGuard
from raftnode.client.locks.key_contender import KeyContender
from raftnode.client.locks.lease import now
from raftnode.client.locks.lock import LockOptions, why_not_acquired
from raftnode.client.locks.renewer import LAST_TRY_S, LOCK_RETRY_S, HeldKey
from raftnode.client.store import Store
from raftnode.wire import kv


class EphemeralKey:
    """Keeps a key for one `with` block, and creates it again if it is lost."""

    def __init__(self, store: Store, renewer: BackgroundRenewer, options: LockOptions) -> None:
        self._contender = options.contender()
        self.restoring: object = None
        """The thread or task that has last created the key again, or still tries to."""
        self.process = this_process()
        self.renewer = renewer
        self._store = store
        self._put = options.put
        self._failure: ClientError | None = None
        self._is_in_doubt = False
        """Whether an unanswered write may have created the key again."""
        self._held: HeldKey | None = None
        """The key that was created last, even if it is lost."""
        self._is_over = False
        self._is_creating = False
        self._on_created: Callable[[], object] = lambda: None
        self._lock = RLock()

    @property
    def failure(self) -> ClientError | None:
        """Why the key is lost. The clock decides, because the renewals may hang or have ended with the client."""
        if self.process != this_process():
            return self._failure
        with self._lock:
            if self._failure is None and self._held is not None and self._held.lease.is_lost(now()):
                return self._lost(self._held)
            return self._failure

    def _lost(self, held: HeldKey) -> LockLost:
        return LockLost(f"{kv.printable(held.key)} was lost: {self.renewer.why_lost(held)}")

    async def begin(self) -> None:
        """Create the key. If it exists, replace it: it may be left from an earlier run of the program."""
        held = await self.renewer.acquire(self._replace)
        assert held is not None, "the key is replaced until that succeeds"
        await self._keep(held)

    async def _replace(self) -> HeldKey:
        while (held := await self._contender.acquire(0, self._store.timeout)) is None:
            _, taken = self._contender.taken.popitem()
            with suppress(Conflict):
                await self._store.write(kv.Delete(taken.key, taken.mod_revision), kv.DeleteResult, None)
        return held

    async def _keep(self, held: HeldKey) -> None:
        with self._lock:
            if not self._is_over:
                self._held, self._failure, self._is_in_doubt = held, None, False
                held.on_lost, held.is_restorable = partial(self._on_lost, held), True
                self._store.dispatcher.network.guard.outage.lease_clocks.add(self._time_left)
                self.renewer.keep(held)
                return
        await self.renewer.release(held)

    def _time_left(self) -> float:
        """Return the whole TTL, because a new leader starts it again."""
        return self._put.ttl_ms / 1000

    def _on_lost(self, held: HeldKey) -> None:
        self._failure = self._lost(held)
        self.restoring = self.renewer.start_acquiring(partial(self._restore, held))

    async def _restore(self, lost: HeldKey) -> None:
        """Create the key again. If another client has created it in the meantime, wait until it is gone."""
        # A new leader starts each TTL again, so the key may have outlived an outage. In that case, renew it.
        self._contender.own = lost.key, lost.token
        try:
            await self._contend(self._contender, lost)
        finally:
            await self._contender.remove_own()

    async def _contend(self, contender: KeyContender, lost: HeldKey) -> None:
        while not self._is_over:
            retry = Deadline(LOCK_RETRY_S)
            try:
                await self._reclaim(contender, lost)
                if contender.taken and not await contender.wait(Deadline(LOCK_RETRY_S)):
                    continue
                if await self._create_again(contender):
                    return
                self._failure = why_not_acquired(contender)
            except ClientError as error:
                self._failure = error
                self._is_in_doubt |= isinstance(error, OutcomeUnknown)
                if isinstance(error, ClientClosed):
                    return
                await self._store.dispatcher.network.sleep(retry.remaining())

    async def _reclaim(self, contender: KeyContender, lost: HeldKey) -> None:
        """Take the key back if it is this client's: a write removed its TTL, or its creation was not answered."""
        if (taken := contender.taken.get(lost.key)) is None:
            return
        if taken.create_revision == lost.token or (self._is_in_doubt and taken.value == self._put.value):
            contender.own = taken.key, taken.create_revision
            await self._store.write(fenced(as_transaction(self._put), *contender.own), kv.Transacted, None)
            contender.taken.clear()

    async def _create_again(self, contender: KeyContender) -> bool:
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
            self._store.dispatcher.network.guard.outage.lease_clocks.discard(self._time_left)
        if self._held is not None:
            self.renewer.remove(self._held)
            await self.renewer.release(self._held)
        with suppress(ClientClosed):
            with self._lock:
                if not self._is_creating:
                    return
                created = self._store.dispatcher.network.scope().event()
                self._on_created = created.release
            await created.wait(Deadline(min(self._store.timeout, LAST_TRY_S)))


class KeptKey:
    """A key that exists for as long as this client keeps it: what `Kept` and `AsyncKept` have in common."""

    def __init__(self, store: Store, key: Text, value: Text, *, ttl: Duration) -> None:
        self._store = store
        self._options = LockOptions(store, key, value, ttl, 1, is_lock=False)
        self._block = BlockGuard("keep")
        self._ephemeral: EphemeralKey | None = None

    @property
    def failure(self) -> ClientError | None:
        """Why the key is lost and not created again yet; None: it exists, as far as this client knows."""
        return None if self._ephemeral is None else self._ephemeral.failure

    async def _begin(self, renewer: BackgroundRenewer) -> None:
        ephemeral = EphemeralKey(self._store, renewer, self._options)
        self._block.begin()
        try:
            self._ephemeral = ephemeral
            await ephemeral.begin()
        except GeneratorExit:
            raise
        except BaseException:
            self._let_go()
            await ephemeral.end()
            raise

    def _let_go(self) -> EphemeralKey | None:
        """End the block, and return what has to be ended. A fork leaves the key to its parent."""
        ephemeral, self._ephemeral = self._ephemeral, None
        self._block.end()
        return ephemeral if ephemeral is not None and ephemeral.process == this_process() else None


class Kept(KeptKey):
    """A key that exists while a `with` block runs, such as the address of a service.

        with client.keep("api/h1", "10.0.0.1:80"):
            server.serve_forever()

    A thread renews it, and creates it again after an outage. If this process dies, the key expires after its TTL.
    """

    def __enter__(self) -> Self:
        run(self._begin(BackgroundRenewer.of(self._store)))
        return self

    def __exit__(self, *_: object) -> None:
        if (ephemeral := self._let_go()) is not None:
            run(ephemeral.end())
