"""A read at the revision in a response's header agrees with that response, however far the mirror lags."""

import asyncio

import pytest

from raftnode.gateway import messages as etcd
from raftnode.gateway.caller import ANONYMOUS
from raftnode.gateway.store import Store
from raftnode.wire import client as wire
from raftnode.wire import kv
from raftnode.wire.leases import Revoke
from raftnode.wire.txn import Assign, Txn
from tests.gateway.services import grant, keys, put, read, renewals, with_gateways
from tests.support.fake_node import Later
from tests.support.waiting import until


@pytest.fixture(autouse=True)
def lagging_mirror(monkeypatch):
    monkeypatch.setattr("raftnode.gateway.service.CHECK_S", 1000.0)
    monkeypatch.setattr(Store, "follow", lambda _: asyncio.Event().wait())


async def during_its_sync(gateways, call):
    """Begin a call. Return it when the leader has made the answer to its sync, with an event that delivers it."""
    cluster, made, delivered = gateways.cluster, [], asyncio.Event()

    def hold(node, request):
        if node != cluster.leader or type(request) is not wire.Read or made:
            return None
        made.append(wire.ReadResult(0, len(cluster.log), cluster.machine.query(request.query)))
        return Later(lambda: made[0] if delivered.is_set() else None)

    cluster.interfere = hold
    task = asyncio.create_task(call)
    await until(lambda: made)
    return task, delivered


@with_gateways
async def test_a_watch_begins_right_after_the_revision_of_its_creation(gateways):
    service = await gateways.start()
    await put(service, b"k")
    creating, delivered = await during_its_sync(gateways, gateways.watch(service, key=b"k"))
    await put(service, b"k")
    delivered.set()
    watching = await creating
    await put(service, b"k")
    (then,) = await read(service, key=b"k", revision=watching.created.header.revision)
    assert (await watching.events(1))[0].kv.version == then.version + 1


@with_gateways
async def test_a_read_does_not_join_a_sync_that_began_before_it(gateways):
    service = await gateways.start()
    earlier, delivered = await during_its_sync(gateways, keys(service))
    gateways.write(kv.Put(b"k", b""))
    asyncio.get_running_loop().call_soon(delivered.set)
    assert await keys(service) == [b"k"]
    await earlier


@with_gateways
async def test_a_read_does_not_claim_the_revision_of_a_write_that_overtook_it(gateways):
    service = await gateways.start()
    reading, delivered = await during_its_sync(gateways, service.range(ANONYMOUS, etcd.RangeRequest(b"k")))
    await put(service, b"k")
    delivered.set()
    found = await reading
    assert found.kvs == await read(service, key=b"k", revision=found.header.revision)


@pytest.mark.parametrize(
    ("method", "asked"),
    [("status", etcd.StatusRequest()), ("alarm", etcd.AlarmRequest()), ("defragment", etcd.DefragmentRequest())],
)
@with_gateways
async def test_a_response_without_keys_is_not_older_than_an_earlier_put(gateways, method, asked):
    service = await gateways.start()
    revision = await put(service, b"k")
    assert (await getattr(service, method)(ANONYMOUS, asked)).header.revision == revision


@with_gateways
async def test_the_keys_are_gone_at_the_revision_at_which_a_renewal_reports_the_end(gateways):
    service = await gateways.start()
    await put(service, b"k", lease=await grant(service, 7), prev_kv=True)
    ended = gateways.write(Revoke(7))
    assert [(each.TTL, each.header.revision) async for each in renewals(service, 7)] == [(0, ended)]


@with_gateways
async def test_the_keys_of_a_lease_are_those_of_the_revision(gateways):
    def replace_the_key(_, request):
        if type(request) in (wire.Read, wire.GetTtl):
            gateways.write(kv.DeletePrefix(b"k"))
            gateways.write(Txn([], [Assign(b"k%d" % len(gateways.cluster.log), b"", 7)]))

    service = await gateways.start()
    await grant(service, 7)
    gateways.cluster.interfere = replace_the_key
    found = await service.lease_time_to_live(ANONYMOUS, etcd.LeaseTimeToLiveRequest(7, keys=True))
    assert found.keys == await keys(service, key=b"k", range_end=b"l", revision=found.header.revision)


@pytest.mark.long
@with_gateways
async def test_a_progress_notification_does_not_pass_an_event_that_the_mirror_lacks(gateways):
    service = await gateways.start()
    watching = await gateways.watch(service, key=b"k", progress_notify=True)
    revision = await put(service, b"k")
    assert (await watching.next()).header.revision < revision
