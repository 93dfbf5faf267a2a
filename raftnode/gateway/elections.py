"""The services Lock and Election. They use the same keys as the locks and elections of etcd's Go client.

Each candidate puts the key NAME/LEASE with its lease, and the oldest key leads. A waiter watches only its own key and
the one before it, so a release wakes one waiter. A lock is an election without a value.

The handlers for keys do all reads and writes, so they check the caller's rights.
"""

import asyncio
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable
from contextlib import aclosing, closing, suppress
from typing import Final

from raftnode.client import ClientError, NotDone, OutcomeUnknown
from raftnode.gateway import keyspace, leases
from raftnode.gateway import messages as etcd
from raftnode.gateway.caller import Caller
from raftnode.gateway.errors import Code, EtcdError, election_error
from raftnode.gateway.keys import Span
from raftnode.gateway.store import Store
from raftnode.gateway.watches import Stream
from raftnode.wire.identity import Right

DEFAULT_TTL_S: Final = 60
"""As in etcd, a candidate without a lease gets a new one, which is never renewed."""
RETRY_S: Final = 0.2


async def lock(store: Store, caller: Caller, request: etcd.LockRequest) -> etcd.LockResponse:
    """Wait until the caller has the lock, and return the key that holds it."""
    won = await campaign(store, caller, etcd.CampaignRequest(request.name, request.lease))
    assert won.leader is not None
    return etcd.LockResponse(won.header, won.leader.key)


async def unlock(store: Store, caller: Caller, request: etcd.UnlockRequest) -> etcd.Response:
    """Release a lock."""
    return etcd.Response((await keyspace.delete_range(store, caller, etcd.DeleteRangeRequest(request.key))).header)


async def campaign(store: Store, caller: Caller, request: etcd.CampaignRequest) -> etcd.CampaignResponse:
    """Wait until the caller leads. A call that is canceled gives up its place."""
    caller.require(Right.WRITE, _candidates(request.name))
    lease = request.lease or (await leases.grant(store, caller, etcd.LeaseGrantRequest(DEFAULT_TTL_S))).ID
    candidate = _Candidate(store, caller, request.name, lease)
    joining = asyncio.create_task(candidate.join(request.value))
    try:
        # The put continues if the call is canceled, because `leave()` needs its revision.
        await asyncio.wait([joining])
        joining.result()
        return await candidate.wait()
    except asyncio.CancelledError, EtcdError:
        # A client that cancels its call and then disconnects cancels this task twice.
        await asyncio.shield(candidate.leave(joining))
        raise


async def proclaim(store: Store, caller: Caller, request: etcd.ProclaimRequest) -> etcd.Response:
    """Change the leader's value."""
    own = _required(request.leader)
    put = etcd.PutRequest(own.key, request.value, own.lease, ignore_lease=not own.lease)
    done = await keyspace.txn(
        store, caller, etcd.TxnRequest([_exists(own.key, own.rev)], [etcd.RequestOp(request_put=put)])
    )
    if not done.succeeded:
        raise election_error("election: not leader")
    return etcd.Response(done.header)


async def resign(store: Store, caller: Caller, request: etcd.ResignRequest) -> etcd.Response:
    """End a leadership, unless it has ended."""
    own = _required(request.leader)
    return etcd.Response((await keyspace.txn(store, caller, _deletion(own.key, [_exists(own.key, own.rev)]))).header)


async def leader(store: Store, caller: Caller, request: etcd.LeaderRequest) -> etcd.LeaderResponse:
    """Return the leader's key and value."""
    found = await keyspace.read(store, caller, _by_age(request.name, etcd.SortOrder.ASCEND))
    if not found.kvs:
        raise election_error("election: no leader")
    return etcd.LeaderResponse(found.header, found.kvs[0])


async def observe(
    store: Store, caller: Caller, requests: AsyncIterator[etcd.LeaderRequest]
) -> AsyncGenerator[etcd.LeaderResponse]:
    """Yield the leader, and then each new value or leader. As in etcd, it may skip a leader that has already gone."""
    if (request := await anext(requests, None)) is None:
        return
    oldest = _by_age(request.name, etcd.SortOrder.ASCEND)
    while True:
        found = await _despite_outages(store, lambda: keyspace.read(store, caller, oldest))
        key = found.kvs[0].key if found.kvs else b""
        if key:
            yield etcd.LeaderResponse(found.header, found.kvs[0])
        async with aclosing(_changes(store, caller, found, _candidates(request.name))) as changes:
            async for item in changes:
                key = key or item.key
                if item.key == key:
                    if not item.version:
                        break
                    yield etcd.LeaderResponse(store.header(item.mod_revision), item)


class _Candidate:
    """One call's place in the queue. Calls with the same name and lease share a place."""

    def __init__(self, store: Store, caller: Caller, name: bytes, lease: int) -> None:
        self._store, self._caller, self._name, self._lease = store, caller, name, lease
        self._key = b"%s/%x" % (name, lease)
        self._created = self._written = 0

    async def join(self, value: bytes) -> None:
        """Take a place, or take it over. The put keeps an earlier call's `leave()` from deleting the key."""
        put = etcd.PutRequest(self._key, value, self._lease, prev_kv=True)
        done = await keyspace.put(self._store, self._caller, put)
        self._written = _revision(done)
        self._created = done.prev_kv.create_revision if done.prev_kv else self._written

    async def wait(self) -> etcd.CampaignResponse:
        """Return when no older key is left. Raises EtcdError if its own key is gone."""
        store, caller = self._store, self._caller
        while True:
            before = await _despite_outages(store, self._predecessor)
            own = await _despite_outages(store, lambda: keyspace.read(store, caller, etcd.RangeRequest(self._key)))
            if not own.kvs or own.kvs[0].create_revision != self._created:
                raise election_error("mutex: session is expired")
            if not before.kvs:
                won = etcd.LeaderKey(self._name, self._key, self._created, self._lease)
                return etcd.CampaignResponse(own.header, won)
            spans = Span.of(before.kvs[0].key), Span.of(self._key)
            async with aclosing(_changes(store, caller, before, *spans)) as changes:
                await anext(changes, None)

    async def leave(self, joining: Awaitable[None]) -> None:
        """Give up the place. If that is impossible, the key ends with its lease: the call has failed already."""
        with suppress(ClientError, EtcdError):
            await joining
            await _despite_outages(self._store, self._delete)

    async def _delete(self) -> None:
        unchanged = etcd.Compare(target=etcd.CompareTarget.MOD, key=self._key, mod_revision=self._written)
        if self._created == self._written:
            await keyspace.txn(self._store, self._caller, _deletion(self._key, [unchanged]))
            return
        # An earlier call may have reported that this key leads. So delete it only while an older key exists.
        deletion = etcd.RequestOp(request_txn=_deletion(self._key, [unchanged]))
        while before := (await self._predecessor()).kvs:
            request = etcd.TxnRequest([_exists(before[0].key, before[0].create_revision)], [deletion])
            if (await keyspace.txn(self._store, self._caller, request)).succeeded:
                return

    async def _predecessor(self) -> etcd.RangeResponse:
        request = _by_age(self._name, etcd.SortOrder.DESCEND, self._created - 1)
        return await keyspace.read(self._store, self._caller, request)


async def _despite_outages[T](store: Store, attempt: Callable[[], Awaitable[T]]) -> T:
    """Repeat a request until a leader answers it."""
    while True:
        try:
            return await attempt()
        except NotDone, OutcomeUnknown:
            if store.is_replaced:
                raise
        await asyncio.sleep(RETRY_S)


async def _changes(store: Store, caller: Caller, after: etcd.Response, *spans: Span) -> AsyncGenerator[etcd.KeyValue]:
    """Yield the keys that change after a response; a deleted key has version 0. It ends if changes were compacted."""
    with closing(Stream(store.watches, caller)) as stream:
        for span in spans:
            stream.create(etcd.WatchCreateRequest(span.start, span.end, _revision(after) + 1))
        async with aclosing(stream.responses()) as responses:
            async for response in responses:
                if response.cancel_reason:
                    raise EtcdError(Code.RESOURCE_EXHAUSTED, response.cancel_reason, prefix="")
                if response.canceled:
                    return
                for event in response.events:
                    assert event.kv is not None
                    yield event.kv


def _candidates(name: bytes) -> Span:
    return Span(name + b"/", name + b"0")


def _by_age(name: bytes, order: etcd.SortOrder, created_until: int = 0) -> etcd.RangeRequest:
    """Return the request for the oldest or the newest candidate."""
    span = _candidates(name)
    return etcd.RangeRequest(
        span.start,
        span.end,
        limit=1,
        sort_order=order,
        sort_target=etcd.SortTarget.CREATE,
        max_create_revision=created_until,
    )


def _exists(key: bytes, created: int) -> etcd.Compare:
    # The revision 0 would match an absent key.
    return etcd.Compare(target=etcd.CompareTarget.CREATE, key=key, create_revision=created or -1)


def _deletion(key: bytes, conditions: list[etcd.Compare]) -> etcd.TxnRequest:
    return etcd.TxnRequest(conditions, [etcd.RequestOp(request_delete_range=etcd.DeleteRangeRequest(key))])


def _required(key: etcd.LeaderKey | None) -> etcd.LeaderKey:
    if key is None:
        raise election_error('"leader" field must be provided')
    return key


def _revision(response: etcd.Response) -> int:
    assert response.header is not None
    return response.header.revision
