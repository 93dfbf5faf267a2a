"""A leased key ends after its lease, and no client sees it after it has learned that the lease ended."""

import asyncio
from typing import Any

import pytest

from raftnode.gateway import service as service_module
from raftnode.gateway.caller import ANONYMOUS
from raftnode.gateway.keys import lease_key, mark_key
from raftnode.gateway.messages import (
    LeaseGrantRequest,
    LeaseKeepAliveRequest,
    LeaseLeasesRequest,
    LeaseRevokeRequest,
    LeaseTimeToLiveRequest,
)
from raftnode.gateway.mirror import Mirror
from raftnode.gateway.store import Store
from raftnode.wire import client as wire
from raftnode.wire import kv
from tests.gateway.services import Gateways, error_of, grant, keep_alive, keys, put, read, until, with_gateways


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
async def test_an_expiry_deletes_the_keys_except_one_that_is_written_again(
    gateways: Gateways, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(service_module, "SWEEP_S", 0.05)
    service, machine = await gateways.start(), gateways.cluster.machine
    lease = await grant(service)
    for key in (b"a", b"b"):
        await put(service, key, lease=lease)
    gateways.before_next_write(kv.Put(b"b", b"detached"))
    gateways.cluster.expire(lease_key(lease))
    await until(lambda: not any(map(machine.record, (b"a", mark_key(lease, b"a"), mark_key(lease, b"b")))))
    assert await keys(service) == [b"b"]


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
async def test_a_gateway_deletes_the_keys_of_ended_leases_before_it_serves(gateways: Gateways) -> None:
    """The lease 2 has ended, and its id was granted again."""
    for number in range(150):
        key = b"k%d" % number
        gateways.write(kv.Transact([], [kv.Put(key, b""), kv.Put(mark_key(1 + number % 2, key), b"")]))
    gateways.write(kv.PutExpiring(lease_key(2), b"60 ", 60_000))
    service = await gateways.start()
    assert not service.store.mirror.keys
    assert list(service.store.mirror.leases) == [2]


@with_gateways
async def test_a_ttl_is_raised_to_the_least_of_the_leader(gateways: Gateways) -> None:
    def refuse_short(_: int, request: Any) -> wire.Failed | None:
        command = kv.decode_command(request.command) if isinstance(request, wire.Write) else None
        is_short = isinstance(command, kv.PutExpiring) and command.ttl_ms < 4500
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
async def test_a_lease_that_ends_during_a_grant_of_its_id_leaves_no_keys_to_the_new_one(gateways: Gateways) -> None:
    service = await gateways.start()
    await put(service, b"a", lease=await grant(service, 7))
    gateways.before_next_write(kv.Delete(lease_key(7)))
    assert await error_of(grant(service, 7)) == "lease already exists"


@with_gateways
async def test_the_keys_of_an_ended_lease_are_not_listed_again_for_each_batch(
    gateways: Gateways, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(Store, "follow", lambda _: asyncio.Event().wait())
    service, listed, orphans = await gateways.start(), [], Mirror.orphans
    await grant(service, 7)
    for key in (b"%d" % number for number in range(300)):
        gateways.write(kv.Transact([], [kv.Put(key, b""), kv.Put(mark_key(7, key), b"")]))
    monkeypatch.setattr(Mirror, "orphans", lambda *given: listed.extend(found := orphans(*given)) or found)
    await service.lease_revoke(ANONYMOUS, LeaseRevokeRequest(7))
    assert len(listed) == 300
    assert await keys(service) == []
