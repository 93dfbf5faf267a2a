"""Members, status and health: a gateway that is cut off says so, and never serves the copy of a former cluster."""

import asyncio
from pathlib import Path
from typing import Any
from unittest.mock import AsyncMock, Mock

import pytest
from msgspec.structs import replace

from raftnode.client import AsyncClient, NoLeader
from raftnode.gateway import refusals, store
from raftnode.gateway import service as service_module
from raftnode.gateway.caller import ANONYMOUS
from raftnode.gateway.errors import Code, EtcdError
from raftnode.gateway.messages import AlarmAction, AlarmRequest, MemberListRequest, StatusRequest
from raftnode.wire import kv
from raftnode.wire.client import QuotaStatus
from raftnode.wire.gateway import member_key
from raftnode.wire.leases import LEASE_LEVEL
from tests.gateway.services import Gateways, Service, error_of, keys, put, with_gateways
from tests.support.fake_node import FakeCluster, FakeNode
from tests.support.paths import ROOT
from tests.support.processes import free_ports
from tests.support.waiting import until


@with_gateways
async def test_members_have_the_urls_of_their_gateways(gateways: Gateways) -> None:
    await gateways.start(1)
    service = await gateways.start(2)
    found = await service.member_list(ANONYMOUS, MemberListRequest())
    expected = [(1, "n1", ["http://g1"]), (2, "n2", ["http://g2"]), (3, "n3", [])]
    assert [(member.ID, member.name, member.clientURLs) for member in found.members] == expected
    status = await service.status(ANONYMOUS, StatusRequest())
    assert (status.header.member_id, status.leader, status.raftTerm, status.errors) == (2, 1, 7, [])
    assert "raftctl doctor" in await error_of(service.alarm(ANONYMOUS, AlarmRequest(AlarmAction.ACTIVATE)))


@pytest.mark.parametrize("reporting", [(1, 2, 3), (1,)], ids=["all nodes", "only the leader is upgraded"])
@with_gateways
async def test_a_url_counts_only_if_it_was_written_after_the_restore(
    gateways: Gateways, monkeypatch: pytest.MonkeyPatch, reporting: tuple[int, ...]
) -> None:
    """The third URL is the backup's last entry. The second gateway has the same URL as before."""
    *_, index = (gateways.write(kv.Put(member_key(node), b"http://g%d" % node)) for node in (1, 2, 3))
    plain = gateways.cluster.status
    monkeypatch.setattr(
        gateways.cluster, "status", lambda node: replace(plain(node), restored_index=index if node in reporting else 0)
    )
    found = await (await gateways.start(2)).member_list(ANONYMOUS, MemberListRequest())
    assert [member.clientURLs for member in found.members] == [[], ["http://g2"], []]


@with_gateways
async def test_only_the_gateway_of_a_learner_says_that_it_is_one(gateways: Gateways) -> None:
    gateways.cluster.members[2] = replace(gateways.cluster.members[2], kind="learner")
    for node in (1, 3):
        service = await gateways.start(node)
        assert (await service.status(ANONYMOUS, StatusRequest())).isLearner == (node == 3)


@with_gateways
async def test_the_alarm_lasts_while_the_data_has_reached_the_quota(
    gateways: Gateways, monkeypatch: pytest.MonkeyPatch
) -> None:
    service, plain = await gateways.start(), gateways.cluster.status
    for size, alarms in ((100, [(2, "NOSPACE")]), (99, [])):
        quota = QuotaStatus(size, 100, "n2", 200, 1000)
        monkeypatch.setattr(
            gateways.cluster, "status", lambda *a, quota=quota, **k: replace(plain(*a, **k), quota=quota)
        )
        found = await service.alarm(ANONYMOUS, AlarmRequest())
        assert [(each.memberID, each.alarm.name) for each in found.alarms] == alarms
        status = await service.status(ANONYMOUS, StatusRequest())
        assert (status.dbSize, status.errors) == (size, ["memberID:2 alarm:NOSPACE "] * len(alarms))


@with_gateways
async def test_a_gateway_restores_its_url_after_another_has_replaced_it(
    gateways: Gateways, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(service_module, "URL_CHECK_S", 0.02)
    service = await gateways.start()
    gateways.write(kv.Put(member_key(1), b"http://other"))
    await until(lambda: "gateway.url_restored" in gateways.events)
    assert (await service.member_list(ANONYMOUS, MemberListRequest())).members[0].clientURLs == ["http://g1"]


@pytest.mark.parametrize("is_forwarded", [False, True])
@with_gateways
async def test_a_gateway_follows_its_node_to_a_new_id(
    gateways: Gateways, monkeypatch: pytest.MonkeyPatch, is_forwarded: bool
) -> None:
    """A node that has lost its disk joins again with the same address."""
    monkeypatch.setattr(service_module, "CHECK_S", 0.02)
    members, plain = gateways.cluster.members, gateways.cluster.status
    if is_forwarded:
        members[2] = replace(members[2], address=f"127.0.0.1:{free_ports(1)[0]}")
    monkeypatch.setattr(
        gateways.cluster, "status", lambda node: replace(plain(node), address=members[node - 1].address)
    )
    service = await gateways.start(3)
    members[2] = replace(members[2], id=4)
    await until(lambda: "gateway.reloaded" in gateways.events)
    found = await service.member_list(ANONYMOUS, MemberListRequest())
    assert (found.header.member_id, found.members[2].clientURLs) == (4, ["http://g3"])


@with_gateways
async def test_a_gateway_that_is_cut_off_refuses_the_member_list_without_waiting(
    gateways: Gateways, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Patroni asks every gateway for the members before it demotes its primary, while its lease runs out."""
    monkeypatch.setattr(store, "TIMEOUT_S", 1000.0)
    service = await gateways.start()
    monkeypatch.setattr(store, "SILENCE_S", 0.1)
    gateways.cluster.leader = 0
    await until(lambda: bool(service.store.problem()))
    async with asyncio.timeout(5):
        assert await error_of(service.member_list(ANONYMOUS, MemberListRequest())) == "no leader"


@with_gateways
async def test_a_gateway_does_not_slow_down_in_an_outage(gateways: Gateways) -> None:
    client = (await gateways.start()).store.client
    gateways.cluster.leader = 0
    with pytest.raises(NoLeader):
        await client.get("k", timeout=0.5)
    assert not client._network.guard.outage.is_on


@with_gateways
async def test_a_bug_in_the_background_ends_the_service(gateways: Gateways, monkeypatch: pytest.MonkeyPatch) -> None:
    """The process then exits, and systemd restarts it. Otherwise the keys of expired leases could stay for ever."""
    address = gateways.cluster.nodes[1].address
    service = Service(lambda: AsyncClient(address), address, "http://g1", print)
    await service.open()
    monkeypatch.setattr(store.Store, "follow", lambda _: 1 / 0)
    with pytest.raises(ExceptionGroup) as failed:
        await service.run()
    assert failed.group_contains(ZeroDivisionError)


@with_gateways
async def test_it_survives_an_election_while_its_tls_files_are_unusable(
    gateways: Gateways, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    monkeypatch.setattr(service_module, "CHECK_S", 0.02)
    service, address = await gateways.start(), gateways.cluster.nodes[1].address
    with monkeypatch.context() as patch:
        patch.setattr(service, "_connect", connect := Mock(wraps=lambda: AsyncClient(address, credentials=tmp_path)))
        patch.setattr(store, "TIMEOUT_S", 0.1)
        gateways.cluster.leader = 0
        await until(lambda: connect.called)
    gateways.cluster.leader = 1
    assert await keys(service) == []


def replace_cluster(gateways: Gateways, cluster_id: str) -> None:
    """Let another cluster, with the key "new" at revision 10, answer at the address of the first node."""
    host, port = gateways.cluster.nodes[1].address.split(":")
    for node in gateways.cluster.nodes:
        gateways.cluster.stop(node)
    new = gateways.stack.enter_context(FakeCluster(1, cluster_id=cluster_id, level=LEASE_LEVEL))
    for _ in range(10):
        Gateways(new, gateways.stack).write(kv.Put(b"new", b""))
    gateways.stack.enter_context(FakeNode(new.nodes[1].handler, cluster_id=cluster_id, listen=(host, int(port))))


@with_gateways
async def test_a_write_to_a_new_cluster_gets_no_response_from_the_old_copy(
    gateways: Gateways, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(service_module, "CHECK_S", 1000.0)
    monkeypatch.setattr(store.Store, "follow", lambda _: asyncio.Event().wait())
    service = await gateways.start()
    for _ in range(20):
        await put(service, b"old", prev_kv=True)
    replace_cluster(gateways, gateways.cluster.cluster_id)
    assert await error_of(put(service, b"old", prev_kv=True)) == "request timed out"


@pytest.mark.parametrize("cluster_id", ["restored", "c0ffee"], ids=["restored", "formatted again with its id"])
@with_gateways
async def test_it_never_serves_the_keys_of_a_former_cluster(
    gateways: Gateways, monkeypatch: pytest.MonkeyPatch, cluster_id: str
) -> None:
    monkeypatch.setattr(service_module, "CHECK_S", 0.02)
    service = await gateways.start()
    await put(service, b"old")
    watching = await gateways.watch(service, key=b"\0", range_end=b"\0")
    monkeypatch.setattr(store, "TIMEOUT_S", 0.5)
    replace_cluster(gateways, cluster_id)
    answers: list[Any] = []
    while [b"new"] not in answers:
        try:
            answers.append(await keys(service, key=b"\0", range_end=b"\0", serializable=True))
        except EtcdError as error:
            answers.append(error.code)
            await until(lambda: "gateway.reloaded" in gateways.events)
    assert all(answer is Code.UNAVAILABLE for answer in answers[:-1])
    assert (await watching.next()).compact_revision


@pytest.mark.parametrize(
    ("method", "path", "wanted"),
    [
        ("etcdserverpb.Cluster/MemberAdd", "cluster/member/add", "member add"),
        ("etcdserverpb.Cluster/MemberRemove", "cluster/member/remove", "member remove"),
        ("etcdserverpb.Cluster/MemberUpdate", "cluster/member/update", "member update"),
        ("etcdserverpb.Cluster/MemberPromote", "cluster/member/promote", "member promote"),
        ("etcdserverpb.Maintenance/MoveLeader", "maintenance/transfer-leadership", "member transfer"),
        ("etcdserverpb.Maintenance/Snapshot", "maintenance/snapshot", "snapshot save"),
        ("etcdserverpb.Maintenance/HashKV", "maintenance/hashkv", "cluster verify"),
        ("etcdserverpb.Maintenance/Downgrade", "maintenance/downgrade", "status"),
        ("etcdserverpb.Auth/UserAdd", "auth/user/add", "tls client"),
    ],
)
def test_a_refusal_names_the_call_and_a_command_that_exists(method: str, path: str, wanted: str) -> None:
    for call in (f"/{method}", f"/v3/{path}"):
        error = refusals.refusal(call)
        assert error.code is Code.UNIMPLEMENTED
        assert call in error.text
        assert f" raftctl {wanted}" in error.text
    assert f"# raftctl {wanted}\n" in (ROOT / "docs/reference/raftctl.md").read_text()


@pytest.mark.long
@with_gateways
async def test_a_gateway_registers_again_after_its_key_was_deleted(
    gateways: Gateways, monkeypatch: pytest.MonkeyPatch
) -> None:
    # A new connection to a node would also reveal the deletion.
    monkeypatch.setattr(store.Store, "_verify", AsyncMock())
    service = await gateways.start()
    gateways.write(kv.DeletePrefix(b""))
    await until(lambda: "gateway.reloaded" in gateways.events)
    assert (await service.member_list(ANONYMOUS, MemberListRequest())).members[0].clientURLs == ["http://g1"]
