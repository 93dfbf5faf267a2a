"""Renews the keys and leases that a client holds, over any network."""

import math
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from functools import partial
from heapq import heappop, heappush
from itertools import count
from threading import RLock
from typing import Final

from raftnode.client.deadline import RETRY_DELAY_S, TIMEOUT_S, Deadline
from raftnode.client.dispatch.dispatcher import Dispatcher
from raftnode.client.errors import ClientClosed, ClientError, CommandAborted
from raftnode.client.keys.reading import SILENCE_S, ChangeReader, expect
from raftnode.client.locks.fencing import fenced
from raftnode.client.locks.lease import LeaseTime, now
from raftnode.wire import kv
from raftnode.wire.client import KEPT_KEYS_MAX, KeepAlive, Read
from raftnode.wire.leases import Revoke, lease_key
from raftnode.wire.progress import HOLD_STEP_S

LOCK_RETRY_S: Final = 1.0
"""How long to wait after a failure before the next attempt."""

LAST_TRY_S: Final = 1.0
"""How long a request may take if the caller's time is over: a last attempt, or the removal of an unwanted key."""

WATCH_AFTER_S: Final = 0.1
"""When the watch of a new key begins. Many locks are released before, and the watch misses nothing."""

EARLY_SHARE: Final = 1 / 30
"""A watched key is renewed up to this share of its TTL early, when its node answers the watches of many clients.

Their renewals then share one round of heartbeats.
"""

EXISTENCE_CHECK_S: Final = 1.0
CHECKED_KEYS: Final = 100
"""If no watch covers the held keys, so many of them are renewed this often, which shows whether they still exist."""

DELETED: Final = "its key was deleted, or another client has it"

LOSS_REASON_WAIT_S: Final = 0.25
"""How long the report of lost keys may wait for the reads that find the reason."""


def _nothing() -> None:
    pass


class HeldKey:
    """A key that this client holds."""

    gone = DELETED
    """The reason of a loss if it no longer exists."""

    def __init__(self, key: bytes, token: int, lease: LeaseTime) -> None:
        self.key = key
        self.token = token
        self.lease = lease
        self.seen = token
        """The revision up to which its changes are known."""
        self.watch_at = now() + WATCH_AFTER_S
        """From when its renewer may watch it; inf: after the next renewal."""
        self.failure: ClientError | None = None
        """Why its last renewal had no answer in time; None if it had one."""
        self.refusal = "its key was deleted or overwritten"
        """Why the cluster no longer renews it, as far as that is known. Valid if `lease.is_deleted`."""
        self.is_restorable = False
        """Whether its holder takes it back after a loss. Its renewals then need not hurry at the end of its time."""
        self.on_lost: Callable[[], object] = _nothing
        """Called by its renewer, which no longer renews it. It must not wait."""

    def lose(self) -> None:
        """Record that the key is gone. If its time was over before, that remains the reason."""
        if not self.lease.is_lost(now()):
            self.refusal = self.gone
            self.lease.lose()

    @property
    def name(self) -> str:
        """Its name in messages."""
        return kv.printable(self.key)

    async def delete(self, dispatcher: Dispatcher, deadline: Deadline) -> bool:
        """Delete it, and return False if it was gone before. Raises as `Dispatcher.write` does."""
        return (await write_as_holder(dispatcher, self, [kv.Delete(self.key)], deadline)).held


class GrantedLease(HeldKey):
    """A lease of the store, with its id as the token. It is renewed like a key, but no watch shows its end."""

    gone = "it was revoked, or has expired"

    def __init__(self, lease_id: int, owner: str, time: LeaseTime) -> None:
        super().__init__(lease_key(lease_id), lease_id, time)
        self.owner = owner
        self.refusal = self.gone

    @property
    def name(self) -> str:
        """Its id in hexadecimal, as the log and etcdctl show it."""
        return f"{self.token:x}"

    async def delete(self, dispatcher: Dispatcher, deadline: Deadline) -> bool:
        """Revoke it, and return False if it had ended before. Raises as `Dispatcher.write` does."""
        try:
            expect((await dispatcher.write(kv.encode(Revoke(self.token, self.owner)), deadline)).result, kv.Deleted)
        except CommandAborted:
            return False
        return True


class LeaseRenewer:
    """Renews the keys that this client holds, many with one request. Any thread may add and remove keys.

    Between renewals it notices if a key is deleted. A single key is watched. Several keys are renewed early instead,
    because a watch of their common prefix might have to read every change in the store: see EXISTENCE_CHECK_S.
    """

    def __init__(self, dispatcher: Dispatcher) -> None:
        self.failure: ClientError | None = None
        """Why there was no answer to the last renewal; None: there was one."""
        self._dispatcher = dispatcher
        self._held: set[HeldKey] = set()
        self._queue: list[tuple[float, int, HeldKey]] = []
        """A heap of the keys by the time of their renewal. Removed keys stay until they come first."""
        self._numbers = count()
        self._check_at = 0.0
        self._wake: Callable[[], object] = _nothing
        self._wakes_at = 0.0
        """When `run()` looks at the keys again without `_wake()`."""
        self._lock = RLock()
        self._is_running = False

    def add(self, held: HeldKey) -> bool:
        """Keep a key from now on. Return whether the caller has to start `run()`, because it is not running."""
        with self._lock:
            self._held.add(held)
            self._enqueue(held)
            if held.lease.renew_at < self._wakes_at:
                self._interrupt()
            return not self._is_running

    def remove(self, held: HeldKey) -> None:
        """Stop renewing a key."""
        with self._lock:
            self._held.discard(held)
            if not self._held:
                self._interrupt()

    def why_lost(self, held: HeldKey) -> str:
        """Return why a key is lost, or about to be. A lost key may still exist, even without a TTL: release it."""
        if held.lease.is_deleted:
            return held.refusal
        reasons = []
        if held.lease.is_shortened:
            reasons.append(f"its key was overwritten with a shorter TTL of {held.lease.ttl:g}s")
        if (failure := held.failure or self.failure) is not None:
            reasons.append(f"no node renewed it: {failure}")
        return ", and ".join(reasons) or "it was not renewed in time, because this process was paused"

    def _enqueue(self, held: HeldKey) -> None:
        heappush(self._queue, (held.lease.renew_at, next(self._numbers), held))

    def _interrupt(self) -> None:
        wake, self._wake = self._wake, _nothing
        wake()

    async def run(self) -> None:
        """Renew keys until none is left, or until the client is closed. If it is running already, return at once."""
        with self._lock:
            if self._is_running:
                return
            self._is_running = True
        self.failure, self._check_at = None, now() + EXISTENCE_CHECK_S
        # Another `run()` may begin before this one has ended, so each has its own object.
        clocks, clock = self._dispatcher.network.guard.outage.lease_clocks, partial(self._time_left)
        try:
            clocks.add(clock)
            while (step := self._next_step()) is not None:
                await step()
        except BaseException as error:
            self.failure = ClientError(f"the renewals failed with {error!r}")
            self._wake, self._is_running = _nothing, False
            raise
        finally:
            clocks.discard(clock)

    def _time_left(self) -> float:
        """Return the seconds within which the most urgent renewal must succeed."""
        moment = now()
        urgent = [held for held in self._held.copy() if not held.is_restorable]
        return min((held.lease.time_left(moment) for held in urgent), default=math.inf)

    def _next_step(self) -> Callable[[], Awaitable[None]] | None:
        """Return what to do now; None: `run()` ends. A key that is added from now on interrupts a wait."""
        with self._lock:
            self._wake = _nothing
            try:
                event = self._dispatcher.network.scope().event()
            except ClientClosed as error:
                self.failure, self._is_running = error, False
                return None
            if (first := self._first()) is None:
                self._is_running = False
                return None
            moment = now()
            watch_at = first.watch_at if len(self._held) == 1 and not isinstance(first, GrantedLease) else math.inf
            renew_at = first.lease.renew_at if watch_at <= moment else min(first.lease.renew_at, self._check_at)
            early_s = min(HOLD_STEP_S, EARLY_SHARE * first.lease.ttl) if watch_at <= moment else 0.0
            if renew_at - early_s <= moment:
                return self._renew
            if watch_at <= moment:
                changes = ChangeReader(self._dispatcher, first.key, math.inf, SILENCE_S, early_s)
                self._wake, self._wakes_at = changes.stop, math.inf
                return partial(self._watch, first, changes, Deadline(renew_at - moment))
            self._wake, self._wakes_at = event.release, min(renew_at, watch_at)
            return partial(event.wait, Deadline(self._wakes_at - moment))

    def _first(self) -> HeldKey | None:
        """Return the key that must be renewed first. Forget the keys before it, which are removed or lost."""
        while self._queue:
            held = self._queue[0][2]
            if held in self._held and not held.lease.is_lost(now()):
                return held
            heappop(self._queue)
            self._forget(held)
        return None

    def _forget(self, held: HeldKey) -> None:
        if held in self._held:
            self._held.remove(held)
            held.on_lost()

    def _take_batch(self) -> list[HeldKey]:
        """Take the keys for one request out of the queue: those that are due, and the next ones up to CHECKED_KEYS."""
        batch: list[HeldKey] = []
        size, moment = 0, now()
        with self._lock:
            while len(batch) < KEPT_KEYS_MAX and size < kv.CHANGED_KEY_BYTES_MAX:
                held = self._first()
                if held is None or (len(batch) >= CHECKED_KEYS and held.lease.renew_at > moment):
                    break
                batch.append(heappop(self._queue)[2])
                size += len(held.key)
        return batch

    async def _renew(self) -> None:
        if not (batch := self._take_batch()):
            return
        deadline = Deadline(min(held.lease.renewal_timeout for held in batch))
        if self._dispatcher.network.guard.outage.is_on and self._time_left() == math.inf:
            # Each short try would begin with another round of dials.
            deadline = Deadline(min(TIMEOUT_S, *(held.lease.ttl / 3 for held in batch)))
        keys = [held for held in batch if not isinstance(held, GrantedLease)]
        leases = [held for held in batch if isinstance(held, GrantedLease)]
        sent = now()
        try:
            ttls = await renew(self._dispatcher, [(held.key, held.token) for held in keys], deadline, leases)
            self.failure, self._check_at = None, sent + EXISTENCE_CHECK_S
            lookup = Deadline(LOSS_REASON_WAIT_S)
            # The renewed keys come first, so that no lookup delays them.
            for held, ttl in sorted(zip([*keys, *leases], ttls, strict=True), key=lambda answer: not answer[1]):
                if not ttl and held in self._held and not lookup.passed and not isinstance(held, GrantedLease):
                    await self._explain_refusal(held, lookup)
                held.lease.take_answer(sent, ttl, now())
                held.watch_at = min(held.watch_at, sent)
                if held.failure is not None and not held.lease.is_lost(now()):
                    held.failure = None
        except ClientError as error:
            self.failure = error
            for held in batch:
                held.failure = error
            # A refusal may have come at once.
            await self._dispatcher.network.sleep(min(max(deadline.remaining(), RETRY_DELAY_S), LOCK_RETRY_S))
        finally:
            with self._lock:
                for held in batch:
                    if held.lease.is_lost(now()):
                        self._forget(held)
                    else:
                        self._enqueue(held)

    async def _explain_refusal(self, held: HeldKey, deadline: Deadline) -> None:
        """Find out why a renewal was refused. If the read fails, the reason stays the general one."""
        with suppress(ClientError):
            query = kv.encode(kv.List(held.key, limit=1, keys_only=True))
            items = expect((await self._dispatcher.call(Read(0, query), deadline)).result, kv.ListResult).items
            exists = any((item.key, item.create_revision) == (held.key, held.token) for item in items)
            held.refusal = "its key was overwritten without a TTL" if exists else DELETED

    async def _watch(self, held: HeldKey, changes: ChangeReader, deadline: Deadline) -> None:
        """Wait for changes of a key until the deadline."""
        try:
            found = await changes.next(held.seen, deadline)
        except ClientError:
            if not changes.is_stopped:
                # Renewals do not depend on the watch, and take its place.
                held.watch_at = math.inf
            return
        if found is None:
            return
        values = [change.value for change in found.changes if change.key == held.key]
        if None in values:
            held.lose()
        elif values or found.lost_before > held.seen:
            # It may be gone, or have another TTL.
            held.watch_at, self._check_at = math.inf, 0.0
        held.seen = found.through


async def write_as_holder(
    dispatcher: Dispatcher, held: HeldKey, operations: Sequence[kv.Operation], deadline: Deadline
) -> kv.Transacted:
    """Write only if this key is still held: see `Transacted.held`. Raises as `Dispatcher.write` does."""
    command = fenced(kv.Transact([], [*operations]), held.key, held.token)
    return expect((await dispatcher.write(kv.encode(command), deadline)).result, kv.Transacted)


async def renew(
    dispatcher: Dispatcher, keys: Sequence[tuple[bytes, int]], deadline: Deadline, leases: Sequence[GrantedLease] = ()
) -> list[float]:
    """Renew keys with these tokens, and then leases. Return their TTLs in seconds; 0 for each that is lost."""
    answer = await dispatcher.call(KeepAlive(0, [*keys], [(each.token, each.owner) for each in leases]), deadline)
    return [max(ttl_ms, 0) / 1000 for ttl_ms in answer.ttls_ms]
