"""Tracks each member's quota. All members hold the same data, so the smallest quota of a voter applies to the cluster.

Every node dials every other node, and learns its quota from the Welcome. So a new leader already has all quotas.
"""

from collections.abc import Iterable

from raftnode.core.membership import Configuration
from raftnode.core.types import NodeId
from raftnode.replica.component import Component, ReplicaContext
from raftnode.replica.process import Process


class MemberQuotas(Component):
    """The quotas in bytes. The quota 0 means none."""

    def __init__(self, context: ReplicaContext, *, process: Process, own_bytes: int) -> None:
        super().__init__(context)
        self._process = process
        self._quotas = process.saved_quotas() | {self._node.node_id: own_bytes}
        self._smallest = (0, 0)
        self._smallest_in: Configuration | None = None

    def of_members(self) -> dict[NodeId, int]:
        """Return the quotas for a Welcome."""
        own, holds = self._node.node_id, self._node.configuration.holds
        return {member: quota for member, quota in self._quotas.items() if quota and (member == own or holds(member))}

    def welcomed(self, peer: NodeId, quotas: dict[NodeId, int]) -> None:
        """Note the quota of a peer. Its other quotas may be outdated, so they count only for unknown members."""
        if not quotas and peer not in self._quotas:
            return
        merged = quotas | self._quotas | {peer: quotas.get(peer, 0)}
        if merged != self._quotas:
            self._quotas, self._smallest_in = merged, None
            self._process.save_quotas(merged)

    def smallest(self) -> tuple[int, NodeId]:
        """Return the cluster's quota, and the voter that has it; 0 and 0: no voter has a quota."""
        configuration = self._node.configuration
        if configuration is not self._smallest_in:
            self._smallest, self._smallest_in = self.smallest_of(configuration.voter_union()), configuration
        return self._smallest

    def smallest_of(self, voters: Iterable[NodeId]) -> tuple[int, NodeId]:
        """Return what `smallest()` would be with these voters."""
        return min(((quota, voter) for voter in voters if (quota := self._quotas.get(voter))), default=(0, 0))
