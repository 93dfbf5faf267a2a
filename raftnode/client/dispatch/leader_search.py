"""Finds the leader, because only its list of members shows that a node was removed.

Another node may not know yet that the node has joined.
"""

from collections.abc import Iterable, Sequence

from raftnode.client.connections.membership import find_leader
from raftnode.client.deadline import Deadline
from raftnode.client.dispatch.fanout import ask_all
from raftnode.wire.client import GetStatus, NodeStatus
lazy from raftnode.client.connections.tls import TlsConfig


def ask_up_to_leader(endpoints: Sequence[str], seconds: float, trust: TlsConfig | None) -> dict[str, NodeStatus]:
    """Return the answers of the endpoints by address, and that of the leader which they name."""

    def ask(addresses: Iterable[str]) -> dict[str, NodeStatus]:
        found = ask_all(
            addresses,
            GetStatus(0),
            Deadline(seconds),
            enough=lambda answers: any(answer.status.role == "leader" for answer in answers.answers.values()),
            trust=trust,
        )
        return {address: answer.status for address, answer in found.answers.items()}

    statuses = ask(endpoints)
    if any(status.role == "leader" for status in statuses.values()):
        return statuses
    named = {status.leader_address for status in statuses.values()} - {"", *endpoints}
    if not named:
        return statuses
    # Another cluster may have taken the address of a former leader.
    known = {status.cluster_id for status in statuses.values()}
    return statuses | {address: status for address, status in ask(named).items() if status.cluster_id in known}


def settled_leader(statuses: Iterable[NodeStatus], cluster_id: str) -> NodeStatus | None:
    """Return the cluster's leader if its list of members is committed. An uncommitted removal may be rolled back."""
    leader = find_leader([status for status in statuses if status.cluster_id == cluster_id])
    return leader if leader is not None and leader.configuration_index <= leader.commit_index else None
