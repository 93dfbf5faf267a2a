"""Clients take `no leader` as the final end of a stream. So a stream gets it only in an outage, and only on request."""

import asyncio
from collections.abc import AsyncIterator, Awaitable
from contextlib import aclosing, asynccontextmanager
from typing import Any

import pytest

from raftnode.client import NotAllowed, Refused
from raftnode.gateway import messages as etcd
from raftnode.gateway.caller import ANONYMOUS
from raftnode.gateway.errors import Code, EtcdError, no_leader
from raftnode.wire.client import ErrorCode, Failed, Read
from tests.gateway.services import Gateways, error_of, grant, keys, only, put, with_gateways
from tests.support.waiting import until


@pytest.fixture(autouse=True)
def _short_timeouts(monkeypatch: pytest.MonkeyPatch) -> None:
    for name in ("store.SILENCE_S", "store.TIMEOUT_S"):
        monkeypatch.setattr(f"raftnode.gateway.{name}", 0.5)
    for name in ("service.CHECK_S", "health.POLL_S"):
        monkeypatch.setattr(f"raftnode.gateway.{name}", 0.05)


@asynccontextmanager
async def outage(gateways: Gateways) -> AsyncIterator[None]:
    gateways.cluster.leader = 0
    await until(lambda: "gateway.unhealthy" in gateways.events)
    yield
    gateways.cluster.leader = 2
    await until(lambda: gateways.events[-1] == "gateway.healthy")


async def sends_elsewhere(call: Awaitable[object]) -> bool:
    with pytest.raises(EtcdError) as failed:
        await call
    return failed.value.code is Code.UNAVAILABLE and failed.value.text != no_leader().text


@pytest.mark.long
@with_gateways
async def test_watches_outlast_an_outage_and_can_begin_in_it(gateways: Gateways) -> None:
    service = await gateways.start()
    earlier = await gateways.watch(service, key=b"a")
    async with outage(gateways):
        later = await gateways.watch(service, key=b"a")
        assert (await earlier.ask(progress_request=etcd.WatchProgressRequest())).watch_id == -1
        assert await error_of(keys(service, key=b"a", serializable=True)) == "no leader"
    revision = await put(service, b"a")
    for watching in (earlier, later):
        assert [event.kv.mod_revision for event in await watching.events(1)] == [revision]


@with_gateways
async def test_an_outage_ends_and_refuses_the_calls_that_need_a_leader(gateways: Gateways) -> None:
    service = await gateways.start()
    watching = await gateways.watch(service, key=b"a", needs_leader=True)
    renewals = service.lease_keep_alive(ANONYMOUS, only(etcd.LeaseKeepAliveRequest(await grant(service))), True)
    await anext(renewals)
    leaders = service.observe(ANONYMOUS, only(etcd.LeaderRequest(b"job")), True)
    idle = asyncio.gather(*(error_of(anext(each)) for each in (watching.responses, renewals, leaders)))
    async with outage(gateways), asyncio.timeout(0.4):
        assert await idle == ["no leader"] * 3
        assert await error_of(gateways.watch(service, key=b"a", needs_leader=True)) == "no leader"
        assert await error_of(service.put(ANONYMOUS, etcd.PutRequest(b"a"), True)) == "no leader"
    assert (await gateways.watch(service, key=b"a", needs_leader=True)).created.created


@pytest.mark.long
@with_gateways
async def test_a_renewal_that_fails_can_be_sent_elsewhere(gateways: Gateways) -> None:
    service = await gateways.start()
    request = etcd.LeaseKeepAliveRequest(await grant(service))
    async with outage(gateways):
        assert await sends_elsewhere(anext(service.lease_keep_alive(ANONYMOUS, only(request))))


@pytest.mark.long
@with_gateways
async def test_waiters_outlast_an_outage_and_can_leave_in_it(gateways: Gateways) -> None:
    service = await gateways.start()
    requests = [etcd.LockRequest(b"job", await grant(service, lease)) for lease in (1, 2, 3)]
    held = await service.lock(ANONYMOUS, requests[0])
    leaving = asyncio.create_task(service.lock(ANONYMOUS, requests[1]))
    await until(lambda: len(service.store.watches.streams) == 1)
    staying = asyncio.create_task(service.lock(ANONYMOUS, requests[2]))
    await until(lambda: len(service.store.watches.streams) == 2)
    async with outage(gateways):
        leaving.cancel()
        assert await error_of(keys(service)) == "no leader"
    await service.unlock(ANONYMOUS, etcd.UnlockRequest(held.key))
    assert (await staying).key == b"job/3"


@with_gateways
async def test_the_gateways_own_pause_is_no_outage(gateways: Gateways, clock: Any) -> None:
    service = await gateways.start()
    watching = await gateways.watch(service, key=b"a", needs_leader=True)
    waiting = asyncio.create_task(watching.events(1))
    await keys(service)
    clock.advance(10)
    await until(lambda: gateways.events[-1:] == ["gateway.healthy"])
    await put(service, b"a")
    assert await waiting


@pytest.mark.long
@pytest.mark.parametrize("needs_leader", [False, True])
@with_gateways
async def test_a_gateway_that_the_nodes_refuse_sends_its_clients_elsewhere(
    gateways: Gateways, needs_leader: bool
) -> None:
    service = await gateways.start()
    watching = await gateways.watch(service, key=b"a", needs_leader=needs_leader)
    gateways.cluster.interfere = lambda _, request: Failed(request.id, ErrorCode.DENIED, "revoked")
    assert await sends_elsewhere(watching.next())
    assert await sends_elsewhere(gateways.watch(service, key=b"a", needs_leader=needs_leader))
    assert await sends_elsewhere(service.put(ANONYMOUS, etcd.PutRequest(b"a"), needs_leader))


@pytest.mark.long
@with_gateways
async def test_the_health_service_reports_an_outage(gateways: Gateways) -> None:
    service, request = await gateways.start(), etcd.HealthCheckRequest()
    assert await error_of(service.health_check(ANONYMOUS, etcd.HealthCheckRequest("other"))) == "unknown service"
    async with aclosing(service.health_watch(ANONYMOUS, only(request))) as changes:

        async def statuses() -> set[etcd.ServingStatus]:
            return {(await anext(changes)).status, (await service.health_check(ANONYMOUS, request)).status}

        assert await statuses() == {etcd.ServingStatus.SERVING}
        async with outage(gateways):
            assert await statuses() == {etcd.ServingStatus.NOT_SERVING}
        assert await statuses() == {etcd.ServingStatus.SERVING}


@pytest.mark.long
@with_gateways
async def test_a_refusal_begins_at_once_and_outlasts_other_failures(gateways: Gateways) -> None:
    """The gateway still lacks the revocations, so it must not answer from its mirror."""
    service, read = await gateways.start(), etcd.RangeRequest(b"a", serializable=True)

    def fail_reads(code: ErrorCode) -> None:
        gateways.cluster.interfere = lambda _, each: Failed(each.id, code, "no") if isinstance(each, Read) else None

    fail_reads(ErrorCode.DENIED)
    with pytest.raises(NotAllowed):
        await service._confirm()
    assert await error_of(service.range(ANONYMOUS, read)) == "the cluster refuses this gateway"
    fail_reads(ErrorCode.BAD_REQUEST)
    with pytest.raises(Refused):
        await service._confirm()
    assert await error_of(service.range(ANONYMOUS, read)) == "the cluster refuses this gateway"
    gateways.cluster.interfere = lambda _, request: None
    await service._confirm()
    assert not (await service.range(ANONYMOUS, read)).kvs
