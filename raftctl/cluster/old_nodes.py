"""Refuses to judge a cluster whose leader may be among nodes that are too old.

Such nodes do not talk to raftctl or to newer nodes, but they may have a quorum and accept writes. From the other
answers, that looks like a lost majority, and the advice for that would discard the writes.
"""

from collections.abc import Sequence
from typing import Final

from raftctl.cluster.member_state import newest_list
from raftctl.output.text import escape_text
from raftnode import __version__
from raftnode.cli_common.errors import UsageError
from raftnode.client.dispatch.fanout import Answers
from raftnode.wire.client import NodeStatus, StatusResult
from raftnode.wire.codes import dial_refusal
from raftnode.wire.hello import REJECT_VERSION
from raftnode.wire.versions import OLDEST_VERSION, WAYS_ON

_MAY_WORK: Final = "no newer node leads, but the old nodes may have a quorum and accept writes"


def old_nodes_error(statuses: Sequence[NodeStatus], asked: Answers[StatusResult]) -> UsageError | None:
    """Return the error that replaces any verdict, or None if the leader cannot be a node that is too old."""
    if any(status.role == "leader" for status in statuses):
        return None
    # Nodes of OLDEST_VERSION still follow an older leader.
    follows_old = any(status.leader_address in asked.too_old for status in statuses)
    if _is_majority(statuses) and not follows_old:
        return None
    if asked.too_old:
        found = ", ".join(sorted({f"{old.node} runs {old.version}" for old in asked.too_old.values()}))
        what = f"raftctl {__version__} needs nodes of {OLDEST_VERSION} or later, and {found}"
        return UsageError(escape_text(what), _MAY_WORK, WAYS_ON, code="E_VERSION")
    # This machine may reach only the newer nodes, for example through a forwarded port.
    for status in statuses:
        for member, reason in status.cannot_dial.items():
            if dial_refusal(status, member) == REJECT_VERSION:
                what = f"{status.node_name} cannot connect to a member of another version"
                return UsageError(escape_text(what), _MAY_WORK, escape_text(reason), code="E_VERSION")
    return None


def _is_majority(statuses: Sequence[NodeStatus]) -> bool:
    if not statuses:
        return False
    voters = {member.id for member in newest_list(statuses).members if member.kind in ("voter", "outgoing")}
    return 2 * len(voters & {status.node_id for status in statuses}) > len(voters)
