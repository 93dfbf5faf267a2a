"""Handles clients' requests to change the members.

A membership change takes a few turns. The answer is done, not done, or unknown if this node can no longer tell.
"""

from collections.abc import Callable, Hashable
from dataclasses import dataclass, replace
from typing import Final

from raftnode.core.errors import ProposalRejected
from raftnode.core.membership import Configuration
from raftnode.core.status import RaftStatus
from raftnode.core.types import LogEntry
from raftnode.replica.component import ReplicaContext
from raftnode.replica.durability import Durability
from raftnode.replica.leadership.failure_detector import HealthByMember
from raftnode.replica.leadership.leadership_transfer import TransfereePicker
from raftnode.replica.membership.conf_change import (
    ADDITIONS,
    ChangeRefused,
    MemberPlan,
    MemberUnknown,
    NotCaughtUp,
    member_statuses,
    plan_change,
)
from raftnode.replica.requests.pending import PendingRequest, PendingRequests
from raftnode.replica.requests.polls import WAIT_MS_MAX
from raftnode.replica.requests.queued import PendingAdminRequest, PendingAdminRequests
from raftnode.replica.requests.quota import Quota
from raftnode.replica.requests.replies import Replies
from raftnode.wire import client as wire
from raftnode.wire.client import UNKNOWN, ErrorCode
from raftnode.wire.codes import Refusal

PROMOTE: Final = wire.MemberAction.PROMOTE
HARMLESS: Final = (wire.MemberAction.ADD_LEARNER, wire.MemberAction.ADD_OBSERVER)


@dataclass(slots=True, eq=False)
class _Change(PendingRequest):
    """A membership change under way. It is done when the entry at `index` is applied with its term. If that entry
    begins a joint phase, it is done when the configuration that ends the phase is applied.

    `changed` is False if the same change was already proposed, but not committed yet.
    """

    index: int
    term: int
    plan: MemberPlan
    changed: bool
    joint: bool = False


class MemberRequests(PendingRequests[_Change]):
    """Decides about membership changes, proposes them, and answers."""

    unanswered = UNKNOWN

    def __init__(
        self,
        context: ReplicaContext,
        *,
        admin_requests: PendingAdminRequests,
        durability: Durability,
        quota: Quota,
        replies: Replies,
        transferees: TransfereePicker,
        is_temporary: bool = False,
        check_members: Callable[[Configuration], None] = lambda target: None,
    ) -> None:
        super().__init__(context, replies)
        self._admin_requests = admin_requests
        self._durability = durability
        self._quota = quota
        self._transferees = transferees
        self._is_temporary = is_temporary
        self._check_members = check_members

    def change(self, client: Hashable, request: wire.ChangeMembers) -> None:
        """Change the members and answer when the change is committed, or answer at once why it is refused.

        With `wait_ms`, the request first waits until a learner that becomes a voter has caught up.
        """
        self._admin_requests.take(client, request, self._decide, min(request.wait_ms, WAIT_MS_MAX) / 1000)

    def _decide(self, pending: PendingAdminRequest[wire.ChangeMembers]) -> None:
        client, request, status = pending.client, pending.request, self._node.status()
        if self._durability.full:
            self._replies.fail_no_space(client, request.id)
            return
        # Adding a member without a vote risks nothing. But an evaluation also says how many more voters may fail.
        risky = request.dry_run or any(operation.action not in HARMLESS for operation in request.operations)
        gaining = {operation.node_id for operation in request.operations if operation.action is PROMOTE}
        member_health = self._admin_requests.member_health(
            pending, gaining.union(status.configuration.voter_union()) if risky else ()
        )
        if member_health is None:
            return
        try:
            plan = self._plan(request, status, member_health)
            if request.dry_run or (not plan.changes and status.configuration_committed and not plan.target.joint):
                index = status.commit_index
                self._answer_change(client, request.id, plan, plan.target, index, changed=bool(plan.changes))
            else:
                self._begin(client, request.id, plan, status)
                self._node.prefer_successors(self._transferees.preferred(status, member_health, plan.target.voters))
        except MemberUnknown as error:
            self._replies.fail(client, request.id, ErrorCode.NOT_FOUND, str(error))
        except NotCaughtUp as error:
            if request.dry_run or not self._admin_requests.retry_until_deadline(pending, error.refusal, str(error)):
                self._replies.refuse(client, request.id, error.refusal, str(error))
        except ChangeRefused as error:
            self._replies.refuse(client, request.id, error.refusal, str(error))
        except ProposalRejected as error:
            if error.temporary:
                # The last change is in its joint phase, for example.
                self._replies.fail(client, request.id, ErrorCode.BUSY, str(error))
            else:
                self._replies.refuse(client, request.id, Refusal.IMPOSSIBLE, str(error))

    def _plan(self, request: wire.ChangeMembers, status: RaftStatus, member_health: HealthByMember) -> MemberPlan:
        """Return the effect of the request. Raises MemberUnknown, ChangeRefused and ProposalRejected."""
        if self._is_temporary and any(operation.action in ADDITIONS for operation in request.operations):
            reason = "it runs with --dev, so its data is temporary"
            raise ChangeRefused(Refusal.TEMPORARY, f"this node takes no new members: {reason}")
        caught_up = request.dry_run and request.force and request.wait_ms > 0
        plan = plan_change(
            request.operations,
            status,
            {node for node, health in member_health.items() if health.up},
            force=request.force,
            accept_quorum_loss=self._accepts_quorum_loss(request),
            caught_up=caught_up,
        )
        self._check_members(plan.target)
        if self._node.node_id not in plan.target.voters and not self._accepts_quorum_loss(request):
            down = {voter for voter in status.configuration.voters if not member_health[voter].up}
            remaining = [voter for voter in plan.target.voters if voter not in down]
            if plan.changes and (reason := self._transferees.no_successor_reason(remaining, plan.after.quorum)):
                raise ChangeRefused(Refusal.QUORUM, f"the cluster would lose its quorum: {reason}")
        return replace(plan, quota_bytes=self._quota.check_voters(plan.target, force=request.force and not caught_up))

    def _accepts_quorum_loss(self, request: wire.ChangeMembers) -> bool:
        """Return whether the operator accepts a quorum loss. Raises ChangeRefused for another cluster's name."""
        given, name = request.accept_quorum_loss, self._address_book.identity.cluster_name
        if given and given != name:
            text = f"the loss of the quorum was accepted for cluster {given[:80]!r}; this is {name!r}"
            raise ChangeRefused(Refusal.OTHER_CLUSTER, text)
        return bool(given)

    def _begin(self, client: Hashable, request_id: int, plan: MemberPlan, status: RaftStatus) -> None:
        """Propose the change, or wait for the same change if it is already under way. Raises ProposalRejected."""
        index = status.configuration_index
        if plan.changes:
            by = self._replies.who_is(client).get("caller", "")
            index = self._node.propose_conf_change(plan.changes, by=by, time_ms=self._time_ms())
        committed_joint = not plan.changes and status.configuration_committed
        # The entry of a committed change may already be compacted. Only the end of its joint phase is awaited.
        term = self._node.current_term if committed_joint else self._node.term_at(index)
        change = _Change(client, request_id, index, term, plan, bool(plan.changes), committed_joint)
        self._wait(change, self._clock() + self._settings.request_timeout)

    def entry_applied(self, entry: LogEntry) -> None:
        """Answer the membership changes whose log entry was replaced by another leader's committed `entry`."""
        for change in self.waiting:
            if not change.joint and change.index == entry.index and change.term != entry.term:
                message = "another leader took over: the members did not change"
                self._fail(change, ErrorCode.OVERWRITTEN, message)

    def asked_by(self, entry: LogEntry) -> dict[str, str]:
        """Return who asked for the change in `entry`, for its events; nothing if this node does not know."""
        for change in self.waiting:
            if change.joint or (change.index, change.term) == (entry.index, entry.term):
                return self._replies.who_is(change.client)
        return {}

    def configuration_applied(self, entry: LogEntry, configuration: Configuration) -> None:
        """Answer the membership changes that `entry` completes."""
        for change in self.waiting:
            if change.joint or (change.index, change.term) == (entry.index, entry.term):
                change.joint = configuration.joint
                if not change.joint:
                    self._remove(change)
                    self._answer_change(
                        change.client,
                        change.request_id,
                        change.plan,
                        configuration,
                        entry.index,
                        changed=change.changed,
                    )

    def _answer_change(
        self,
        client: Hashable,
        request_id: int,
        plan: MemberPlan,
        configuration: Configuration,
        index: int,
        *,
        changed: bool,
    ) -> None:
        members = member_statuses(self._node.status(), configuration)
        self._replies.answer(
            client,
            wire.MembersChanged(
                request_id,
                changed,
                index,
                members,
                plan.before.voters,
                plan.after.voters,
                plan.before.quorum,
                plan.after.quorum,
                plan.before.tolerates,
                plan.after.tolerates,
                *plan.quota_bytes,
            ),
        )

    def snapshot_installed(self, index: int) -> None:
        """Answer the changes with entries up to `index`, which arrived inside a snapshot."""
        for change in self.waiting:
            if change.index <= index:
                message = f"this node fell behind and took a snapshot that covers entry {change.index}"
                self._fail(change, ErrorCode.TIMED_OUT, message, UNKNOWN)

    def _expired(self, pending: _Change) -> None:
        message = f"the membership change at index {pending.index} timed out; it may still be committed"
        self._fail(pending, ErrorCode.TIMED_OUT, message, UNKNOWN)
