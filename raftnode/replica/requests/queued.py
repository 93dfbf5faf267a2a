"""Requests that wait until they can be handled. If the wait fails, they are "not done": they have changed nothing.

`PendingAdminRequests` are about members: a new leader must commit its first entry, the members must answer,
and then a learner may have to catch up. `QueuedRequests` arrived too early: no leader is known yet, or this
node's state is not complete.
"""

from collections.abc import Callable, Hashable, Iterable
from dataclasses import dataclass
from typing import Final

from raftnode.core.types import NodeId
from raftnode.replica.component import ReplicaContext
from raftnode.replica.leadership.failure_detector import FailureDetector, HealthByMember, Probe
from raftnode.replica.requests.pending import PendingRequest, PendingRequests
from raftnode.replica.requests.replies import Replies, refused
from raftnode.replica.requests.writes import ENTRY_OVERHEAD_BYTES
from raftnode.replica.timers import NEVER
from raftnode.wire import client as wire
from raftnode.wire.client import STATUS_PROBE_S, AnyRequest, ErrorCode
from raftnode.wire.codes import Refusal
from raftnode.wire.limits import Limit

ADMIN_REQUESTS_MAX: Final = 64
"""How many requests may be pending at a time, because every turn checks each. Further requests are answered BUSY."""


@dataclass(slots=True, eq=False)
class PendingAdminRequest[RequestT: (wire.ChangeMembers, wire.TransferLeadership)](PendingRequest):
    """A request, the function that decides about it, and the deadline for a learner to catch up.

    `leader_by` is the deadline for a new leader to commit its first entry. `refusal` is the code and the reason of the
    last refusal; None: there was none.
    """

    request: RequestT
    decider: Callable[[PendingAdminRequest[RequestT]], None]
    deadline: float
    leader_by: float
    probe: Probe
    refusal: tuple[Refusal, str] | None = None

    def decide(self) -> None:
        """Grant the request, refuse it, or let it wait again."""
        self.decider(self)


class PendingAdminRequests(
    PendingRequests[PendingAdminRequest[wire.ChangeMembers] | PendingAdminRequest[wire.TransferLeadership]]
):
    """The requests about members that are not decided yet."""

    def __init__(self, context: ReplicaContext, *, failure_detector: FailureDetector, replies: Replies) -> None:
        super().__init__(context, replies)
        self._failure_detector = failure_detector

    def take[RequestT: (wire.ChangeMembers, wire.TransferLeadership)](
        self,
        client: Hashable,
        request: RequestT,
        decider: Callable[[PendingAdminRequest[RequestT]], None],
        wait_s: float = 0.0,
    ) -> None:
        """Ask the members for a sign of life, and let `decider` decide, again in each turn while it waits."""
        if len(self) >= ADMIN_REQUESTS_MAX:
            message = f"{len(self)} membership requests are already waiting"
            self._replies.fail_at_limit(client, request.id, Limit.CALLS, message)
            return
        now = self._clock()
        leader_by = now + self._settings.no_leader_timeout
        PendingAdminRequest(
            client, request.id, request, decider, now + wait_s, leader_by, self._failure_detector.ask(STATUS_PROBE_S)
        ).decide()

    def member_health[RequestT: (wire.ChangeMembers, wire.TransferLeadership)](
        self, pending: PendingAdminRequest[RequestT], awaited: Iterable[NodeId]
    ) -> HealthByMember | None:
        """Return the members' states since the request arrived; None: the request waits while `awaited` may answer.

        It also waits until this leader has committed an entry of its term, because it cannot change members before.
        """
        member_health = self._failure_detector.member_health(pending.probe, awaited)
        if member_health is None:
            self._wait(pending, pending.probe.until)
        elif self._node.commit_index < self._node.term_start_index and self._clock() < pending.leader_by:
            self._wait(pending, pending.leader_by)
            return None
        return member_health

    def retry_until_deadline[RequestT: (wire.ChangeMembers, wire.TransferLeadership)](
        self, pending: PendingAdminRequest[RequestT], refusal: Refusal, text: str
    ) -> bool:
        """Keep a request that cannot be granted yet, because of `refusal`. Return False if its deadline has passed."""
        if self._clock() >= pending.deadline:
            return False
        pending.refusal = refusal, text
        self._wait(pending, pending.deadline)
        return True

    def retry(self) -> None:
        """Decide again about all pending requests. Call it only while this node leads, and before the turn's fsync."""
        for pending in self.take_all():
            pending.decide()

    def leadership_lost(self) -> None:
        """Redirect the clients to the next leader, if it is known."""
        leader = self._node.leader_id
        for pending in self.take_all():
            if leader is None:
                self._replies.fail(
                    pending.client, pending.request_id, ErrorCode.NO_LEADER, self._replies.no_leader_reason
                )
            else:
                self._replies.redirect(pending.client, pending.request_id, leader)

    def _expired(
        self, pending: PendingAdminRequest[wire.ChangeMembers] | PendingAdminRequest[wire.TransferLeadership]
    ) -> None:
        """Refuse a request after its deadline. The timer also starts a turn, which decides about the others."""
        if pending.refusal is not None and pending.deadline <= self._clock():
            self._answer(pending, refused(pending.request_id, *pending.refusal))


QUEUED_BYTES_MAX: Final = 64 * 1024 * 1024
"""The most bytes of requests that may wait for the same thing. Further requests are answered BUSY."""


@dataclass(slots=True, eq=False)
class QueuedRequest(PendingRequest):
    """A request that arrived at `since`."""

    request: AnyRequest
    since: float
    size_bytes: int


class QueuedRequests(PendingRequests[QueuedRequest]):
    """The requests that wait for the same thing. They stay if their client disconnects, as writes do."""

    def __init__(self, context: ReplicaContext, replies: Replies, bytes_max: int = QUEUED_BYTES_MAX) -> None:
        """`bytes_max` lowers the limit on a node with little memory."""
        super().__init__(context, replies)
        self._bytes_max = min(bytes_max, QUEUED_BYTES_MAX)
        self.size_bytes = 0

    def enqueue(self, client: Hashable, request: AnyRequest, awaited: str, deadline: float = NEVER) -> None:
        """Keep a request until `take_all()`, or answer that too many requests wait for `awaited`."""
        size = _size_of(request)
        if self.size_bytes and self.size_bytes + size > self._bytes_max:
            message = f"{self.size_bytes} bytes of requests are already waiting for {awaited}"
            self._replies.fail(client, request.id, ErrorCode.BUSY, message)
            return
        self.size_bytes += size
        self._wait(QueuedRequest(client, request.id, request, self._clock(), size), deadline)

    def _expired(self, pending: QueuedRequest) -> None:
        self._fail(pending, ErrorCode.NO_LEADER, self._replies.no_leader_reason)

    def _removed(self, pending: QueuedRequest) -> None:
        self.size_bytes -= pending.size_bytes


def _size_of(request: AnyRequest) -> int:
    """Return about how many bytes a waiting request takes."""
    match request:
        case (
            wire.Write(command=data) | wire.EvaluateWrite(command=data) | wire.Read(query=data) | wire.GetTtl(key=data)
        ):
            return len(data) + ENTRY_OVERHEAD_BYTES
        case wire.ChangeMembers(operations=operations):
            return (len(operations) + 1) * ENTRY_OVERHEAD_BYTES
        case wire.AddRevocations(revocations=revocations):
            return (len(revocations) + 1) * ENTRY_OVERHEAD_BYTES
        case _:
            return ENTRY_OVERHEAD_BYTES
