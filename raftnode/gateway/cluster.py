"""The calls about the cluster: MemberList, Status, Alarm and Defragment."""

from typing import Final

from raftnode.gateway import messages as etcd
from raftnode.gateway.caller import Caller
from raftnode.gateway.errors import no_leader
from raftnode.gateway.refusals import refusal
from raftnode.gateway.store import TIMEOUT_S, Store
from raftnode.wire.client import GetStatus, NodeStatus
from raftnode.wire.identity import Right

_LEARNERS: Final = ("learner", "observer")


async def member_list(store: Store, caller: Caller, request: etcd.MemberListRequest) -> etcd.MemberListResponse:
    """List the nodes, each with the URL of its gateway if that has run in this cluster."""
    caller.require(Right.CONNECT)
    # Patroni asks every gateway before it demotes its primary. Waiting would use up the rest of its lease.
    if store.problem():
        raise no_leader()
    await store.sync()
    leader = await store.leader_status()
    # During an upgrade, only one of the two nodes may report the restore.
    registered = store.mirror.urls(max(leader.restored_index, store.status.restored_index))
    members, scheme = [], store.url.partition(":")[0]
    for each in leader.members:
        urls = [registered[each.id]] if each.id in registered else []
        members.append(etcd.Member(each.id, each.name, [f"{scheme}://{each.address}"], urls, each.kind in _LEARNERS))
    return etcd.MemberListResponse(store.header(), members)


async def status(store: Store, caller: Caller, request: etcd.StatusRequest) -> etcd.StatusResponse:
    """Return the status of a node that answers. It needs no leader."""
    caller.require(Right.CONNECT)
    node = (await store.client.call(GetStatus(0), timeout=TIMEOUT_S)).status
    size = max(node.quota.data_bytes if node.quota else 0, 1)  # Clients divide by it.
    errors = [no_leader().text] if store.problem() or not node.leader_id else []
    errors += [f"memberID:{each.memberID} alarm:{each.alarm.name} " for each in _alarms(node)]
    return etcd.StatusResponse(
        store.header(),
        version=store.options.etcd_version,
        dbSize=size,
        dbSizeInUse=size,
        leader=node.leader_id or 0,
        raftIndex=node.commit_index,
        raftTerm=node.term,
        raftAppliedIndex=node.applied_index,
        errors=errors,
        isLearner=any(each.id == store.member and each.kind in _LEARNERS for each in node.members),
    )


async def alarm(store: Store, caller: Caller, request: etcd.AlarmRequest) -> etcd.AlarmResponse:
    """List the alarm NOSPACE while the data has reached the quota. It ends without being cleared."""
    caller.require(Right.CONNECT)
    if request.action is not etcd.AlarmAction.GET:
        raise refusal("setting or clearing an alarm")
    node = (await store.client.call(GetStatus(0), timeout=TIMEOUT_S)).status
    return etcd.AlarmResponse(store.header(), _alarms(node))


def _alarms(node: NodeStatus) -> list[etcd.AlarmMember]:
    if node.quota is None or not node.quota.is_exceeded:
        return []
    return [
        etcd.AlarmMember(each.id, etcd.AlarmType.NOSPACE) for each in node.members if each.name == node.quota.member
    ]


async def defragment(store: Store, caller: Caller, request: etcd.DefragmentRequest) -> etcd.Response:
    """Do nothing, because the store is in memory."""
    caller.require(Right.OPERATE)
    return etcd.Response(store.header())
