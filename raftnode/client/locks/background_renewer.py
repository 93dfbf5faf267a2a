"""The background work for a client's locks, leases and kept keys: renewals, the stop timer, and releases."""

import math
import time
from collections.abc import Callable, Coroutine
from contextlib import closing
from functools import partial
from threading import Thread
from typing import Any, Final, Self

from raftnode.client.deadline import Deadline
from raftnode.client.dispatch.blocking import BlockingNetwork, run
from raftnode.client.dispatch.dispatcher import Dispatcher
from raftnode.client.errors import ClientClosed, ClientError
from raftnode.client.locks.lease import now
from raftnode.client.locks.renewer import LAST_TRY_S, GrantedLease, HeldKey, LeaseRenewer
from raftnode.client.stats import log_warning
from raftnode.client.store import Store
lazy from raftnode.client.dispatch.async_network import AsyncioNetwork

CLOCK_POLL_S: Final = 1.0
"""How often to look at the clock: timers do not count the time in which the machine was suspended."""

STOP_BATCH_S: Final = 0.02
"""Holders that must stop within this time are stopped together, because each look reads all locks."""


type Work[T] = Callable[[], Coroutine[Any, Any, T]]


class BackgroundRenewer(LeaseRenewer):
    """Renews all keys of a blocking client in one thread. A timer stops their holders, even if the renewals hang."""

    network_type: type[BlockingNetwork | AsyncioNetwork] = BlockingNetwork

    def __init__(self, store: Store) -> None:
        super().__init__(store.dispatcher)
        self._store = store
        self._stops: dict[HeldKey, Callable[[], object]] = {}
        self._stopped_by_close: set[HeldKey] = set()
        self._timer_at = math.inf
        """When the timer fires, on the monotonic clock. A timer that was set for another time does nothing."""

    @classmethod
    def of(cls, store: Store) -> Self:
        """Return the client's renewer for this process and event loop. Raises ClientClosed."""
        scope = store.dispatcher.network.scope()
        if not isinstance(renewer := scope.renewer, cls):
            renewer = scope.renewer = cls(store)
        return renewer

    # How work runs. The renewer of an event loop overrides these methods.

    def start(self, work: Work[None]) -> object:
        """Do some work in the background."""
        thread = Thread(target=lambda: run(work()), name="raftnode-lease", daemon=True)
        thread.start()
        return thread

    def start_acquiring(self, work: Work[None]) -> object:
        """Do background work that may create a key."""
        return self.start(work)

    async def acquire(self, work: Work[HeldKey | None]) -> HeldKey | None:
        """Do work that may create a key, and return that key."""
        return await work()

    async def finish[T](self, work: Work[T]) -> T:
        """Do work that removes a key, and return its result."""
        return await work()

    def _call_later(self, seconds: float, function: Callable[[], None]) -> None:
        async def wait_and_call() -> None:
            time.sleep(seconds)
            function()

        self.start(wait_and_call)

    async def _call_back[T](self, callback: Callable[[T], object], error: T) -> None:
        callback(error)

    # Holding.

    def keep(self, held: HeldKey) -> None:
        """Renew a key from now on."""
        if self.add(held):
            self.start(self.run)

    def guard(self, held: HeldKey, stop: Callable[[], object], *, at_close: bool = False) -> None:
        """Call `stop` once if the key is lost or about to be, unless it is removed before. `stop` must not wait.

        With `at_close`, call it as soon as the client is closed, even if the key has time left.
        """
        with self._lock:
            self._stops[held] = stop
            if at_close:
                self._stopped_by_close.add(held)
            held.on_lost = partial(self._stop, held)
            self._look_at(held.lease.stop_at)

    def remove(self, held: HeldKey) -> None:
        """Stop renewing and guarding a key."""
        with self._lock:
            super().remove(held)
            self._stops.pop(held, None)
            self._stopped_by_close.discard(held)

    def report[T](self, callback: Callable[[T], object], error: T) -> None:
        """Pass a loss to a program's callback in the background, and log the callback's exception."""

        async def call() -> None:
            try:
                await self._call_back(callback, error)
            except Exception as failure:
                log_warning(f"on_lost raised an exception after {error}", failure)

        self.start(call)

    def _stop(self, held: HeldKey) -> None:
        if (stop := self._stops.pop(held, None)) is not None:
            stop()

    def _look_at(self, moment: float) -> None:
        delay = min(max(moment - now(), 0.0), CLOCK_POLL_S)
        if (when := time.monotonic() + delay) < self._timer_at:
            self._call_later(delay, partial(self._look, when))
            self._timer_at = when

    def _look(self, when: float) -> None:
        with self._lock:
            if when != self._timer_at:
                return
            self._timer_at = math.inf
            soon = now() + STOP_BATCH_S
            due = [held for held in self._stops if held.lease.stop_at <= soon or held.lease.is_deleted]
            if self._is_closed():
                self.failure = ClientClosed()
                due += self._stopped_by_close
            for held in due:
                self._stop(held)
            if self._stops:
                self._look_at(min(held.lease.stop_at for held in self._stops))

    def _is_closed(self) -> bool:
        try:
            self._dispatcher.network.scope()
        except ClientClosed:
            return True
        return False

    # Releasing.

    async def release(self, held: HeldKey) -> bool:
        """Delete a key, and return False if it was lost before. If no node answers, the key expires after its TTL."""
        # The key of a lost lock may still exist, and the next holder should not have to wait for it.
        is_lost = held.lease.is_lost(moment := now())
        limit = Deadline(
            min(self._store.timeout, LAST_TRY_S if is_lost else max(LAST_TRY_S, held.lease.until - moment))
        )
        try:
            if not await held.delete(self._dispatcher, limit) and not is_lost:
                held.lose()
                return False
        except ClientError as error:
            if self._is_closed():
                await self._release_again(held)
            else:
                _warn_of_leftover(held, error)
        except GeneratorExit:
            raise
        except BaseException:
            await self._release_again(held)
            raise
        return not is_lost

    async def _release_again(self, held: HeldKey) -> None:
        """Make a last, short try after an interruption. It has its own connection, because the client may be closed."""
        store = self._store
        endpoints = [*dict.fromkeys(filter(None, [store.stats.leader, *store.dispatcher.endpoints]))]
        with closing(self.network_type(store.dispatcher.network.guard)) as network:
            try:
                await held.delete(
                    Dispatcher(endpoints, network, explain_s=0.0), Deadline(min(store.timeout, LAST_TRY_S))
                )
            except ClientError as error:
                _warn_of_leftover(held, error)


def _warn_of_leftover(held: HeldKey, error: ClientError) -> None:
    noun = "lease" if isinstance(held, GrantedLease) else "key"
    log_warning(f"the {noun} {held.name} could not be released, and may still exist: {error}")
