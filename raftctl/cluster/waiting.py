"""Describes the waits of the boot line: a node without data, a node without its vote, and a new cluster."""

from collections.abc import Iterable, Iterator, Mapping
from typing import Any, Final

from raftctl.cluster.problems import Problem
from raftctl.output.text import escape_text
from raftnode.cli_common.advice import keep_option, raftctl
from raftnode.cli_common.founders import awaits_founders, unmet_founders
from raftnode.cli_common.text import name_list
from raftnode.wire.client import NodeStatus
from raftnode.wire.hello import Waiting
lazy from raftnode.wire.codes import JoinState

FORMING: Final = "cluster.forming"
"""A new cluster has a leader, but accepts no writes yet."""

JOINING: Final = "member.joining"
"""A member runs, but has not finished its join. It is still up, so that an operator can promote it."""

WAITING: Final = "node.waiting"
"""A node without data answers at an address that no member has."""


def reason_of(node: Waiting) -> str:
    """Return why a node waits. A node that has just started gives no reason."""
    return escape_text(node.reason) or "the other nodes have not been asked yet"


def advice_of(node: Waiting) -> str:
    """Return what a node advises its operator to do."""
    return escape_text(node.advice) or "ask again in a few seconds"


def waiting_record(node: Waiting) -> dict[str, Any]:
    """Return what a node said as JSON."""
    return {
        "name": node.node_name,
        "cluster": node.cluster_name,
        "reason": node.reason or None,
        "advice": node.advice or None,
    }


def waiting_member_problem(code: str, name: str, node: Waiting, *, is_removable: bool) -> Problem:
    """Return the problem of the member `name`, at whose address `node` waits.

    `is_removable`: the member has had data, and the cluster has a quorum without it.
    """
    fact = f"is waiting without data: {reason_of(node)}"
    if node.node_name != name:
        return Problem(code, name, f"at the address of {name}, {escape_text(node.node_name)} {fact}", advice_of(node))
    if node.is_cause_known or not is_removable:
        return Problem(code, name, f"{name} {fact}", advice_of(node))
    # The node's own advice has this command without the options that reach this cluster.
    advice = "mount its volume; only if its data is lost, let it join as a new member"
    return Problem(
        code, name, f"{name} {fact}", advice, raftctl("member remove", name, *keep_option(bool(node.serial)))
    )


def outsider_problems(nodes: Mapping[str, Waiting]) -> list[Problem]:
    """Return a problem for each waiting node that is not a member. `nodes` has them by their addresses."""
    problems = []
    for address, node in nodes.items():
        fact = f"{escape_text(node.node_name)} at {address} is not a member, and is waiting without data"
        problems.append(Problem(WAITING, node.node_name, f"{fact}: {reason_of(node)}", advice_of(node)))
    return problems


def joining_problems(statuses: Iterable[NodeStatus]) -> Iterator[Problem]:
    """Give a problem for each of these members that has not finished its join."""
    for status in statuses:
        name, joining = status.node_name, status.joining
        if joining is None:
            continue
        fact = f"{name} is joining: {escape_text(joining.reason)}"
        if joining.state == JoinState.REFUSED:
            advice = "promote it; a refusal says what to correct"
            yield Problem(JOINING, name, fact, advice, raftctl("member promote", name))
        elif joining.state == JoinState.UNLISTED:
            advice = "correct that file on its machine; or, if the node is no longer wanted"
            yield Problem(JOINING, name, fact, advice, raftctl("member remove", name))
        else:
            yield Problem(JOINING, name, fact)


def forming_problems(leader: NodeStatus | None) -> list[Problem]:
    """Return the problem of a new cluster that still waits for voters, if the leader reports any."""
    if leader is None or not leader.awaited_voters:
        return []
    if awaits_founders(leader):
        return [Problem(FORMING, "", *unmet_founders(leader))]
    names = escape_text(name_list(leader.awaited_voters))
    joined, them = "have joined as voters", "them"
    if len(leader.awaited_voters) == 1:
        joined, them = "has joined as a voter", "it"
    advice = f"start {them}, or delete {them} from the cluster file on every machine"
    return [Problem(FORMING, "", f"the new cluster accepts no writes until {names} {joined}", advice)]
