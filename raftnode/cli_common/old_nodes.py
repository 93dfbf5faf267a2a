"""Refuses to judge a cluster whose leader may be among nodes that are too old.

Such nodes do not talk to clients or to newer nodes, but they may have a quorum and accept writes. From the other
answers, that looks like a lost majority, and the advice for that would discard the writes.
"""

from collections.abc import Collection, Iterable, Sequence
from typing import Final

from raftnode import __version__
from raftnode.cli_common.errors import UsageError
from raftnode.cli_common.text import printable
from raftnode.client.connections.membership import newest_list
from raftnode.client.errors import ConnectionFailed, NodeTooOld
from raftnode.wire.client import NodeStatus
from raftnode.wire.codes import dial_refusal
from raftnode.wire.hello import REJECT_VERSION
from raftnode.wire.versions import OLDEST_VERSION, WAYS_ON

_MAY_WORK: Final = "no newer node leads, but the old nodes may have a quorum and accept writes"


def old_nodes_error(statuses: Sequence[NodeStatus], failures: Collection[ConnectionFailed]) -> UsageError | None:
    """Return the error that replaces any verdict, or None if the leader cannot be a node that is too old."""
    if any(status.role == "leader" for status in statuses):
        return None
    too_old = {failure.address: failure for failure in failures if isinstance(failure, NodeTooOld)}
    # Nodes of OLDEST_VERSION still follow an older leader.
    follows_old = any(status.leader_address in too_old for status in statuses)
    if _is_majority(statuses) and not follows_old:
        return None
    if too_old:
        silent = sorted(str(failure) for failure in failures if failure.address not in too_old)
        return too_old_error(too_old.values(), printable("; ".join([_MAY_WORK, *silent])))
    # This machine may reach only the newer nodes, for example through a forwarded port.
    for status in statuses:
        for member, reason in status.cannot_dial.items():
            if dial_refusal(status, member) == REJECT_VERSION:
                what = f"{status.node_name} cannot connect to a member of another version"
                return UsageError(printable(what), _MAY_WORK, printable(reason), code="E_VERSION")
    return None


def too_old_error(nodes: Iterable[NodeTooOld], why: str) -> UsageError:
    """Return the error that names nodes which are too old, and both ways on."""
    found = ", ".join(sorted({f"{old.node} runs {old.version}" for old in nodes}))
    what = f"version {__version__} needs nodes of {OLDEST_VERSION} or later, and {found}"
    return UsageError(printable(what), why, WAYS_ON, code="E_VERSION")


def _is_majority(statuses: Sequence[NodeStatus]) -> bool:
    if not statuses:
        return False
    voters = {member.id for member in newest_list(statuses).members if member.kind in ("voter", "outgoing")}
    return 2 * len(voters & {status.node_id for status in statuses}) > len(voters)
