"""The calls for leases, which are objects of the store."""

import math
import secrets
import time
from collections.abc import AsyncGenerator, AsyncIterator
from contextlib import aclosing
from typing import Final

from raftnode.client import ErrorCode, Refused
from raftnode.gateway import messages as etcd
from raftnode.gateway.caller import Caller
from raftnode.gateway.errors import Code, EtcdError, unavailable
from raftnode.gateway.keys import Span
from raftnode.gateway.renewals import RenewalStream
from raftnode.gateway.store import Store, after_write
from raftnode.wire import kv
from raftnode.wire.client import GetTtl
from raftnode.wire.identity import Right
from raftnode.wire.leases import FOREIGN, Grant, LeaseList, ListLeases, Revoke, lease_key

TTL_MIN_S: Final = 2
"""The shortest TTL of etcd. The leader may demand a longer one."""


async def grant(store: Store, caller: Caller, request: etcd.LeaseGrantRequest) -> etcd.LeaseGrantResponse:
    """Create a lease that belongs to the caller."""
    caller.require(Right.WRITE)
    lease, ttl = request.ID or secrets.randbits(62) + 1, max(request.TTL, TTL_MIN_S)
    if ttl * 1000 > kv.TTL_MS_MAX:
        raise EtcdError(Code.OUT_OF_RANGE, "too large lease TTL")
    while True:
        try:
            done = await store.write(Grant(lease, ttl * 1000, caller.name), kv.PutResult, caller)
        except Refused as error:
            if error.code is not ErrorCode.BAD_REQUEST or error.detail <= ttl * 1000:
                raise
            ttl = math.ceil(error.detail / 1000)
        else:
            return etcd.LeaseGrantResponse(store.header(done.revision), lease, ttl)


async def revoke(store: Store, caller: Caller, request: etcd.LeaseRevokeRequest) -> etcd.Response:
    """End a lease, and return when its keys are deleted."""
    caller.require(Right.WRITE)
    began = time.perf_counter()
    done = await store.write(Revoke(request.ID, caller.lease_owner), kv.Deleted, caller)
    caller.count_work(began, done.count)
    if not done.more:
        return etcd.Response(store.header(done.revision))
    with after_write():
        await store.sync()
        # The leader deletes the rest. Later keys belong to a new lease with the same id.
        while any(item.mod_revision < done.revision for item in store.mirror.attached(request.ID)):
            await store.follow()
    return etcd.Response(store.header())


async def keep_alive(
    store: Store, caller: Caller, requests: AsyncIterator[etcd.LeaseKeepAliveRequest]
) -> AsyncGenerator[etcd.LeaseKeepAliveResponse]:
    """Renew a lease for each request, without waiting for the earlier ones."""
    caller.require(Right.WRITE)
    answered = None
    async with aclosing(RenewalStream(store.renewals, caller.lease_owner).finished(requests)) as renewals:
        async for lease, batch, position in renewals:
            if batch is not answered:
                answered, kept = batch, batch.result().kept
                header = store.header(kept.revision)
            if (ttl_ms := kept.ttls_ms[position]) == FOREIGN:
                caller.deny_lease()
            yield etcd.LeaseKeepAliveResponse(header, lease, math.ceil(ttl_ms / 1000))


async def time_left(store: Store, caller: Caller, request: etcd.LeaseTimeToLiveRequest) -> etcd.LeaseTimeToLiveResponse:
    """Return a lease's remaining time, as the leader counts it; -1 if it has ended."""
    caller.require(Right.READ)
    began = time.perf_counter()
    found = await store.call(GetTtl(0, lease_key(request.ID)))
    header = store.header(found.revision)
    if found.item is None:
        return etcd.LeaseTimeToLiveResponse(header, request.ID, -1)
    keys: list[bytes] = []
    if request.keys:
        await store.reach(found.revision)
        if found.revision < store.mirror.readable_from:
            raise unavailable()
        keys = [item.key for item in store.mirror.attached(request.ID, found.revision)]
    for key in keys:
        caller.require(Right.READ, Span.of(key))
    caller.count_work(began, len(keys))
    return etcd.LeaseTimeToLiveResponse(header, request.ID, found.remaining_ms // 1000, found.ttl_ms // 1000, keys)


async def list_all(store: Store, caller: Caller, request: etcd.LeaseLeasesRequest) -> etcd.LeaseLeasesResponse:
    """Return the ids of all leases."""
    caller.require(Right.READ)
    began = time.perf_counter()
    pages = [await store.read(ListLeases(), LeaseList)]
    while start := pages[-1].following:
        pages.append(await store.read(ListLeases(start), LeaseList))
    leases = [etcd.LeaseStatus(lease) for page in pages for lease in page.leases]
    caller.count_work(began, len(leases))
    return etcd.LeaseLeasesResponse(store.header(pages[-1].revision), leases)
