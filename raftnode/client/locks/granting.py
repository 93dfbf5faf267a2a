"""The result of `lease()`."""

import os
from collections.abc import Callable
from typing import Self

from raftnode.client.arguments import Duration
from raftnode.client.deadline import Deadline
from raftnode.client.dispatch.blocking import run
from raftnode.client.errors import LeaseLost
from raftnode.client.keys.reading import expect
from raftnode.client.locks.background_renewer import BackgroundRenewer
from raftnode.client.locks.holder import Holder, check_ttl, end_block
from raftnode.client.locks.lease import LeaseTime, now
from raftnode.client.locks.renewer import GrantedLease, renew
from raftnode.client.stats import log_warning
from raftnode.client.store import Store
from raftnode.wire import kv
from raftnode.wire.leases import Grant


class HeldLease(Holder[LeaseLost]):
    """A lease of this client: what `Lease` and `AsyncLease` have in common."""

    _noun, _verb, _error = "lease", "grant", LeaseLost

    def __init__(self, store: Store, ttl: Duration, on_lost: Callable[[LeaseLost], object] | None) -> None:
        super().__init__(store, _log_loss if on_lost is None else on_lost)
        self._ttl = check_ttl(ttl)

    @property
    def id(self) -> int:
        """The lease's id, which another process can pass as `lease=`. Raises LeaseLost if it is not granted."""
        return self._holding().token

    def __int__(self) -> int:
        return self.id

    def check(self) -> None:
        """Raise LeaseLost if the lease is lost. This only reads the clock, so any thread can call it often."""
        self._checked()

    async def _create(self) -> GrantedLease:
        """Create a lease. If this fails halfway, it leaves a lease without keys, which expires."""
        deadline = self._store.deadline(None)
        owner = await self._store.caller_name(deadline)
        while True:
            lease_id = (int.from_bytes(os.urandom(8)) >> 2) + 1
            held = GrantedLease(lease_id, owner, LeaseTime(self._ttl, 0.0, now()))
            command = kv.encode(Grant(lease_id, kv.whole_ms(self._ttl), owner))
            expect((await self._store.dispatcher.write(command, deadline)).result, kv.PutResult)
            if await self._confirm(held, deadline):
                return held

    async def _confirm(self, held: GrantedLease, deadline: Deadline) -> bool:
        """Renew a lease whose grant took most of its time. Return False if it has expired."""
        while not held.lease.may_start(now()):
            held.lease = LeaseTime(self._ttl, 0.0, now())
            if not any(await renew(self._store.dispatcher, [], deadline, [held])):
                return False
        return True


class Lease(HeldLease):
    """A lease, which this client holds within a `with` block, or from `grant()` to `revoke()`.

        with client.lease() as lease:
            client.put("api/h1/address", "10.0.0.1:80", lease=lease)
            server.serve_forever()

    A thread renews it. A lost lease never returns, and neither do its keys. The block then raises LeaseLost at its end.
    If the block raises another exception, that exception gets the loss as a note.
    """

    def grant(self) -> Self:
        """Create the lease and begin to renew it. Call `revoke()` even if it is lost."""
        run(self._hold(BackgroundRenewer.of(self._store), self._create))
        return self

    def revoke(self) -> None:
        """End the lease, if it is granted, and delete its keys. Raises LeaseLost if it was lost before.

        If no node answers, it logs a warning, and the lease expires after its TTL.
        """
        self.__exit__(None, None, None)

    def __enter__(self) -> Self:
        return self.grant()

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, trace: object) -> None:
        if self._held is not None:
            end_block(run(self._release("")), error)


def _log_loss(error: LeaseLost) -> None:
    log_warning(str(error))
