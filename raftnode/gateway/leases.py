"""The calls for leases. A lease is a key with a TTL, which the leader ends. The gateways then delete its keys."""

import math
import secrets
from collections.abc import AsyncGenerator, AsyncIterator
from typing import Final

from raftnode.client import Conflict, ErrorCode, Refused
from raftnode.gateway import messages as etcd
from raftnode.gateway.caller import Caller
from raftnode.gateway.errors import Code, EtcdError
from raftnode.gateway.evaluation import LeaseNotFound
from raftnode.gateway.keys import Span, lease_key
from raftnode.gateway.mirror import Lease
from raftnode.gateway.store import TIMEOUT_S, Store, after_write
from raftnode.wire import kv
from raftnode.wire.client import GetTtl, KeepAlive
from raftnode.wire.identity import ROLES, Right

TTL_MIN_S: Final = 2
"""The shortest TTL of etcd. The leader may demand a longer one."""


async def grant(store: Store, caller: Caller, request: etcd.LeaseGrantRequest) -> etcd.LeaseGrantResponse:
    """Create a lease that belongs to the caller."""
    caller.require(Right.WRITE)
    lease, ttl = request.ID or secrets.randbits(62) + 1, max(request.TTL, TTL_MIN_S)
    if ttl * 1000 > kv.TTL_MS_MAX:
        raise EtcdError(Code.OUT_OF_RANGE, "too large lease TTL")
    exists = EtcdError(Code.FAILED_PRECONDITION, "lease already exists")
    if request.ID and await _current(store, lease):
        raise exists
    while True:
        value = f"{ttl} {caller.name}"
        try:
            done = await store.client.put(lease_key(lease), value, ttl=ttl, expected_revision=0, timeout=TIMEOUT_S)
        except Conflict:
            raise exists from None
        except Refused as error:
            if error.code is not ErrorCode.BAD_REQUEST or error.detail <= ttl * 1000:
                raise
            ttl = math.ceil(error.detail / 1000)
        else:
            return etcd.LeaseGrantResponse(store.header(done.revision), lease, ttl)


async def revoke(store: Store, caller: Caller, request: etcd.LeaseRevokeRequest) -> etcd.Response:
    """End a lease, and delete its keys."""
    caller.require(Right.WRITE)
    key = lease_key(request.ID)
    while (known := await _current(store, request.ID)) is not None:
        _require_owner(caller, known)
        if await store.write(kv.Transact([kv.ModRevisionIs(key, known.created)], [kv.Delete(key)])):
            with after_write():
                await _current(store, request.ID)
            return etcd.Response(store.header())
    raise LeaseNotFound(request.ID)


async def keep_alive(
    store: Store, caller: Caller, requests: AsyncIterator[etcd.LeaseKeepAliveRequest]
) -> AsyncGenerator[etcd.LeaseKeepAliveResponse, None]:
    """Renew a lease for each request."""
    caller.require(Right.WRITE)
    async for request in requests:
        ttl = await _renew(store, caller, request.ID)
        yield etcd.LeaseKeepAliveResponse(store.header(), request.ID, ttl)


async def _renew(store: Store, caller: Caller, lease: int) -> int:
    """Start a lease's TTL again, and return it; 0 if the lease has ended."""
    known = store.mirror.leases.get(lease)
    if known is None or not _is_owner(caller, known):
        known = await _current(store, lease)
    while known is not None:
        _require_owner(caller, known)
        (ttl_ms,) = (await store.call(KeepAlive(0, [(lease_key(lease), known.created)]))).ttls_ms
        if ttl_ms:
            return ttl_ms // 1000
        # The id may have been granted again.
        former, known = known, await _current(store, lease)
        if known == former:
            break
    return 0


async def time_left(store: Store, caller: Caller, request: etcd.LeaseTimeToLiveRequest) -> etcd.LeaseTimeToLiveResponse:
    """Return a lease's remaining time, as the leader counts it; -1 if it has ended."""
    caller.require(Right.READ)
    while True:
        found = await store.call(GetTtl(0, lease_key(request.ID)))
        known = await _current(store, request.ID)
        if known is None:
            return etcd.LeaseTimeToLiveResponse(store.header(), request.ID, -1)
        if found.item is not None and found.item.mod_revision == known.created:
            break
    keys = [item.key for item in store.mirror.attached(request.ID)] if request.keys else []
    for key in keys:
        caller.require(Right.READ, Span.of(key))
    return etcd.LeaseTimeToLiveResponse(store.header(), request.ID, found.remaining_ms // 1000, known.ttl, keys)


async def list_all(store: Store, caller: Caller, request: etcd.LeaseLeasesRequest) -> etcd.LeaseLeasesResponse:
    """Return the ids of all leases."""
    caller.require(Right.READ)
    await store.sync()
    await store.reap_ended()
    return etcd.LeaseLeasesResponse(store.header(), [etcd.LeaseStatus(lease) for lease in store.mirror.leases])


async def _current(store: Store, lease: int) -> Lease | None:
    """Return a lease as it is now. If it has ended, delete its keys first, so that no client sees them afterwards."""
    await store.sync()
    await store.reap(lease)
    return store.mirror.leases.get(lease)


def _is_owner(caller: Caller, lease: Lease) -> bool:
    return lease.owner == caller.name.encode() or caller.rights == ROLES["admin"]


def _require_owner(caller: Caller, lease: Lease) -> None:
    if not _is_owner(caller, lease):
        caller.deny("the lease belongs to another client")
