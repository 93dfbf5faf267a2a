"""Decides whether nodes with one cluster name belong to two clusters, without I/O. All commands use this rule.

Nodes with different cluster ids always do. With one id, it takes two leaders. The earlier leader may be deposed and
not know it yet, and its members may be outdated. But no quorum then confirms it. So each leader must have proved a
quorum since it was asked, and no node may have answered both: otherwise the leadership may have changed between the
two answers.

Each cluster is a *side*. Sides with leaders are *rivals*, which both take writes. A side without a leader may have the
only copy of the real data, or be an old node that returns after a restore. The answers do not show which.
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


def find_sides(statuses: Iterable[NodeStatus], name: str) -> tuple[NodeStatus, ...]:
    """Return one node of each cluster with this name, the longest log first; empty unless there are several.

    That node is the cluster's leader, or else the node with the longest log.
    """
    named = [status for status in statuses if status.cluster_name == name]
    sides = list(rival_leaders(named, name))
    for status in sorted(named, key=lambda s: (s.role == "leader", s.last_log_index), reverse=True):
        if all(side.cluster_id != status.cluster_id for side in sides):
            sides.append(status)
    return _longest_first(sides)


def rival_leaders(statuses: Iterable[NodeStatus], name: str) -> tuple[NodeStatus, ...]:
    """Return the leader of each cluster with this name, the longest log first; empty unless there are several."""
    leaders = [status for status in statuses if status.role == "leader" and status.cluster_name == name]
    rivals: list[NodeStatus] = []
    for leader in sorted(leaders, key=lambda status: (_has_quorum(status), status.term), reverse=True):
        if all(_are_apart(leader, rival) for rival in rivals):
            rivals.append(leader)
    return _longest_first(rivals)


def _longest_first(sides: Sequence[NodeStatus]) -> tuple[NodeStatus, ...]:
    """Return the sides by the length of their logs; empty unless there are several."""
    if len(sides) < 2:
        return ()
    return tuple(sorted(sides, key=lambda status: (-status.last_log_index, status.address)))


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


def split_advice(sides: Sequence[NodeStatus]) -> str:
    """Return what to do about these clusters. Only their operator knows which data matters."""
    if rival_leaders(sides, sides[0].cluster_name):
        return SPLIT_ADVICE
    return f"unless a restore or a recovery has replaced one of them, {SPLIT_ADVICE}"


def split_problem(sides: Sequence[NodeStatus]) -> Problem:
    """Return the problem of these clusters."""
    described = "; ".join(map(describe_side, sides))
    return Problem(SPLIT, "", f"{split_headline(sides)}: {described}", split_advice(sides))


def split_headline(sides: Sequence[NodeStatus]) -> str:
    """Return "two clusters have the name demo"."""
    more = "more than " if len(sides) > 2 else ""
    return f"{more}two clusters have the name {escape_text(sides[0].cluster_name)}"


def describe_side(side: NodeStatus) -> str:
    """Return the members and the last index of a node's cluster."""
    if side.role == "leader":
        relation = "leads"
    elif side.leader_id is None:
        relation = "finds no leader among"
    else:
        relation = "is a follower among"
    return escape_text(
        f"{side.node_name} at {side.address} {relation} {name_list(_member_names(side))}, "
        f"last index {side.last_log_index} (cluster id {side.cluster_id})"
    )


def side_record(side: NodeStatus) -> dict[str, Any]:
    """Return a node's cluster as JSON."""
    return {
        "id": side.cluster_id,
        "leader": side.node_name if side.role == "leader" else None,
        "address": side.address,
        "members": _member_names(side),
        "last_log_index": side.last_log_index,
    }


def _member_names(side: NodeStatus) -> list[str]:
    return [member.name or str(member.id) for member in side.members]
