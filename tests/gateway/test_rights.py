"""Each request against each role, and against prefixes."""

import pytest

from raftnode.gateway import messages as etcd
from raftnode.gateway.caller import Caller
from raftnode.wire.client import Write
from raftnode.wire.gateway import OWN, member_key
from raftnode.wire.identity import ROLES
from tests.gateway.services import (
    CALLS_BY_METHOD,
    EVERYTHING,
    Gateways,
    grant,
    is_allowed,
    keys,
    limited_to,
    put,
    txn,
    under,
    with_gateways,
)

READERS, WRITERS, OPERATORS = {"reader", "writer", "admin"}, {"writer", "admin"}, {"operator", "admin"}
LEASE = 7
CALLS = [
    ("range", etcd.RangeRequest(b"a"), READERS),
    ("put", etcd.PutRequest(b"a"), WRITERS),
    ("delete_range", etcd.DeleteRangeRequest(b"a"), WRITERS),
    ("txn", txn([etcd.Compare(key=b"a")], [etcd.RangeRequest(b"a")]), READERS),
    ("txn", txn([], [], [etcd.PutRequest(b"a")]), WRITERS),
    ("txn", txn([], [], [txn([], [etcd.DeleteRangeRequest(b"a")])]), WRITERS),
    ("compact", etcd.CompactionRequest(1), OPERATORS),
    ("watch", {"key": b"a"}, READERS),
    ("lease_grant", etcd.LeaseGrantRequest(60), WRITERS),
    ("lease_keep_alive", etcd.LeaseKeepAliveRequest(LEASE), WRITERS),
    ("lease_time_to_live", etcd.LeaseTimeToLiveRequest(LEASE), READERS),
    ("lease_leases", etcd.LeaseLeasesRequest(), READERS),
    ("lock", etcd.LockRequest(b"lock", LEASE), WRITERS),
    ("unlock", etcd.UnlockRequest(b"lock/7"), WRITERS),
    ("campaign", etcd.CampaignRequest(b"free", LEASE), WRITERS),
    ("proclaim", etcd.ProclaimRequest(etcd.LeaderKey(key=b"led/1")), WRITERS),
    ("resign", etcd.ResignRequest(etcd.LeaderKey(key=b"led/1")), WRITERS),
    ("leader", etcd.LeaderRequest(b"led"), READERS),
    ("observe", etcd.LeaderRequest(b"led"), READERS),
    ("health_check", etcd.HealthCheckRequest(), set(ROLES)),
    ("health_watch", etcd.HealthCheckRequest(), set(ROLES)),
    ("lease_revoke", etcd.LeaseRevokeRequest(LEASE), WRITERS),
    ("member_list", etcd.MemberListRequest(), set(ROLES)),
    ("status", etcd.StatusRequest(), set(ROLES)),
    ("alarm", etcd.AlarmRequest(), set(ROLES)),
    ("defragment", etcd.DefragmentRequest(), OPERATORS),
]


def test_the_table_has_every_call() -> None:
    assert {name for name, _, _ in CALLS} == set(CALLS_BY_METHOD) - {"authenticate"}


@pytest.mark.parametrize("role", ROLES)
@with_gateways
async def test_each_role_may_make_only_its_calls(gateways: Gateways, role: str) -> None:
    service = await gateways.start()
    await grant(service, LEASE, Caller("app", ROLES["writer"]))
    await put(service, b"led/1")
    for name, request, roles in CALLS:
        allowed = await is_allowed(gateways, service, Caller("app", ROLES[role]), name, request)
        assert allowed == (role in roles), (name, request)


@pytest.mark.parametrize(
    ("span", "allowed"),
    [
        ({"key": b"a/"}, True),
        (under(b"a/"), True),
        ({"key": b"b/1", "range_end": b"b/5"}, True),
        ({"key": b"a"}, False),
        ({"key": b"a/", "range_end": b"a0\0"}, False),
        ({"key": b"a/", "range_end": b"b/5"}, False),
        ({"key": b"a/", "range_end": b"\0"}, False),
        (EVERYTHING, False),
    ],
)
@with_gateways
async def test_a_range_must_lie_within_one_prefix(gateways: Gateways, span: dict[str, bytes], allowed: bool) -> None:
    service, caller = await gateways.start(), limited_to("app", "writer", (b"a/", b"b/"))
    operations = {"range": etcd.RangeRequest(**span), "delete_range": etcd.DeleteRangeRequest(**span)}
    if "range_end" not in span:
        operations["put"] = etcd.PutRequest(**span)
    inner = [txn([etcd.Compare(**span)]), *(txn([], [], [each]) for each in operations.values())]
    for name, request in [*operations.items(), ("watch", span), *(("txn", txn([], [], [each])) for each in inner)]:
        assert await is_allowed(gateways, service, caller, name, request) == allowed, (name, request)


@with_gateways
async def test_a_lease_belongs_to_its_owner_and_hides_keys_of_other_prefixes(gateways: Gateways) -> None:
    service, other = await gateways.start(), limited_to("other", "writer", (b"b/",))
    await put(service, b"a/1", lease=await grant(service, LEASE, Caller("app", ROLES["writer"])))
    for name, request in (
        ("put", attach := etcd.PutRequest(b"b/1", lease=LEASE)),
        ("txn", txn([], [txn([], [attach])])),
    ):
        assert not await is_allowed(gateways, service, other, name, request)
    for name, request in (
        ("lease_keep_alive", etcd.LeaseKeepAliveRequest(LEASE)),
        ("lease_time_to_live", etcd.LeaseTimeToLiveRequest(LEASE, keys=True)),
        ("lease_revoke", etcd.LeaseRevokeRequest(LEASE)),
    ):
        assert not await is_allowed(gateways, service, other, name, request)
        assert await keys(service) == [b"a/1"]
        assert await is_allowed(gateways, service, Caller("root", ROLES["admin"]), name, request)


@with_gateways
async def test_not_even_an_admin_changes_the_gateways_own_keys(gateways: Gateways) -> None:
    service, admin = await gateways.start(), Caller("root", ROLES["admin"])
    assert not await is_allowed(gateways, service, admin, "put", etcd.PutRequest(member_key(1)))
    assert not await is_allowed(gateways, service, admin, "delete_range", etcd.DeleteRangeRequest(**under(OWN)))
    for span in (EVERYTHING, under(b"\0"), under(OWN[:-1])):
        assert (await service.delete_range(admin, etcd.DeleteRangeRequest(**span))).deleted == 0
    assert gateways.cluster.machine.record(member_key(1)) is not None


@with_gateways
async def test_each_write_names_its_client_for_the_log(gateways: Gateways) -> None:
    service, caller = await gateways.start(), Caller("billing", ROLES["admin"])
    await service.lease_grant(caller, etcd.LeaseGrantRequest(60, LEASE))
    await service.put(caller, etcd.PutRequest(b"a"))
    await service.lock(caller, etcd.LockRequest(b"lock", LEASE))
    await service.delete_range(caller, etcd.DeleteRangeRequest(b"a"))
    await service.compact(caller, etcd.CompactionRequest(1))
    await service.lease_revoke(caller, etcd.LeaseRevokeRequest(LEASE))
    writes = [request for request in gateways.cluster.nodes[1].requests if isinstance(request, Write)]
    assert [write.client for write in writes] == ["", *["billing"] * 6]
