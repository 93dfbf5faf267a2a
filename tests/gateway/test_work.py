"""The work and the watches that a gateway counts for a caller. Here each timed step takes a second."""

import time
from types import SimpleNamespace

import pytest

from raftnode.gateway import messages as etcd
from raftnode.gateway.caller import ANONYMOUS, KEY_S
from raftnode.gateway.errors import EtcdError
from raftnode.wire.leases import Grant
from raftnode.wire.traffic import Traffic
from raftnode.wire.txn import Assign, Txn
from tests.gateway.services import txn, under, with_gateways

KEYS, LEASE = 300, 7
JOBS, ONE = under(b"jobs/"), {"key": b"jobs/001"}
OLDEST = etcd.RangeRequest(**JOBS, limit=1, sort_order=etcd.SortOrder.ASCEND, sort_target=etcd.SortTarget.MOD)
UNCHANGED = etcd.Compare(result=etcd.CompareResult.LESS, target=etcd.CompareTarget.MOD, mod_revision=2**40, **JOBS)
AT_NODES = KEYS * KEY_S


@pytest.fixture(autouse=True)
def slow_steps(monkeypatch):
    monkeypatch.setattr("raftnode.gateway.caller.time", SimpleNamespace(perf_counter=lambda: time.perf_counter() + 1))


async def start(gateways):
    """Return a service with leased jobs, the revision before them, and a caller with its own row."""
    service = await gateways.start()
    before = service.store.mirror.revision
    for lease in range(LEASE, LEASE + 50):
        gateways.write(Grant(lease, 60_000))
    gateways.write(Txn([], [Assign(b"jobs/%03d" % number, b"v", LEASE) for number in range(KEYS)]))
    await service.store.sync()
    return service, before, ANONYMOUS._replace(traffic=Traffic())


@pytest.mark.parametrize(
    ("method", "call", "work_s"),
    [
        ("range", etcd.RangeRequest(**ONE), 0),
        ("put", etcd.PutRequest(b"a", lease=LEASE), 0),
        ("delete_range", etcd.DeleteRangeRequest(**ONE), 0),
        ("delete_range", etcd.DeleteRangeRequest(**under(b"jobs/00")), 0),
        ("txn", txn([etcd.Compare(**ONE)], [etcd.DeleteRangeRequest(**ONE)], [etcd.RangeRequest(**ONE)]), 0),
        ("lease_revoke", etcd.LeaseRevokeRequest(LEASE + 1), 0),
        ("lease_time_to_live", etcd.LeaseTimeToLiveRequest(LEASE), 0),
        ("range", OLDEST, 1),
        ("range", etcd.RangeRequest(**JOBS, limit=1, min_mod_revision=2**40), 1),
        ("leader", etcd.LeaderRequest(b"jobs"), 1),
        ("txn", txn(then=[OLDEST]), 1),
        ("txn", txn(then=[txn(then=[OLDEST])]), 1),
        ("txn", txn([UNCHANGED]), AT_NODES),
        ("txn", txn([UNCHANGED, UNCHANGED], otherwise=[txn([UNCHANGED])]), 3 * AT_NODES),
        ("txn", txn(then=[etcd.DeleteRangeRequest(**JOBS)]), AT_NODES),
        ("delete_range", etcd.DeleteRangeRequest(**JOBS), AT_NODES),
        ("lease_revoke", etcd.LeaseRevokeRequest(LEASE), AT_NODES),
        ("lease_time_to_live", etcd.LeaseTimeToLiveRequest(LEASE, keys=True), AT_NODES),
        ("lease_leases", etcd.LeaseLeasesRequest(), 50 * KEY_S),
    ],
)
@with_gateways
async def test_a_request_counts_as_work_if_it_touches_many_keys(gateways, method, call, work_s):
    service, _, caller = await start(gateways)
    await getattr(service, method)(caller, call)
    assert caller.traffic.work_s == pytest.approx(work_s, rel=0.1)


@with_gateways
async def test_a_read_of_the_past_counts_and_so_does_a_request_that_fails_late(gateways, monkeypatch):
    service, before, caller = await start(gateways)
    await service.range(caller, etcd.RangeRequest(**ONE, revision=before))
    monkeypatch.setattr("raftnode.gateway.responses.RESPONSE_BYTES_MAX", 1000)
    everything = etcd.RangeRequest(**JOBS)
    for method, call in (("range", everything), ("txn", txn(then=[everything]))):
        with pytest.raises(EtcdError, match="too large"):
            await getattr(service, method)(caller, call)
    assert caller.traffic.work_s == pytest.approx(3, rel=0.1)
    caller.traffic.work_s = 0
    with pytest.raises(EtcdError, match="lease not found"):
        await service.txn(caller, txn([UNCHANGED], [etcd.PutRequest(b"a", lease=1)]))
    assert caller.traffic.work_s == pytest.approx(AT_NODES)


@with_gateways
async def test_a_watch_counts_while_it_is_open_and_its_search_of_the_history_is_work(gateways):
    service, before, caller = await start(gateways)
    watching = await gateways.watch(service, caller, key=b"a")
    await watching.create(key=b"b")
    refused = await watching.create(key=b"b", range_end=b"a")
    assert (refused.canceled, caller.traffic.watches, caller.traffic.work_s) == (True, 2, 0)
    await watching.create(key=b"jobs/299", start_revision=before)
    await watching.events(1)
    assert (caller.traffic.watches, caller.traffic.work_s) == (3, pytest.approx(1, rel=0.1))
    await watching.ask(cancel_request=etcd.WatchCancelRequest(watching.created.watch_id))
    assert caller.traffic.watches == 2
    await watching.responses.aclose()
    assert caller.traffic.watches == 0
