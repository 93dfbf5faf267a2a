"""Decides whether nodes with one cluster name lead two clusters, without I/O. All commands use this rule.

Leaders with different cluster ids always do. With one id, the earlier leader may be deposed and not know it yet, and
its members may be outdated. But no quorum then confirms it. So each leader must have proved a quorum since it was
asked, and no node may have answered both: otherwise the leadership may have changed between the two answers.
"""

from collections.abc import Iterable, Sequence
from typing import Any, Final

from raftctl.cluster.problems import Problem
from raftctl.output.text import escape_text
from raftnode.cli_common.text import name_list
from raftnode.wire.client import NodeStatus
from raftnode.wire.tolerance import MemberState

SPLIT: Final = "cluster.split"

SPLIT_ADVICE: Final = (
    "stop the clients, and keep all members and their data, because each cluster may have writes that the other lacks: "
    "see TWO CLUSTERS HAVE ONE NAME in raft-operations(7)"
)


def rival_leaders(statuses: Iterable[NodeStatus], name: str) -> tuple[NodeStatus, ...]:
    """Return the leader of each cluster with this name, the longest log first; empty unless there are several."""
    leaders = [status for status in statuses if status.role == "leader" and status.cluster_name == name]
    rivals: list[NodeStatus] = []
    for leader in sorted(leaders, key=lambda status: (_has_quorum(status), status.term), reverse=True):
        if all(_are_apart(leader, rival) for rival in rivals):
            rivals.append(leader)
    if len(rivals) < 2:
        return ()
    return tuple(sorted(rivals, key=lambda status: (-status.last_log_index, status.address)))


def _are_apart(one: NodeStatus, other: NodeStatus) -> bool:
    if one.cluster_id != other.cluster_id:
        return True
    return _has_quorum(one) and _has_quorum(other) and _confirming(one).isdisjoint(_confirming(other))


def _confirming(leader: NodeStatus) -> set[str]:
    """Return the addresses of a leader and of the members that answered its probe. Two clusters may share node ids."""
    return {m.address for m in leader.members if m.id == leader.node_id or m.state == MemberState.UP}


def _has_quorum(leader: NodeStatus) -> bool:
    """Return whether a quorum has confirmed a leader. A status does not show both quorums of a joint change."""
    voters = {member.address for member in leader.members if member.kind == "voter"}
    return not leader.joint and 2 * len(voters & _confirming(leader)) > len(voters)


def split_problem(leaders: Sequence[NodeStatus]) -> Problem:
    """Return the problem of the clusters with these leaders."""
    sides = "; ".join(map(describe_side, leaders))
    return Problem(SPLIT, "", f"{split_headline(leaders)}: {sides}", SPLIT_ADVICE)


def split_headline(leaders: Sequence[NodeStatus]) -> str:
    """Return "two clusters have the name demo"."""
    more = "more than " if len(leaders) > 2 else ""
    return f"{more}two clusters have the name {escape_text(leaders[0].cluster_name)}"


def describe_side(leader: NodeStatus) -> str:
    """Return the members and the last index of a leader's cluster."""
    members = name_list(_member_names(leader))
    return escape_text(
        f"{leader.node_name} at {leader.address} leads {members}, last index {leader.last_log_index} "
        f"(cluster id {leader.cluster_id})"
    )


def side_record(leader: NodeStatus) -> dict[str, Any]:
    """Return a leader's cluster as JSON."""
    return {
        "id": leader.cluster_id,
        "leader": leader.node_name,
        "address": leader.address,
        "members": _member_names(leader),
        "last_log_index": leader.last_log_index,
    }


def _member_names(leader: NodeStatus) -> list[str]:
    return [member.name or str(member.id) for member in leader.members]
