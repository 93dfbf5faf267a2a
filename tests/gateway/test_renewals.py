"""A renewal needs neither the mirror nor the log entry of another lease."""

import asyncio
from contextlib import aclosing

import pytest

from raftnode.gateway import messages as etcd
from raftnode.gateway.caller import ANONYMOUS
from raftnode.wire import client as wire
from raftnode.wire import kv
from raftnode.wire.leases import Grant
from raftnode.wire.replay import Scan
from tests.gateway.services import error_of, grant, keys, put, renewals, txn, with_gateways
from tests.support.fake_node import Later
from tests.support.waiting import until

SHORT, LONG = 7, 8
FULL = wire.Failed(0, wire.ErrorCode.NO_SPACE, "the disk is full")


async def start(gateways, entry=None):
    """Start a gateway with both leases. `entry` is the reply to a renewal that needs the log."""

    def interfere(_, request):
        is_long = type(request) is wire.KeepAlive and (LONG, None) in request.leases
        return entry if is_long and not request.without_log else None

    gateways.write(Grant(SHORT, 6000))
    gateways.write(Grant(LONG, 900_000))
    gateways.cluster.interfere = interfere
    return await gateways.start()


@with_gateways
async def test_responses_keep_their_order_while_entries_commit(gateways, monkeypatch):
    monkeypatch.setattr("raftnode.gateway.renewals.IN_ORDER_S", 1000.0)
    stream = renewals(await start(gateways), *[LONG, SHORT] * 50)
    assert [each.TTL async for each in stream] == [900, 6] * 50
    assert gateways.cluster.count(wire.KeepAlive) == 2


@pytest.mark.parametrize("stays_open", [False, True])
@with_gateways
async def test_renewals_of_all_streams_pass_one_whose_entry_does_not_commit(gateways, stays_open):
    committed = []
    service = await start(gateways, Later(lambda: committed[0] if committed else None))
    async with aclosing(renewals(service, LONG, SHORT, stays_open=stays_open)) as stream:
        assert (await anext(stream)).ID == SHORT
        late = asyncio.create_task(anext(stream))
        assert [each.TTL async for each in renewals(service, SHORT)] == [6]
        assert not late.done()
        committed.append(wire.KeptAlive(0, [900_000]))
        assert (await late).TTL == 900


@with_gateways
async def test_a_refused_entry_fails_its_stream_only_if_that_harms_no_other_lease(gateways):
    service = await start(gateways, FULL)
    assert "space exceeded" in await error_of(anext(renewals(service, LONG, stays_open=True)))
    ended = renewals(service, LONG, SHORT)
    assert (await anext(ended)).ID == SHORT
    assert "space exceeded" in await error_of(anext(ended))

    async def requests():
        for _ in range(3):
            yield etcd.LeaseKeepAliveRequest(LONG)
            yield etcd.LeaseKeepAliveRequest(SHORT)
            await answered.get()

    answered = asyncio.Queue()
    async for response in service.lease_keep_alive(ANONYMOUS, requests()):
        assert response.ID == SHORT
        answered.put_nowait(None)


@with_gateways
async def test_a_gateway_that_is_copying_the_store_renews_and_writes_but_shows_no_keys(gateways):
    def hold_the_copy(_, request):
        if type(request) is wire.Read and type(kv.decode_query(request.query)) is Scan:
            page = wire.ReadResult(0, 0, gateways.cluster.machine.query(request.query))
            return Later(lambda: page if may_copy.is_set() else None)
        return None

    may_copy, gateways.cluster.interfere = asyncio.Event(), hold_the_copy
    gateways.write(kv.Put(b"old", b""))
    service = await gateways.start(copied=False)
    reading = asyncio.create_task(service.txn(ANONYMOUS, txn(then=[etcd.RangeRequest(b"old")])))
    await put(service, b"new", lease=await grant(service, SHORT))
    create = txn([etcd.Compare(key=b"made")], [etcd.PutRequest(b"made")], [etcd.RangeRequest(b"made")])
    assert (await service.txn(ANONYMOUS, create)).succeeded
    repeated = asyncio.create_task(service.txn(ANONYMOUS, create))
    checked_at = service._checked_at
    await until(lambda: service._checked_at > checked_at)
    assert [each.TTL async for each in renewals(service, SHORT, needs_leader=True)] == [60]
    assert "copying" in service.store.problem()
    assert "copying" in await error_of(keys(service))
    assert "copying" in await error_of(gateways.watch(service, key=b"old"))
    may_copy.set()
    assert (await repeated).responses[0].response_range.count == 1
    assert (await reading).responses[0].response_range.count == 1
    assert (await keys(service), service.store.problem(), gateways.events) == ([b"made", b"new", b"old"], "", [])
