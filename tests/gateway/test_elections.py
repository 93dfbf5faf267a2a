"""Locks and elections: the oldest key leads, and no canceled call takes a lock from its holder."""

import asyncio
from contextlib import aclosing

import pytest
from msgspec.structs import replace

from raftnode.gateway import messages as etcd
from raftnode.gateway import watches
from raftnode.gateway.caller import ANONYMOUS
from raftnode.wire.txn import Assign, DeleteRange, Txn
from tests.gateway.services import Gateways, Service, error_of, grant, keys, limited_to, only, put, read, with_gateways
from tests.support.waiting import until

Waiter = asyncio.Task[etcd.LockResponse]


async def waiter(service: Service, lease: int) -> Waiter:
    """Ask for the lock "job", and return when the call waits."""
    streams = service.store.watches.streams
    before = len(streams)
    task = asyncio.create_task(service.lock(ANONYMOUS, etcd.LockRequest(b"job", lease)))
    await until(lambda: len(streams) > before)
    return task


async def cancel(task: Waiter) -> None:
    task.cancel()
    with pytest.raises(asyncio.CancelledError):
        await task


@with_gateways
async def test_waiters_get_the_lock_in_their_order_after_a_holder_from_gos_client(gateways: Gateways) -> None:
    one, two = await gateways.start(1), await gateways.start(2)
    await put(one, b"job/5", lease=await grant(one, 5))
    first, second = await waiter(two, await grant(one, 255)), await waiter(one, await grant(one, 1))
    await one.lease_revoke(ANONYMOUS, etcd.LeaseRevokeRequest(5))
    assert (await first).key == b"job/ff"
    assert (await one.lock(ANONYMOUS, etcd.LockRequest(b"job", 255))).key == b"job/ff"
    assert not second.done()
    await one.unlock(ANONYMOUS, etcd.UnlockRequest(b"job/ff"))
    assert (await second).key == b"job/1"
    assert one.store.watches.count == two.store.watches.count == 0


@with_gateways
async def test_a_waiter_whose_lease_ends_fails_and_the_next_one_keeps_waiting(gateways: Gateways) -> None:
    service = await gateways.start()
    await put(service, b"job/0")
    first, second = [await waiter(service, await grant(service, lease)) for lease in (1, 2)]
    await service.lease_revoke(ANONYMOUS, etcd.LeaseRevokeRequest(1))
    assert await error_of(first) == "mutex: session is expired"
    assert await error_of(service.lock(ANONYMOUS, etcd.LockRequest(b"job", 1))) == "requested lease not found"
    await until(lambda: service.store.watches.streams)
    await cancel(second)
    assert await keys(service) == [b"job/0"]


@with_gateways
async def test_only_the_latest_call_of_a_lease_gives_up_its_place(gateways: Gateways) -> None:
    """A client repeats its call at another gateway, before the first gateway notices that it has left."""
    one, two = await gateways.start(1), await gateways.start(2)
    await put(one, b"job/0")
    earlier, later = await waiter(one, await grant(one, 1)), await waiter(two, 1)
    await cancel(earlier)
    assert await keys(one) == [b"job/0", b"job/1"]
    await cancel(later)
    assert await keys(one) == [b"job/0"]


@pytest.mark.parametrize("is_held", [False, True])
@with_gateways
async def test_a_call_that_is_canceled_during_its_put_leaves_the_lock_as_it_was(
    gateways: Gateways, is_held: bool
) -> None:
    service = await gateways.start()
    request = etcd.LockRequest(b"job", await grant(service))
    held = [(await service.lock(ANONYMOUS, request)).key] if is_held else []
    task = asyncio.create_task(service.lock(ANONYMOUS, request))
    await asyncio.sleep(0)
    await cancel(task)
    assert await keys(service) == held


@with_gateways
async def test_a_refused_call_leaves_no_key(gateways: Gateways, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(watches, "WATCHERS_MAX", 0)
    service, caller = await gateways.start(), limited_to("app", "writer", (b"job/",))
    held = await service.lock(caller, etcd.LockRequest(b"job"))
    assert await error_of(service.lock(caller, etcd.LockRequest(b"other"))) == "permission denied"
    assert len((await service.lease_leases(ANONYMOUS, etcd.LeaseLeasesRequest())).leases) == 1
    assert "watches" in await error_of(service.lock(caller, etcd.LockRequest(b"job")))
    (item,) = await read(service)
    assert item.key == held.key == b"job/%x" % item.lease


@with_gateways
async def test_an_election_from_its_first_leader_to_the_next(gateways: Gateways) -> None:
    service, job = await gateways.start(), etcd.LeaderRequest(b"job")
    assert await error_of(service.leader(ANONYMOUS, job)) == "election: no leader"
    async with aclosing(service.observe(ANONYMOUS, only(job))) as observed:
        first = asyncio.ensure_future(anext(observed))
        await until(lambda: service.store.watches.count)
        own = (await service.campaign(ANONYMOUS, etcd.CampaignRequest(b"job", await grant(service, 2), b"a"))).leader
        assert own == etcd.LeaderKey(b"job", b"job/2", (await first).kv.create_revision, 2)
        successor = await waiter(service, await grant(service, 1))
        await service.resign(ANONYMOUS, etcd.ResignRequest(replace(own, rev=own.rev - 1)))
        await service.proclaim(ANONYMOUS, etcd.ProclaimRequest(own, b"b"))
        await service.proclaim(ANONYMOUS, etcd.ProclaimRequest(replace(own, lease=0), b"c"))
        found = (await service.leader(ANONYMOUS, job)).kv
        assert (found.value, found.lease) == (b"c", 2)
        await service.resign(ANONYMOUS, etcd.ResignRequest(own))
        await successor
        assert [(await anext(observed)).kv.value for _ in range(3)] == [b"b", b"c", b""]
    for former in (own, replace(own, rev=0)):
        assert await error_of(service.proclaim(ANONYMOUS, etcd.ProclaimRequest(former))) == "election: not leader"
    assert await error_of(service.resign(ANONYMOUS, etcd.ResignRequest())) == '"leader" field must be provided'


@with_gateways
async def test_a_waiter_whose_key_was_created_again_has_lost_its_place(gateways: Gateways) -> None:
    """Otherwise it would lead together with job/2, which is now the oldest key."""
    service = await gateways.start()
    await put(service, b"job/0")
    waiting = await waiter(service, await grant(service, 1))
    await put(service, b"job/2")
    gateways.write(Txn([], [DeleteRange(b"job/0", b"job/2"), Assign(b"job/1", b"", 1)]))
    assert await error_of(waiting) == "mutex: session is expired"
    assert await keys(service) == [b"job/1", b"job/2"]
