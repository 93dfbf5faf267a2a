"""Knows which members this node cannot connect to and, while it leads, what the others report about their connections.

Each node dials every other node, and sends its requests over these connections. So a leader that can connect to the
others still replicates if no node or client can connect to it. A node that cannot connect to a majority cannot lead.
"""

from collections.abc import Collection, Mapping
from typing import Final

from raftnode.core.quorum import VoteResult, joint_vote_result
from raftnode.core.types import NodeId
from raftnode.replica.component import Component, ReplicaContext
from raftnode.wire.address import cannot_connect

REASON_LENGTH_MAX: Final = 200
"""Each answer to the leader contains the reasons, and a reason may be text from an unknown program."""


class Connectivity(Component):
    """The connections between the members, as far as this node knows them.

    Attributes:
        connected: The members to which this node has a connection now.
        cannot_dial: The members without a connection for longer than the longest election timeout, with the reasons. A
            restart or a new connection after a failure takes less time.
        dial_codes: For each of these members, the code of a refusal by either side; empty: neither refuses.
    """

    def __init__(self, context: ReplicaContext) -> None:
        super().__init__(context)
        self.connected: set[NodeId] = set()
        self.cannot_dial: dict[NodeId, str] = {}
        self.dial_codes: dict[NodeId, str] = {}
        self._patience = context.settings.election_timeout_max
        self._apart_since: dict[NodeId, float] = {}
        self._reports: dict[NodeId, Mapping[NodeId, str]] = {}

    # This node's connections.

    @property
    def dialing(self) -> tuple[NodeId, ...]:
        """The members to which this node has no connection now."""
        return tuple(peer for peer in self._apart_since if self._node.configuration.holds(peer))

    def members_changed(self, others: Collection[NodeId]) -> None:
        """Update the list of members that this node dials."""
        now = self._clock()
        self._apart_since = {peer: self._apart_since.get(peer, now) for peer in others if peer not in self.connected}
        for gone in self.cannot_dial.keys() - set(others):
            del self.cannot_dial[gone], self.dial_codes[gone]

    def opened(self, peer: NodeId) -> None:
        """Note that the connection to `peer` is open."""
        self.connected.add(peer)
        self._apart_since.pop(peer, None)
        self.cannot_dial.pop(peer, None)
        self.dial_codes.pop(peer, None)

    def closed(self, peer: NodeId) -> None:
        """Note that the connection to `peer` broke."""
        self.connected.discard(peer)
        self._apart_since[peer] = self._clock()

    def failed(self, peer: NodeId, reason: str, code: str = "") -> None:
        """Note why an attempt to connect to `peer` failed; `code` is the code of a refusal."""
        since = self._apart_since.get(peer)
        if since is not None and self._clock() - since >= self._patience:
            self.cannot_dial[peer], self.dial_codes[peer] = reason[:REASON_LENGTH_MAX], code

    # Reports from the other members to a leader.

    def take_report(self, peer: NodeId, cannot_dial: Mapping[NodeId, str] | None) -> None:
        """Note which members `peer` cannot connect to."""
        if cannot_dial:
            self._reports[peer] = cannot_dial
        elif self._reports:
            self._reports.pop(peer, None)

    def forget_reports(self) -> None:
        """Drop the reports of the other members, because this node no longer leads."""
        self._reports.clear()

    def cut_off_reason(self, member: NodeId, answering: Collection[NodeId]) -> str:
        """Return why clients will not reach `member`: a majority of the voters cannot connect to it. Empty: they can.

        Only voters in `answering` count.
        """
        reports = {**self._reports, self._node.node_id: self.cannot_dial}
        unable = {peer: report[member] for peer, report in reports.items() if peer in answering and member in report}
        if not self._is_majority(unable):
            return ""
        name_of = self._address_book.name_of
        voters = [name for peer in self._node.configuration.voters if peer in unable and (name := name_of(peer))]
        return cannot_connect(voters, str(name_of(member)), self._address_book.address_of(member), unable.values())

    def isolation_reason(self, member: NodeId) -> str:
        """Return why `member` could not lead: it cannot connect to a majority of the voters. Empty: it can."""
        report = self._reports.get(member)
        if not report or self._is_majority([v for v in self._node.configuration.voter_union() if v not in report]):
            return ""
        name_of = self._address_book.name_of
        lost = ", ".join(f"{name_of(peer)} ({reason})" for peer, reason in sorted(report.items()))
        return f"{name_of(member)} cannot connect to a majority of the voters: not to {lost}"

    def reached_by(self, member: NodeId, nodes: Collection[NodeId]) -> set[NodeId]:
        """Return the `nodes` for which `member` reports no failed connection."""
        return set(nodes).difference(self._reports.get(member, ()))

    def _is_majority(self, nodes: Collection[NodeId]) -> bool:
        return joint_vote_result(dict.fromkeys(nodes, True), self._node.configuration) is VoteResult.WON
