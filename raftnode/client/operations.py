"""The operations of a key-value client, over any network."""

import math
from collections.abc import Iterable

from raftnode.client.arguments import (
    Duration,
    Reading,
    Text,
    as_bytes,
    as_consistency,
    as_ttl_ms,
    check_integer,
    require_integer,
)
from raftnode.client.backoff import Backoff
from raftnode.client.deadline import Deadline
from raftnode.client.errors import ClientError, Conflict, LockLost, NoNodeAnswers, NotDone, OutcomeUnknown, Refused
from raftnode.client.keys.history import History, read_history
from raftnode.client.keys.reading import expect
from raftnode.client.keys.transactions import Attachments, Condition, Operation, transaction
from raftnode.client.locks.attaching import write_attached
from raftnode.client.locks.fencing import KeyWrite, as_transaction, conflict_reason, fenced, only_result
from raftnode.client.locks.granting import HeldLease
from raftnode.client.locks.lock import HeldLock
from raftnode.client.store import Store
from raftnode.wire import kv
from raftnode.wire.client import ErrorCode, EvaluateWrite, GetTtl, MemberStatus, NodeStatus, Request
from raftnode.wire.kv import KeyValue, PutResult, Transacted

# Named here, because a method is called `list`.
Members = list[MemberStatus]
Statuses = list[NodeStatus]
Written = PutResult


def _attaching(lease: HeldLease | int | None) -> Attachments | None:
    """Return the leases of a transaction that only puts one key."""
    return None if lease is None else Attachments({0: lease}, {})


class Operations:
    """The operations of `Client` and `AsyncClient`. Each ends within its timeout, whatever goes wrong.

    They raise NotDone, OutcomeUnknown, Refused or ClientClosed: see `raftnode.client.errors`. Keys and values are
    bytes, or str as UTF-8. `timeout` is for one call; by default it is the client's. Every duration is a number of
    seconds or a timedelta.
    """

    def __init__(self, store: Store) -> None:
        self._store = store

    async def put(
        self,
        key: Text,
        value: Text,
        *,
        expected_revision: int | None = None,
        ttl: Duration | None = None,
        lease: HeldLease | int | None = None,
        locked: HeldLock | None = None,
        timeout: Duration | None = None,
    ) -> PutResult:
        """Set a key to a value.

        With `expected_revision`, only if the key is at that revision (0: it does not exist). Raises Conflict.

        With `ttl`, the key expires that many seconds after its last write, or a little later; 0 means never. Without
        it, a write keeps the key's TTL. With `locked`, write only while this client holds that lock. Raises LockLost.

        With `lease`, the key is deleted when that lease ends. Raises LeaseLost. As in etcd, any later write without the
        lease detaches the key, which then stays.
        """
        check_integer("expected_revision", expected_revision, least=0)
        name, content = as_bytes("key", key), as_bytes("value", value)
        command: kv.Put | kv.PutExpiring = kv.Put(name, content, expected_revision)
        if ttl is not None:
            command = kv.PutExpiring(name, content, as_ttl_ms(ttl), expected_revision)
        if locked is None and lease is None:
            return await self._store.write(command, PutResult, timeout)
        return await self._write_guarded(command, PutResult, locked, timeout, _attaching(lease))

    async def _write_guarded[T](
        self,
        change: KeyWrite,
        expected: type[T],
        locked: HeldLock | None,
        timeout: Duration | None,
        leases: Attachments | None = None,
    ) -> T:
        """Change one key only while its lock and its lease are held. Raises LockLost, LeaseLost, Conflict."""
        deadline = self._store.deadline(timeout)
        done = await self._transact_locked(as_transaction(change), locked, deadline, leases)
        if not done.held:
            current = await self.get(change.key, timeout=deadline.remaining())
            raise Conflict(conflict_reason(change, current), current)
        return only_result(done, expected)

    async def _transact(self, command: kv.Transact, deadline: Deadline, leases: Attachments | None) -> Transacted:
        if command.only_reads:
            answer = await self._store.call(EvaluateWrite(0, kv.encode(command)), deadline.seconds)
            return expect(answer.result, Transacted)
        if leases is None:
            return await self._store.write(command, Transacted, deadline.seconds)
        return await write_attached(self._store, command, leases, deadline)

    async def _transact_locked(
        self, command: kv.Transact, locked: HeldLock | None, deadline: Deadline, leases: Attachments | None = None
    ) -> Transacted:
        """Run a transaction; with a lock, only while that is held. Raises LockLost."""
        if locked is None:
            return await self._transact(command, deadline, leases)
        if not isinstance(locked, HeldLock):
            raise TypeError(f"locked must be the result of lock(), not {type(locked).__name__}")
        held = locked._checked()
        done = await self._transact(fenced(command, held.key, held.token), deadline, leases)
        if done.held:
            return done
        try:
            holder = await self.get(held.key, timeout=deadline.remaining())
        except ClientError:
            if command.when:
                raise
            # The lock was the only condition, so only its new holder is unknown.
            holder = None
        if holder is not None and holder.create_revision == held.token:
            return done
        held.lose()
        raise LockLost("nothing was written, because the lock was lost", holder)

    async def get(
        self, key: Text, *, consistency: Reading = "linearizable", timeout: Duration | None = None
    ) -> KeyValue | None:
        """Return a key's value and revisions; None if it does not exist.

        A "linearizable" read is never stale. A "local" read returns what one node has now, which may be old.
        """
        query = kv.Get(as_bytes("key", key))
        return (await self._store.read(query, kv.GetResult, timeout, as_consistency(consistency))).item

    async def ttl(self, key: Text, *, timeout: Duration | None = None) -> float | None:
        """Return the seconds until a key expires; math.inf if it has no TTL, None if it does not exist.

        The key may live longer: a write or a renewal restarts its TTL, and a new leader may extend it.
        0 means that it is about to expire.
        """
        found = await self._store.call(GetTtl(0, as_bytes("key", key)), timeout)
        if found.item is None:
            return None
        return found.remaining_ms / 1000 if found.ttl_ms else math.inf

    async def delete(
        self,
        key: Text,
        *,
        expected_revision: int | None = None,
        locked: HeldLock | None = None,
        timeout: Duration | None = None,
    ) -> bool:
        """Remove a key, and return whether it existed.

        With `expected_revision`, only if the key is at that revision. Raises Conflict. `locked` is as in `put()`.
        """
        check_integer("expected_revision", expected_revision, least=0)
        command = kv.Delete(as_bytes("key", key), expected_revision)
        if locked is None:
            return (await self._store.write(command, kv.DeleteResult, timeout)).deleted
        return (await self._write_guarded(command, kv.DeleteResult, locked, timeout)).deleted

    async def delete_prefix(self, prefix: Text, *, timeout: Duration | None = None) -> int:
        """Remove all keys that begin with `prefix`, and return their number. The prefix must not be empty.

        Keys are removed in byte order, in batches of 1,000 with one revision each; `timeout` applies to each batch. If
        the call fails after the first batch, it raises OutcomeUnknown: call it again to remove the rest.
        """
        command = kv.DeletePrefix(as_bytes("prefix", prefix))
        if not command.prefix:
            raise ValueError("prefix must not be empty, because that would remove every key")
        count = 0
        while True:
            try:
                done = await self._store.write(command, kv.Deleted, timeout)
            except ClientError as error:
                if not count:
                    raise
                raise OutcomeUnknown(f"at least {count} keys were removed, and others may be left: {error}") from error
            count += done.count
            if not done.more:
                return count

    async def history(self, key: Text, *, timeout: Duration | None = None) -> History:
        """Return the recent changes of a key, oldest first. The result says if the nodes no longer have older ones.

        It takes several requests; `timeout` applies to each.
        """
        name = as_bytes("key", key)
        present = await self._store.read(kv.Get(name), kv.GetResult, timeout)
        return await read_history(name, present, lambda query: self._store.read(query, kv.ChangesResult, timeout))

    async def cas(
        self,
        key: Text,
        expected: Text | None,
        value: Text,
        *,
        lease: HeldLease | int | None = None,
        locked: HeldLock | None = None,
        timeout: Duration | None = None,
    ) -> bool:
        """Set a key to `value` if its value is `expected` (None: no such key). Return whether it was set.

        `locked` and `lease` are as in `put()`.
        """
        old = None if expected is None else as_bytes("expected", expected)
        command = kv.CompareAndSet(as_bytes("key", key), old, as_bytes("value", value))
        if locked is not None or lease is not None:
            deadline = self._store.deadline(timeout)
            return (await self._transact_locked(as_transaction(command), locked, deadline, _attaching(lease))).held
        try:
            await self._store.write(command, PutResult, timeout)
        except Conflict:
            return False
        return True

    async def incr(
        self,
        key: Text,
        by: int = 1,
        *,
        lease: HeldLease | int | None = None,
        locked: HeldLock | None = None,
        timeout: Duration | None = None,
    ) -> int:
        """Add to the decimal number at a key (a missing key counts as 0) and return the sum.

        Raises Refused if the value is not a number, or the sum is outside the range of a signed 64-bit integer.

        `locked` and `lease` are as in `put()`. With a lease, the client reads the number first, and tries again if
        another write comes between. It raises NotDone if that lasts until the timeout.
        """
        require_integer("by", by)
        command = kv.Increment(as_bytes("key", key), by)
        if lease is not None:
            return await self._incr_attached(command, lease, locked, self._store.deadline(timeout))
        if locked is None:
            return (await self._store.write(command, kv.IncrementResult, timeout)).value
        return (await self._write_guarded(command, kv.IncrementResult, locked, timeout)).value

    async def _incr_attached(
        self, command: kv.Increment, lease: HeldLease | int, locked: HeldLock | None, deadline: Deadline
    ) -> int:
        """Increment by compare-and-swap, because no command of the store both adds and attaches."""
        backoff = Backoff()
        while True:
            found = await self.get(command.key, timeout=deadline.remaining())
            if isinstance(value := kv.incremented(found, command.delta), kv.BadCommand):
                raise Refused(value.reason, ErrorCode.BAD_REQUEST)
            old = None if found is None else found.value
            if await self.cas(command.key, old, value, lease=lease, locked=locked, timeout=deadline.remaining()):
                return int(value)
            # A write just before the deadline would have an unknown outcome.
            if 2 * (delay := backoff.next_delay()) >= deadline.remaining():
                raise NotDone(
                    f"nothing was added, because other writes kept changing the key for {deadline.seconds:g} s"
                )
            await self._store.dispatcher.network.sleep(delay)

    async def txn(
        self,
        when: Iterable[Condition] = (),
        then: Iterable[Operation] = (),
        otherwise: Iterable[Operation] = (),
        *,
        locked: HeldLock | None = None,
        timeout: Duration | None = None,
    ) -> Transacted:
        """Run `then` if every condition in `when` is true, else `otherwise`, atomically and at one revision.

            done = await client.txn(when=[Value("a", "1"), Absent("b")], then=[Put("b", "2"), Delete("a")])

        The conditions are Value, Absent and Unchanged, the operations Put, Delete, Increment and Get. Each key may be
        written once. The result says whether the conditions `held`. If an operation fails, nothing changes and the call
        raises Refused.

        `locked` is as in `put()`. With it, `otherwise` may only read. If a Put has a lease, the transaction cannot have
        a Get, an Increment or a `ttl`.
        """
        command, leases = transaction(when, then, otherwise)
        return await self._transact_locked(command, locked, self._store.deadline(timeout), leases)

    async def members(self, *, timeout: Duration | None = None) -> Members:
        """Return the members as the leader sees them, in the order of their ids."""
        deadline = self._store.deadline(timeout)
        with self._store.stats:
            return (await self._store.dispatcher.leader_status(deadline)).members

    async def status(self, *, timeout: Duration | None = None) -> Statuses:
        """Return the status of every node that answers, in the order of their ids. Raises NoNodeAnswers.

        In the leader's status, `MemberStatus.state` says whether each member can acknowledge an entry now. It is None
        if `timeout` is too short to wait for a silent member.
        """
        deadline = self._store.deadline(timeout)
        with self._store.stats:
            found = await self._store.dispatcher.statuses(deadline)
            if not found.answers:
                raise NoNodeAnswers(found.failures)
        statuses = {a.status.node_id: a.status for a in found.answers.values()}
        return [statuses[i] for i in sorted(statuses)]

    async def call[T](self, request: Request[T], *, timeout: Duration | None = None) -> T:
        """Send any request of `raftnode.wire.client` to a node that can answer it. The request's id may be 0."""
        if not isinstance(request, Request):
            raise TypeError(f"request must be a Request of raftnode.wire.client, not {type(request).__name__}")
        return await self._store.call(request, timeout)
