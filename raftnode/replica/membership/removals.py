"""Disconnects removed nodes and their gateways. Stops this node from campaigning if it was removed or lost its data.

A removed node gets no more entries, so it rarely learns from its log that it was removed. The members close its
connections, and refuse new ones with the reason.

A node that was formatted again has no data, and the members refuse it as well. Two such nodes would be a majority of
three, and could form an empty cluster beside the only remaining copy of the data.
"""

from collections.abc import Set
from typing import Final

from raftnode.core.types import NodeId
from raftnode.quoting import quote
from raftnode.replica.component import Component, ReplicaContext
from raftnode.replica.membership.address_book import member_context
from raftnode.replica.process import Process
from raftnode.wire.hello import DENIED_CERTIFICATE, REJECT_DENIED, REJECT_INSTANCE, REJECT_REMOVED, Rejected, Welcome

ADVICE: Final = (
    "stop this node if it still runs; it can rejoin only as a new member with an empty data directory: "
    "raftnode join --help"
)

ADVICE_WIPED: Final = (
    "stop this node: it comes back as a new member, raftctl member replace --help; if a majority has lost its data, "
    "save the rest first, raftctl recover --help"
)

REVOKED_SECONDS: Final = 5.0
"""For how long a refusal of this node's certificate counts. The node dials each member at least once a second."""


class Removals(Component):
    """Follows the committed removals, and the members' refusals of this node."""

    def __init__(self, context: ReplicaContext, process: Process) -> None:
        super().__init__(context)
        self._process = process
        self._patience = context.settings.election_timeout_min / 2
        """How many seconds a removed node stays connected. A removed leader hands over in this time."""
        self._timer = context.timers.timer(self._hang_up)
        # A timer, because a starting node may find its removal while it still reads its log.
        self._leave_timer = context.timers.timer(self._leave)
        self._revoked_timer = context.timers.timer(self._forget_revocation)
        self._revoked_until = 0.0
        self._leaving: set[NodeId] = set()
        self._untold: set[NodeId] = set()
        """The removed nodes that were not refused yet. The first refusal tells them of their removal."""

    def committed(self, removed: Set[NodeId]) -> None:
        """Note that these nodes were removed."""
        self.members_changed()
        if self._address_book.identity.node_id in removed:
            self._leave_timer.set(self._clock())
        elif removed:
            self._leaving |= removed
            self._untold |= removed
            self._timer.set(self._clock() + self._patience)

    def members_changed(self) -> None:
        """Admit a node's gateway from the node's addition until its removal is committed.

        This node's own gateway is always admitted, because a node that joins may not have its addition yet.
        """
        book = self._address_book
        names = (member_context(each, node).name for each in book.possible_configurations for node in each.members())
        self._process.enforce_members(frozenset((book.own_name, *names)))

    def is_expected(self, peer: NodeId, answer: Welcome | Rejected) -> bool:
        """Return whether this is the first refusal of `peer` since its removal, which tells it of the removal."""
        if peer not in self._untold or not isinstance(answer, Rejected) or answer.code != REJECT_REMOVED:
            return False
        self._untold.remove(peer)
        return True

    def refused(self, refusal: Rejected) -> None:
        """Note why a member refused this node."""
        if refusal.code == REJECT_REMOVED:
            self._leave_timer.set(self._clock())
        elif refusal.code == REJECT_INSTANCE and self._node.last_log_index == 0:
            reason = f"{self._address_book.own_name} has lost its data: the others know it with another data directory"
            self._shut_out("node.wiped", reason, ADVICE_WIPED)
        elif refusal.code == REJECT_DENIED and refusal.cause == DENIED_CERTIFICATE:
            self._note_revocation()

    def _note_revocation(self) -> None:
        address_book = self._address_book
        if not address_book.revoked:
            reason = f"the certificate of {address_book.own_name} was revoked"
            advice = f"give it a new one: raftctl tls renew {quote(address_book.own_name)}"
            address_book.revoked = f"{reason}; {advice}"
            self._events.emit("node.revoked", self._node.current_term, reason=reason, advice=advice)
        self._revoked_until = self._clock() + REVOKED_SECONDS
        self._revoked_timer.set(self._revoked_until)

    def _forget_revocation(self, now: float) -> None:
        if now >= self._revoked_until:
            self._address_book.revoked = ""
        else:
            self._revoked_timer.set(self._revoked_until)

    def _leave(self, now: float) -> None:
        address_book = self._address_book
        address_book.is_removed = True
        reason = f"{address_book.own_name} was removed from cluster {address_book.identity.cluster_name}"
        self._shut_out("node.removed", reason, ADVICE)

    def _shut_out(self, event: str, reason: str, advice: str) -> None:
        """Stop campaigning, because no member would vote for this node, and record why."""
        if not self._address_book.shut_out:
            self._address_book.shut_out = reason
            self._node.set_priority(0)
            self._events.emit(event, self._node.current_term, reason=reason, advice=advice)

    def _hang_up(self, now: float) -> None:
        leaving, self._leaving = self._leaving, set()
        for node in leaving:
            self._transport.close_peer(node)
