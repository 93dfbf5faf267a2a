"""A leased key ends after its lease, and no client sees it after it has learned that the lease ended."""

import asyncio
from typing import Any

import pytest

from raftnode.gateway.caller import ANONYMOUS
from raftnode.gateway.messages import (
    LeaseGrantRequest,
    LeaseKeepAliveRequest,
    LeaseLeasesRequest,
    LeaseRevokeRequest,
    LeaseTimeToLiveRequest,
)
from raftnode.gateway.store import Store
from raftnode.machine.kv import lease_plans
from raftnode.wire import client as wire
from raftnode.wire import kv
from raftnode.wire.leases import Grant, lease_key
from raftnode.wire.txn import Assign, Txn
from tests.gateway.services import Gateways, error_of, grant, keep_alive, keys, put, read, with_gateways
from tests.support.waiting import until


@with_gateways
async def test_a_lease_from_grant_to_revoke_at_two_gateways(gateways: Gateways) -> None:
    one, two = await gateways.start(1), await gateways.start(2)
    lease = await grant(one)
    assert await error_of(grant(two, lease)) == "lease already exists"
    for key in (b"a", b"b", b"detached"):
        await put(two, key, lease=lease)
    await put(one, b"b", b"again", ignore_lease=True)
    await put(one, b"detached")
    assert [item.lease for item in await read(await gateways.start(3))] == [lease, lease, 0]
    left = await one.lease_time_to_live(ANONYMOUS, LeaseTimeToLiveRequest(lease, keys=True))
    assert (left.TTL, left.grantedTTL, left.keys) == (60, 60, [b"a", b"b"])
    assert await keep_alive(two, ANONYMOUS, LeaseKeepAliveRequest(lease)) == 60
    assert [each.ID for each in (await two.lease_leases(ANONYMOUS, LeaseLeasesRequest())).leases] == [lease]
    await two.lease_revoke(ANONYMOUS, LeaseRevokeRequest(lease))
    assert gateways.cluster.machine.record(b"a") is None
    assert await keys(one) == [b"detached"]
    assert await error_of(one.lease_revoke(ANONYMOUS, LeaseRevokeRequest(lease))) == "requested lease not found"


@with_gateways
async def test_a_lease_with_300_keys_ends_at_one_revision(gateways: Gateways) -> None:
    service = await gateways.start()
    lease = await grant(service)
    gateways.write(Txn([], [Assign(b"k%d" % number, b"", lease) for number in range(300)]))
    watching = await gateways.watch(service, key=b"k", range_end=b"l")
    gateways.cluster.expire(lease_key(lease))
    assert len({event.kv.mod_revision for event in await watching.events(300)}) == 1


@pytest.mark.parametrize("call", ["keep_alive", "time_to_live", "leases", "put", "revoke", "grant"])
@with_gateways
async def test_the_keys_are_gone_when_a_client_learns_of_the_end(
    gateways: Gateways, monkeypatch: pytest.MonkeyPatch, call: str
) -> None:
    monkeypatch.setattr(Store, "follow", lambda _: asyncio.Event().wait())
    service = await gateways.start()
    await put(service, b"a", lease=await grant(service, 7))
    gateways.cluster.expire(lease_key(7))
    match call:
        case "keep_alive":
            assert await keep_alive(service, ANONYMOUS, LeaseKeepAliveRequest(7)) == 0
        case "time_to_live":
            assert (await service.lease_time_to_live(ANONYMOUS, LeaseTimeToLiveRequest(7))).TTL == -1
        case "leases":
            assert (await service.lease_leases(ANONYMOUS, LeaseLeasesRequest())).leases == []
        case "put":
            assert await error_of(put(service, b"b", lease=7)) == "requested lease not found"
        case "revoke":
            assert await error_of(service.lease_revoke(ANONYMOUS, LeaseRevokeRequest(7))) == "requested lease not found"
        case "grant":
            assert await grant(service, 7) == 7
    assert await keys(service) == []


@with_gateways
async def test_a_grant_that_is_refused_for_another_reason_is_not_repeated(gateways: Gateways) -> None:
    service, refusals = await gateways.start(), [wire.Failed(0, wire.ErrorCode.BAD_REQUEST, "unusable")]
    gateways.cluster.interfere = lambda _, request: refusals.pop() if type(request) is wire.Write and refusals else None
    assert "unusable" in await error_of(grant(service))


@with_gateways
async def test_a_ttl_is_raised_to_the_least_of_the_leader(gateways: Gateways) -> None:
    def refuse_short(_: int, request: Any) -> wire.Failed | None:
        command = kv.decode_command(request.command) if isinstance(request, wire.Write) else None
        is_short = isinstance(command, Grant) and command.ttl_ms < 4500
        return wire.Failed(0, wire.ErrorCode.BAD_REQUEST, "too short", detail=4500) if is_short else None

    service = await gateways.start()
    gateways.cluster.interfere = refuse_short
    granted = await service.lease_grant(ANONYMOUS, LeaseGrantRequest(1))
    assert (granted.TTL, gateways.cluster.ttl_ms(lease_key(granted.ID))) == (5, 5000)
    assert await error_of(service.lease_grant(ANONYMOUS, LeaseGrantRequest(10**10))) == "too large lease TTL"


@with_gateways
async def test_a_put_with_a_lease_removes_the_ttl_that_a_client_of_the_nodes_gave_the_key(gateways: Gateways) -> None:
    service = await gateways.start()
    gateways.write(kv.PutExpiring(b"a", b"", 6000))
    await put(service, b"a", lease=await grant(service))
    assert gateways.cluster.machine.times.find(b"a")[0] == 0


@with_gateways
async def test_a_revocation_above_the_bound_returns_when_all_keys_are_gone(
    gateways: Gateways, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(lease_plans, "DELETED_KEYS_MAX", 2)
    service = await gateways.start()
    await grant(service, 7)
    gateways.write(Txn([], [Assign(key, b"", 7) for key in (b"a", b"b", b"c")]))
    revoking = asyncio.create_task(service.lease_revoke(ANONYMOUS, LeaseRevokeRequest(7)))
    await until(lambda: list(service.store.mirror.keys) == [b"c"])
    assert await keep_alive(service, ANONYMOUS, LeaseKeepAliveRequest(7)) == 0
    assert not revoking.done()
    gateways.cluster.expire(lease_key(7))
    await revoking
    assert await keys(service) == []


@with_gateways
async def test_the_renewals_of_a_stream_share_requests_and_keep_their_order(gateways: Gateways) -> None:
    async def requests() -> Any:
        for lease in (7, 8) * 1250:
            yield LeaseKeepAliveRequest(lease)

    service, sent = await gateways.start(), []
    await grant(service, 7)
    gateways.cluster.interfere = lambda _, request: sent.append(type(request))
    found = [(each.ID, each.TTL) async for each in service.lease_keep_alive(ANONYMOUS, requests())]
    assert found == [(7, 60), (8, 0)] * 1250
    assert sent.count(wire.KeepAlive) == 3


@with_gateways
async def test_a_renewal_passes_calls_that_hold_all_permits_of_the_client(gateways: Gateways) -> None:
    service = await gateways.start()
    await grant(service, 7)
    permits = service.store.client._store.dispatcher.network.scope().semaphore
    while permits.take(object()):
        pass
    # After a new connection, such as that to a new leader, other calls first check the cluster's identity.
    service.store._connections = 0
    assert await keep_alive(service, ANONYMOUS, LeaseKeepAliveRequest(7)) == 60
