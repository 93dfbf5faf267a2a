"""Handles clients' requests to transfer the leadership.

The answer is sent when another node leads, when this node goes on leading, or when it can no longer tell. A target that
cannot take over at once is refused before the transfer holds up any writes.
"""

from collections.abc import Hashable

from raftnode.core.errors import ProposalRejected
from raftnode.core.types import NodeId
from raftnode.replica.component import Component, ReplicaContext
from raftnode.replica.leadership.leadership_transfer import BY_OPERATOR, Outcome, TransfereePicker, Transfers
from raftnode.replica.requests.queued import PendingAdminRequest, PendingAdminRequests
from raftnode.replica.requests.replies import Replies
from raftnode.wire.client import UNKNOWN, ErrorCode, LeadershipTransferred, TransferLeadership
from raftnode.wire.codes import Refusal


class LeadershipRequests(Component):
    """Decides about transfers, begins them, and answers."""

    def __init__(
        self,
        context: ReplicaContext,
        *,
        admin_requests: PendingAdminRequests,
        replies: Replies,
        transferees: TransfereePicker,
        transfers: Transfers,
    ) -> None:
        super().__init__(context)
        self._admin_requests = admin_requests
        self._replies = replies
        self._transferees = transferees
        self._transfers = transfers

    def transfer(self, client: Hashable, request: TransferLeadership) -> None:
        """Hand over to the target, or to the best voter if none is named."""
        self._admin_requests.take(client, request, self._decide)

    def _decide(self, pending: PendingAdminRequest[TransferLeadership]) -> None:
        client, request, node = pending.client, pending.request, self._node
        status = node.status()
        member_health = self._admin_requests.member_health(
            pending, [request.target] if request.target else status.configuration.voters
        )
        if member_health is None:
            return
        target = request.target or self._transferees.best_of(status, member_health)
        if target is None:
            self._replies.refuse(client, request.id, Refusal.NO_SUCCESSOR, "no other voter is up")
            return
        changed = target != node.node_id
        if changed and target not in status.configuration.members():
            message = f"node {target} is not a member of this cluster"
            self._replies.fail(client, request.id, ErrorCode.NOT_FOUND, message)
            return
        if changed and target not in status.configuration.voters:
            message = f"node {target} is not a voter, so it cannot lead"
            self._replies.refuse(client, request.id, Refusal.UNFIT, message)
            return
        reason = self._transferees.unfit_reason(status, target, member_health[target]) if changed else ""
        if reason:
            self._replies.refuse(client, request.id, Refusal.UNFIT, reason)
            return
        if request.dry_run or not changed:
            self._replies.answer(client, LeadershipTransferred(request.id, changed, target, node.current_term))
            return
        try:
            self._transfers.begin(
                target,
                BY_OPERATOR,
                client=self._replies.who_is(client),
                on_end=lambda outcome, why: self._answer(client, request.id, target, outcome, why),
            )
        except ProposalRejected as error:
            self._replies.refuse(client, request.id, Refusal.IMPOSSIBLE, error.reason)

    def _answer(self, client: Hashable, request_id: int, target: NodeId, outcome: Outcome, reason: str) -> None:
        node = self._node
        leader = target if outcome is Outcome.DONE else node.leader_id
        if outcome is Outcome.UNKNOWN or leader is None:
            self._replies.fail(client, request_id, ErrorCode.TIMED_OUT, reason, UNKNOWN)
        elif leader == node.node_id:
            message = f"{self._address_book.own_name} is still the leader: {reason}"
            self._replies.refuse(client, request_id, Refusal.STILL_LEADS, message)
        else:
            self._replies.answer(client, LeadershipTransferred(request_id, True, leader, node.current_term))
