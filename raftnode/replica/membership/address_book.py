"""The members' names and addresses, and which members are drained.

A drained member is about to be stopped. It votes and stores entries as before, but leads only if no other voter can. If
it could never lead, the cluster would have no leader while its other voters are down or behind.
"""

from collections.abc import Callable, Set
from typing import Final

from raftnode.core.errors import SerializationError
from raftnode.core.membership import Configuration
from raftnode.core.node import RaftNode
from raftnode.core.types import NodeId
from raftnode.storage.address_overrides import AddressOverride, Overrides, current_address
from raftnode.storage.data_dir import NodeIdentity
from raftnode.wire.peer import MemberContext, decode_member_context

DRAINED_PRIORITY: Final = 0.2
"""The priority of a drained voter: below that of all others, which is at least PRIORITY_MIN."""


def member_context(configuration: Configuration, node: NodeId) -> MemberContext:
    """Return the name and address of a member; both are empty if they are unknown or unreadable."""
    try:
        return decode_member_context(configuration.contexts.get(node))
    except SerializationError:
        # The core accepts any bytes here. A member without a name is shown, but not dialed.
        return MemberContext("", "")


def addresses(configuration: Configuration, but: NodeId) -> dict[NodeId, str]:
    """Return the known addresses of the other members."""
    found = {node: member_context(configuration, node).address for node in configuration.members() if node != but}
    return {node: address for node, address in found.items() if address}


def drained_voters(configuration: Configuration) -> list[NodeId]:
    """Return the voters that are drained."""
    return [node for node in configuration.voters if member_context(configuration, node).drained]


def drain_reason(before: Configuration, after: Configuration, up: Set[NodeId]) -> str:
    """Return why the voters that `after` drains must not be drained; empty if they may be.

    All drained voters may be stopped at the same time, so the other voters that are up must form a quorum.
    """
    drained = drained_voters(after)
    left = len(set(after.voters) & up - set(drained))
    quorum = len(after.voters) // 2 + 1
    if left >= quorum or not set(drained).difference(drained_voters(before)):
        return ""
    names = " and ".join(_name(after, node) for node in drained)
    return (
        f"the cluster would lose its quorum while {names} {'is' if len(drained) == 1 else 'are'} stopped: "
        f"{left} of {len(after.voters)} voters would be up, quorum {quorum}"
    )


def address_reason(before: Configuration, after: Configuration, up: Set[NodeId], leader: NodeId) -> str:
    """Return why members must not get the addresses that `after` gives them; empty if they may.

    If no node can connect to the new addresses, the cluster must still have a quorum: otherwise a mistake could not be
    corrected. The leader's own address does not matter, because it connects to the others.
    """
    kept, moved = set(after.voters) & up, set[NodeId]()
    for node in kept - {leader}:
        if member_context(before, node).address != member_context(after, node).address:
            moved.add(node)
    quorum = len(after.voters) // 2 + 1
    if not moved or len(kept - moved) >= quorum:
        return ""
    names = " and ".join(_name(after, node) for node in sorted(moved))
    return (
        f"the cluster would lose its quorum if nobody reaches {names} at the new address: "
        f"{len(kept - moved)} of {len(after.voters)} voters up, quorum {quorum}"
    )


def _name(configuration: Configuration, node: NodeId) -> str:
    return member_context(configuration, node).name or f"node {node}"


class AddressBook:
    """The names and addresses of one node's cluster."""

    def __init__(
        self,
        identity: NodeIdentity,
        node: RaftNode,
        overrides: Overrides = frozendict(),
        save: Callable[[Overrides], None] = lambda overrides: None,
    ) -> None:
        """`overrides`: new addresses that an operator set while this node was stopped. `save` saves them."""
        self.identity = identity
        self._node = node
        self._overrides = overrides
        self._save = save
        self.shut_out = ""
        """Why the members refuse this node: it was removed, or has lost its data; empty: they do not refuse it."""
        self.is_removed = False
        """Whether this node has learned of its own removal."""
        self.revoked = ""
        """Says that members refuse this node's certificate, and what to do; empty: none has done so lately."""
        self._members: tuple[Configuration | None, dict[str, NodeId]] = None, {}

    @property
    def leader_id(self) -> NodeId | None:
        """The leader that sends this node entries. The core still names one for a while after a removal."""
        return None if self.shut_out else self._node.leader_id

    @property
    def no_leader_reason(self) -> str:
        """Why no leader is known; empty if one is."""
        if self.leader_id is not None:
            return ""
        return self.shut_out or self.revoked or self._node.status().no_leader_reason

    @property
    def own_name(self) -> str:
        """The name of this node."""
        return self.identity.node_name

    @property
    def members(self) -> dict[str, NodeId]:
        """The ids of the members by their names, according to the newest configuration in the log."""
        if self._members[0] is not (configuration := self._node.configuration):
            ids = {member_context(configuration, node).name: node for node in configuration.members()}
            self._members = configuration, ids
        return self._members[1]

    @property
    def possible_configurations(self) -> list[Configuration]:
        """The newest configuration, and the one before it for as long as the newest may be rolled back."""
        node = self._node
        before = node.status().configuration_index - 1
        may_return = node.commit_index <= before and node.knows_configuration_at(before)
        return [node.configuration, node.configuration_at(before)] if may_return else [node.configuration]

    def is_member(self, node: NodeId) -> bool:
        """Return whether a node is a member, until its removal is committed. This one may lack its own addition."""
        holds = any(configuration.holds(node) for configuration in self.possible_configurations)
        if node != self.identity.node_id:
            return holds
        return not self.is_removed and (holds or node > self._node.configuration.highest_id)

    def name_of(self, node: NodeId | None) -> str | None:
        """Return a member's name; its id as text if its name is not known; None for None."""
        if node is None:
            return None
        return member_context(self._node.configuration, node).name or str(node)

    def address_of(self, node: NodeId | None) -> str:
        """Return the address of a member; empty if it is unknown."""
        if node is None:
            return ""
        address = member_context(self._node.configuration, node).address
        # A node that joins may not be in the configuration yet.
        if node == self.identity.node_id and not address:
            return self.identity.address
        return self._now(node, address)

    def others(self) -> dict[NodeId, str]:
        """Return the current addresses of the other members, if known."""
        found = addresses(self._node.configuration, self.identity.node_id)
        return {node: self._now(node, address) for node, address in found.items()}

    def moved(self) -> dict[NodeId, str]:
        """Return the new address of each member whose old address is still in the configuration."""
        known = addresses(self._node.configuration, but=0)
        return {node: new for node, address in known.items() if (new := self._now(node, address)) != address}

    def keep_own_address(self, address: str) -> None:
        """Make this node listen at `address` after its next start, until the configuration gives it another address."""
        own = self.identity.node_id
        if self._overrides.get(own, AddressOverride("", self.identity.address)).new != address:
            self._overrides = {**self._overrides, own: AddressOverride("", address)}
            self._save(self._overrides)

    def _now(self, node: NodeId, address: str) -> str:
        override = self._overrides.get(node)
        if override is not None and (left := override.after(address)) != override:
            # From now on, the address in the configuration counts, even if it is the old address again.
            others = {other: kept for other, kept in self._overrides.items() if other != node}
            self._overrides = others if left is None else {**others, node: left}
            self._save(self._overrides)
        return current_address(self._overrides, node, address)
