"""Answers requests for this node's status. If a leader is asked for proof, it first waits for the members' answers."""

from collections.abc import Callable, Hashable, Iterable
from dataclasses import dataclass
from itertools import groupby
from operator import attrgetter
from typing import Final

from msgspec.structs import replace

from raftnode.core.types import NodeRole
from raftnode.replica.component import ReplicaContext
from raftnode.replica.leadership.failure_detector import FailureDetector, HealthByMember, Probe
from raftnode.replica.requests.pending import PendingRequest, PendingRequests
from raftnode.replica.requests.replies import Replies
from raftnode.wire.client import STATUS_PROBE_S, GetStatus, NodeStatus, StatusResult

WAITING_MAX: Final = 1000
"""How many status requests may wait at a time. Further ones are answered at once, without proof."""


@dataclass(slots=True, eq=False)
class _PendingStatus(PendingRequest):
    """A request that waits for the members' answers. The requests of one turn share a probe."""

    probe: Probe


class Statuses(PendingRequests[_PendingStatus]):
    """The status requests that are not answered yet."""

    def __init__(
        self,
        context: ReplicaContext,
        *,
        failure_detector: FailureDetector,
        status: Callable[[HealthByMember | None], NodeStatus],
        replies: Replies,
    ) -> None:
        """`status` returns this node's status, with the members' health if that is given."""
        super().__init__(context, replies)
        self._failure_detector = failure_detector
        self._status = status
        self._declarations = context.address_book.identity.declarations
        self._shared: NodeStatus | None = None
        self._shared_slice = 0

    def get(self, client: Hashable, request: GetStatus) -> None:
        """Answer at once, or when the members have answered."""
        if not request.probe or self._node.role is not NodeRole.LEADER or len(self) >= WAITING_MAX:
            self._replies.answer_when_writable(client, request.id, lambda: self._at_once(request))
            return
        probe = self._failure_detector.ask(STATUS_PROBE_S)
        latest = next(reversed(self.timer_of), None)
        if latest is not None and latest.probe.round == probe.round:
            probe = latest.probe
        self._wait(_PendingStatus(client, request.id, probe), probe.until)

    def _at_once(self, request: GetStatus) -> StatusResult:
        """The requests of one slice share a status. It is not stale, because all of them arrived before it."""
        if self._shared is None or self._shared_slice != self._replies.slice_count:
            self._shared, self._shared_slice = self._status(None), self._replies.slice_count
        status = self._shared
        if request.with_declarations:
            status = replace(status, declarations=self._declarations)
        return StatusResult(request.id, status)

    def retry(self) -> None:
        """Answer each request if the members have answered, or if their time is over.

        An answer to a round also answers earlier rounds, so if one request has to wait, the later ones do too.
        """
        if self._node.role is not NodeRole.LEADER:
            self.close()
        for probe, requests in groupby(self.waiting, attrgetter("probe")):
            member_health = self._failure_detector.member_health(probe, self._node.configuration.members())
            if member_health is None:
                return
            self._answer_all(requests, member_health)

    def close(self) -> None:
        """Answer all waiting requests, without proof."""
        if self:
            self._answer_all(self.waiting, None)

    def _answer_all(self, requests: Iterable[_PendingStatus], member_health: HealthByMember | None) -> None:
        status = self._status(member_health)
        for pending in requests:
            self._answer(pending, StatusResult(pending.request_id, status))

    def _expired(self, pending: _PendingStatus) -> None:
        self.retry()
