"""The members of a client's cluster, according to the newest status that the client has seen."""

from collections.abc import Collection
from typing import Final, NamedTuple

from raftnode.wire.client import NodeStatus

CONTACT_MS: Final = 500
"""A leader or follower that does not answer this client still runs if the other has heard from it within this time."""


class Membership(NamedTuple):
    """The addresses of one configuration. It is replaced as a whole, so threads need no lock."""

    cluster_id: str = ""
    term: int = 0
    configuration_index: int = 0
    addresses: tuple[str, ...] = ()
    first_addresses: tuple[str, ...] = ()
    """The addresses of the first configuration that the client saw."""

    @property
    def added(self) -> list[str]:
        """The addresses that are new since the first configuration."""
        return [address for address in self.addresses if address not in self.first_addresses]

    def updated(self, status: NodeStatus) -> Membership:
        """Return the membership after a node has given this status. A node that is behind changes nothing."""
        addresses = tuple(member.address for member in status.members if member.address)
        if not addresses:
            return self
        index = status.configuration_index
        if status.cluster_id != self.cluster_id:
            return Membership(status.cluster_id, status.term, index, addresses, addresses)
        # A later leader may have discarded a configuration that was not committed.
        if index >= self.configuration_index or (status.role == "leader" and status.term > self.term):
            return Membership(self.cluster_id, status.term, index, addresses, self.first_addresses)
        return self


def gets_entries(status: NodeStatus) -> bool:
    """Return whether a node can receive new entries, as far as its own status shows. A removed node has no leader."""
    return status.role == "leader" or (status.leader_address != "" and status.storage_state != "full")


def hears_leader(status: NodeStatus) -> bool:
    """Return whether a follower has just heard from its leader. It also follows a leader that has died, for a while."""
    return status.leader_contact_ms is not None and status.leader_contact_ms <= CONTACT_MS


def other_followers(status: NodeStatus) -> set[str]:
    """Return the other followers' addresses. Only a node that keeps up with a leader knows that they follow."""
    if status.is_behind or not gets_entries(status) or not (status.role == "leader" or hears_leader(status)):
        return set()
    return {member.address for member in status.members} - {status.address, status.leader_address}


def trouble_of(status: NodeStatus) -> str:
    """Return what is wrong with a node that lacks entries, as the rest of a sentence about it."""
    if not status.leader_address:
        return "knows no leader"
    return "has a full disk" if status.storage_state == "full" else "has fallen behind"


def find_leader(statuses: Collection[NodeStatus]) -> NodeStatus | None:
    """Return the status of the node that says it leads, unless a node that it has not removed has a higher term."""
    leader = max((status for status in statuses if status.role == "leader"), key=lambda s: s.term, default=None)
    if leader is None or any(status.term > leader.term and not _is_removed(status, leader) for status in statuses):
        return None
    return leader


def newest_list(statuses: Collection[NodeStatus]) -> NodeStatus:
    """Return the status whose list of members counts."""
    return find_leader(statuses) or max(statuses, key=lambda s: (s.configuration_index, s.term))


def _is_removed(node: NodeStatus, leader: NodeStatus) -> bool:
    """Return whether the leader's configuration lacks the node, and is not older than the node's own."""
    is_listed = any(member.id == node.node_id for member in leader.members)
    return not is_listed and node.configuration_index <= leader.configuration_index
