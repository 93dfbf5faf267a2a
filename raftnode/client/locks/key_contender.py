"""Creates a key with a time to live (TTL) if it does not exist, and waits for its deletion if it does.

That is all that `keep()` needs. Locks build on it: see `contender.py`.
"""

import math
from collections.abc import Callable, Container
from contextlib import suppress
from functools import partial

from raftnode.client.deadline import Deadline
from raftnode.client.dispatch.dispatcher import Dispatcher
from raftnode.client.errors import ClientError, Conflict, NotDone, OutcomeUnknown, Refused
from raftnode.client.keys.reading import LONG_POLL_S, SILENCE_S, ChangeReader, expect
from raftnode.client.locks.fencing import fenced
from raftnode.client.locks.lease import LeaseTime, now
from raftnode.client.locks.renewer import LAST_TRY_S, LOCK_RETRY_S, HeldKey, renew
from raftnode.wire import kv
from raftnode.wire.client import ErrorCode, Read
from raftnode.wire.slots import slot_keys


class KeyContender:
    """Tries to acquire a key; with several `slots`, one of the keys KEY/1, KEY/2 and so on."""

    def __init__(
        self, dispatcher: Dispatcher, key: bytes, value: bytes, *, ttl: float, grace: float, slots: int = 1
    ) -> None:
        self.taken: dict[bytes, kv.KeyValue] = {}
        """The keys that have another holder, as they were at the last look."""
        self.locks: Container[bytes] = ()
        """Those of them that are known to be locks. A message may show only their values."""
        self.on_taken: Callable[[], object] = lambda: None
        """Called whenever a look finds that all keys are taken, or that they have new holders."""
        self.failure: ClientError | None = None
        """Why the last attempt had no answer, so that `taken` is out of date; None: it had one."""
        self.own: tuple[bytes, int] | None = None
        """A key that this client created but does not hold, with its token. The next attempt begins by renewing it."""
        self.further_wait = 0.0
        """How long later calls of `acquire()` will wait in addition. A lock then keeps its place in the queue."""
        self._dispatcher = dispatcher
        self._has_answered = False
        """Whether the cluster has answered before. Only then wait for it if it does not."""
        self._prefix = key if slots == 1 else key + b"/"
        self._keys = slot_keys(key, slots)
        self._value = value
        self._ttl = ttl
        self._grace = grace

    async def acquire(self, wait: float, timeout: float) -> HeldKey | None:
        """Acquire one of the keys within `wait` seconds; None: all are still taken. Call it again to wait longer.

        The first answer may take `timeout` seconds. Later, an outage only counts as waiting. Raises as
        `Dispatcher.write` does. If it does not return a key, it tries to remove any key that it has created.
        """
        try:
            held = await self._contend(Deadline(wait), timeout)
        except GeneratorExit:
            raise
        except BaseException:
            await self.remove_own()
            raise
        await self.remove_own()
        return held

    async def _contend(self, wait_deadline: Deadline, timeout: float) -> HeldKey | None:
        while await self._await_turn(wait_deadline, timeout):
            left = wait_deadline.remaining() if self._has_answered else 0.0
            overtime = max(LAST_TRY_S, min(timeout, self.further_wait))
            try:
                held = await self.attempt(Deadline(left + overtime if self.taken else max(left, timeout)))
            except (NotDone, OutcomeUnknown, Refused) as error:
                if isinstance(error, Refused) and error.code is not ErrorCode.NO_SPACE:
                    raise
                self.failure = error
                if not self._has_answered or (wait_deadline.passed and not self.taken):
                    raise
                await self._dispatcher.network.sleep(min(LOCK_RETRY_S, wait_deadline.remaining()))
                if wait_deadline.passed and self.taken:
                    return None
                continue
            self.failure = None
            if held is not None:
                self.taken.clear()
                return held
            if self.taken:
                self.on_taken()
        return None

    async def _await_turn(self, wait_deadline: Deadline, timeout: float) -> bool:
        """Wait until an attempt may succeed, and return True; False: the deadline comes first."""
        try:
            return not self.taken or self.failure is not None or await self.wait(wait_deadline)
        except NotDone:
            return not wait_deadline.passed

    async def attempt(self, deadline: Deadline) -> HeldKey | None:
        """Acquire one of the keys, and return it; None: all are taken. Raises as `Dispatcher.write` does.

        If a write is not answered, it is repeated until the deadline, and no other key is tried: it may have succeeded.
        """
        if self.own is not None and (held := await self._confirm(*self.own, None, deadline)) is not None:
            return held
        return await self._try_keys(deadline)

    async def _try_keys(self, deadline: Deadline) -> HeldKey | None:
        for key in self._keys:
            command = kv.PutExpiring(key, self._value, kv.whole_ms(self._ttl), expected_revision=0)
            if (held := await self._create(key, command, deadline)) is not None:
                return held
        return None

    async def _create(self, key: bytes, command: kv.PutExpiring | kv.Transact, deadline: Deadline) -> HeldKey | None:
        """Create a key with this command, and return it; None: the command's condition does not hold."""
        take = partial(self._take_result, key, command)
        while True:
            sent = now()
            applied = await self._dispatcher.write(kv.encode(command), deadline, if_interrupted=take)
            take(applied.result)
            if self.own is None:
                return None
            # The answer to a repeated write may be old: the key may have expired since then.
            lease = None if applied.was_retried else LeaseTime(self._ttl, self._grace, sent)
            if (held := await self._confirm(*self.own, lease, deadline)) is not None:
                return held

    def _take_result(self, key: bytes, command: kv.PutExpiring | kv.Transact, result: bytes) -> None:
        self._has_answered = True
        if isinstance(command, kv.Transact):
            done = expect(result, kv.Transacted)
            self.own = (key, done.revision) if done.held else None
            return
        try:
            self.own = key, expect(result, kv.PutResult).revision
        except Conflict as conflict:
            if conflict.current is None:
                raise OutcomeUnknown("the store refuses to create a key that is absent", ErrorCode.INTERNAL) from None
            self.taken[key] = conflict.current

    async def _confirm(self, key: bytes, token: int, lease: LeaseTime | None, deadline: Deadline) -> HeldKey | None:
        """Return the `own` key once enough of its lease is certain, or None if the key has expired."""
        while lease is None or not lease.may_start(now()):
            sent = now()
            (ttl,) = await renew(self._dispatcher, [(key, token)], deadline)
            if not ttl:
                self.own = None
                return None
            lease = LeaseTime(min(ttl, self._ttl), self._grace, sent)
        held, self.own = HeldKey(key, token, lease), None
        return held

    async def remove_own(self) -> None:
        """Remove the `own` key, if there is one."""
        # Forget it first: the removal may arrive late, so the key must never be held again.
        own, self.own = self.own, None
        if own is not None:
            key, token = own
            command = fenced(kv.Transact([], [kv.Delete(key)]), key, token)
            # If no node answers, the key ends after its TTL.
            with suppress(ClientError):
                await self._dispatcher.write(kv.encode(command), Deadline(LAST_TRY_S))

    async def wait(self, deadline: Deadline) -> bool:
        """Wait until one of the taken keys may be free, and return True; False: not before the deadline.

        Raises as `Dispatcher.call` does.
        """
        after = min(item.mod_revision for item in self.taken.values())
        changes = ChangeReader(self._dispatcher, self._prefix, math.inf, SILENCE_S)
        look = deadline.capped(LONG_POLL_S)
        while not deadline.passed:
            found = await changes.next(after, look)
            if found is not None and any(map(self._frees, found.changes)):
                return True
            if (found is not None and found.lost_before > after) or (look.passed and not deadline.passed):
                # The nodes have forgotten changes, as happens with every old key. And never rely on changes alone.
                if (revision := await self._all_taken_at(deadline)) is None:
                    return True
                after, look = revision, deadline.capped(LONG_POLL_S)
            elif found is not None:
                after = found.through
        return False

    def _frees(self, change: kv.Change) -> bool:
        taken = self.taken.get(change.key)
        return taken is not None and change.value is None and change.revision > taken.mod_revision

    async def _all_taken_at(self, deadline: Deadline) -> int | None:
        """Read the taken keys again. Return the revision of the first read; None: a key is free."""
        revisions = []
        for key in self.taken:
            answer = await self._dispatcher.call(Read(0, kv.encode(kv.Get(key))), deadline)
            found = expect(answer.result, kv.GetResult)
            if found.item is None:
                return None
            self.taken[key] = found.item
            revisions.append(found.revision)
        return min(revisions)
