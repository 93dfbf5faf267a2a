"""Leadership transfer (thesis 3.10): decides when a leader should hand over, and chooses the next leader.

A leader should hand over if it is drained, if its disk is full, or if no node can connect to it. In the last case it
still replicates over its own connections, but clients cannot reach it. If no other voter is fit to lead, it goes on
leading in all three cases.
"""

import enum
from collections import deque
from collections.abc import Callable, Collection, Iterable, Mapping
from dataclasses import dataclass
from typing import Final

from raftnode.core.ready import TransferOutcome
from raftnode.core.status import RaftStatus
from raftnode.core.types import NodeId, NodeRole
from raftnode.replica.component import Component, ReplicaContext
from raftnode.replica.durability import Durability
from raftnode.replica.leadership.connectivity import Connectivity
from raftnode.replica.leadership.failure_detector import FailureDetector, HealthByMember, MemberHealth
from raftnode.replica.membership.address_book import member_context
from raftnode.wire.client import MemberState
from raftnode.wire.counted import counted

TRANSFER_LAG_MAX: Final = 10_000
"""How many entries the next leader may lack. No writes are possible while it gets them."""


class TransfereePicker(Component):
    """Chooses the successor of a leader."""

    def __init__(
        self, context: ReplicaContext, *, failure_detector: FailureDetector, connectivity: Connectivity
    ) -> None:
        super().__init__(context)
        self._failure_detector = failure_detector
        self._connectivity = connectivity
        self.own_priority = context.settings.priority
        self._priorities: dict[NodeId, float] = {}
        self._commits = deque([(context.clock(), 0)])
        """Each new commit index with its time. The first was in force a heartbeat ago."""

    def welcomed(self, peer: NodeId, priority: float) -> None:
        """Note a peer's `raft.priority`. It changes only with a restart, which brings a new Welcome."""
        self._priorities[peer] = priority

    def note_commit(self, now: float) -> None:
        """Remember the commit index for a heartbeat. Called in each turn."""
        commits, index = self._commits, self._node.commit_index
        if index > commits[-1][1]:
            commits.append((now, index))
        while len(commits) > 1 and commits[1][0] <= now - self._settings.heartbeat_interval:
            commits.popleft()

    def best(self) -> NodeId | None:
        """Return the best voter that was heard from lately and can be reached; None if there is none."""
        target = self.best_of(self._node.status(), self._failure_detector.recent_health())
        return None if target is None or self._connections_reason(target) else target

    def fit(self) -> NodeId | None:
        """Return the best successor if it could take over at once; None if there is none."""
        target = self.best()
        if target is None:
            return None
        health = self._failure_detector.recent_health()[target]
        return None if self.unfit_reason(self._node.status(), target, health) else target

    def best_of(self, status: RaftStatus, member_health: HealthByMember) -> NodeId | None:
        """Return the most advanced of the preferred voters; None if no voter is up."""
        preferred = self.preferred(status, member_health, status.configuration.voters)
        return max(preferred, key=lambda peer: (self._node.match_index_for(peer), -peer), default=None)

    def preferred(self, status: RaftStatus, member_health: HealthByMember, voters: Collection[NodeId]) -> list[NodeId]:
        """Return the `voters` that are up and share the best rank: by connections, then draining, then priority.

        A priority counts only if the voter has what was committed a heartbeat ago. A lagging voter would make the
        handover fail.
        """
        self.note_commit(self._clock())
        _, committed = self._commits[0]
        ranks = {}
        for peer in status.peers:
            if peer.peer in voters and member_health[peer.peer].up:
                is_drained = member_context(status.configuration, peer.peer).drained
                priority = self._priorities.get(peer.peer, 1.0) if peer.match_index >= committed else 0.0
                ranks[peer.peer] = (not self._connections_reason(peer.peer), not is_drained, priority)
        best = max(ranks.values(), default=None)
        return [peer for peer, rank in ranks.items() if rank == best]

    def no_successor_reason(self, voters: Collection[NodeId], quorum: int) -> str:
        """Return why none of these voters could lead the others; empty: one of them reaches a quorum."""
        if any(len(self._connectivity.reached_by(voter, voters)) >= quorum for voter in voters):
            return ""
        names = ", ".join(str(self._address_book.name_of(voter)) for voter in voters)
        return f"none of the remaining voters ({names}) can connect to a quorum of them"

    def unfit_reason(self, status: RaftStatus, target: NodeId, health: MemberHealth) -> str:
        """Return why `target` should not take over now; empty: it can."""
        peer = next(peer for peer in status.peers if peer.peer == target)
        name = self._address_book.name_of(target)
        has = f"it has entry {peer.match_index} of {status.last_log_index}"
        if not health.up:
            # 0: its log was not compared in this term. A lost log does not have what it had acknowledged.
            known = peer.match_index > 0 and health.state is not MemberState.LOST_LOG
            return f"{health.reason}; {has}" if known else health.reason
        if member_context(status.configuration, target).drained:
            return f"{name} is drained: it is about to be stopped"
        lag = status.last_log_index - peer.match_index
        if peer.progress == "snapshot" or lag > TRANSFER_LAG_MAX:
            return f"{name} is {counted(lag, 'entry')} behind: {has}" if peer.match_index else f"{name} is catching up"
        return self._connections_reason(target)

    def _connections_reason(self, target: NodeId) -> str:
        """Return why `target` could not lead, or clients could not reach it; empty if its connections allow both."""
        return self._connectivity.isolation_reason(target) or self._connectivity.cut_off_reason(
            target, self._failure_detector.heard_lately()
        )


BY_OPERATOR: Final = "operator"
BY_SHUTDOWN: Final = "shutdown"
BY_CONNECTIONS: Final = "connections"
BY_DRAIN: Final = "drain"
BY_DISK: Final = "disk"
"""The cause of a transfer: an operator's command, or this node stops, cannot be reached, is drained, or has a full
disk."""


class Outcome(enum.StrEnum):
    """How a transfer ended. Its event contains this value."""

    DONE = "done"
    FAILED = "failed"
    UNKNOWN = "unknown"


OnEnd = Callable[[Outcome, str], None]
"""Called once with the outcome of a transfer and its reason; the reason is empty if the transfer is done."""


@dataclass(slots=True)
class _Begun:
    target: NodeId
    by: str
    deadline: float
    on_end: list[OnEnd]
    ended: bool = False
    """Whether its event was written. The core may still report the outcome later."""


class Transfers(Component):
    """Begins leadership transfers. Their events go to `events`."""

    def __init__(self, context: ReplicaContext) -> None:
        super().__init__(context)
        self._patience = 2 * context.settings.election_timeout_max
        """How many seconds after its beginning a transfer without an outcome counts as unknown."""
        self._timer = context.timers.timer(self._expire)
        self._begun: deque[_Begun] = deque()
        self.latest_by = ""
        """The cause of the latest transfer."""
        self.latest_at = 0.0
        """When it began."""
        self.before_begin: Callable[[], None] = lambda: None
        """Called before each transfer, while this leader can still propose entries."""

    @property
    def under_way(self) -> bool:
        """Whether a transfer has no outcome yet."""
        return any(not begun.ended for begun in self._begun)

    def begin(
        self,
        target: NodeId,
        by: str,
        reason: str = "",
        client: Mapping[str, str] | None = None,
        on_end: OnEnd | None = None,
    ) -> None:
        """Hand over to the voter `target`, because of `reason`. Raises NotLeader, and ProposalRejected.

        `client` describes the operator's client in the event. If the same transfer is already under way, only `on_end`
        is added.
        """
        repeated = self._node.transfer_target == target
        self.before_begin()
        self._node.transfer_leadership(target)
        waiting = [on_end] if on_end else []
        if repeated:
            if not self._begun[-1].ended:
                self._begun[-1].on_end += waiting
                return
            # It was given up during a pause of this node. The core's outcome now belongs to the new request.
            self._begun.pop()
        deadline = self._clock() + self._patience
        self._begun.append(_Begun(target, by, deadline, waiting))
        self.latest_by, self.latest_at = by, self._clock()
        self._timer.set(deadline)
        because = ({"reason": reason} if reason else {}) | dict(client or {})
        self._events.emit(
            "transfer.begun", self._node.current_term, to=self._address_book.name_of(target), by=by, **because
        )

    def ended(self, outcomes: Iterable[TransferOutcome]) -> None:
        """Record how transfers ended. The core reports each once, in the order in which they began."""
        for outcome in outcomes:
            begun = self._begun.popleft()
            if not begun.ended:
                self._record(begun, Outcome.DONE if outcome.done else Outcome.FAILED, outcome.reason)

    def give_up(self) -> None:
        """Record the transfers under way as unknown: this node stops, or has waited long enough."""
        for begun in self._begun:
            if not begun.ended:
                # There may be a new leader that cannot connect to this node.
                self._record(begun, Outcome.UNKNOWN, f"{self._address_book.own_name} has not heard from a new leader")

    def _expire(self, now: float) -> None:
        if all(begun.deadline <= now for begun in self._begun):
            self.give_up()
        else:
            self._timer.set(max(begun.deadline for begun in self._begun))

    def _record(self, begun: _Begun, outcome: Outcome, reason: str) -> None:
        begun.ended = True
        because = {"reason": reason} if reason else {}
        self._events.emit(
            "transfer.ended",
            self._node.current_term,
            to=self._address_book.name_of(begun.target),
            by=begun.by,
            outcome=outcome,
            **because,
        )
        for tell in begun.on_end:
            tell(outcome, reason)


PAUSE_FIRST: Final = 4
PAUSE_MAX: Final = 64
"""The time between two attempts to hand over, in longest election timeouts: doubled from the first to the last."""


class AutoTransfer(Component):
    """Checks once in each longest election timeout whether this node, if it leads, should hand over."""

    def __init__(
        self,
        context: ReplicaContext,
        *,
        durability: Durability,
        connectivity: Connectivity,
        failure_detector: FailureDetector,
        transferees: TransfereePicker,
        transfers: Transfers,
    ) -> None:
        super().__init__(context)
        self._durability = durability
        self._connectivity = connectivity
        self._failure_detector = failure_detector
        self._transferees = transferees
        self._transfers = transfers
        self._interval = context.settings.election_timeout_max
        self._soon = context.settings.heartbeat_interval
        self._timer = context.timers.timer(self._check)
        self._cut_off = False
        self._was_drained = False
        self._pause = 0.0
        self._not_before = context.clock()

    def leadership_won(self) -> None:
        """Begin to check."""
        self._cut_off = False
        self._timer.set(self._clock() + self._interval)

    def members_changed(self) -> None:
        """If this node leads and was drained, check soon: when the drain is committed and answered."""
        if self._drained and not self._was_drained:
            # An operator waits for this handover, whatever became of earlier ones.
            self._pause, self._not_before = 0.0, self._clock()
        self._was_drained = self._drained
        if self._node.role is NodeRole.LEADER and self._drained:
            self._timer.set(self._clock() + self._soon)

    def disk_full(self) -> None:
        """If this node leads, check soon: by then, the others have answered whether they can store the same entry."""
        if self._node.role is NodeRole.LEADER:
            self._timer.set(self._clock() + self._soon)

    @property
    def _drained(self) -> bool:
        return member_context(self._node.configuration, self._node.node_id).drained

    def _check(self, now: float) -> None:
        node = self._node
        if node.role is not NodeRole.LEADER:
            return
        self._timer.set(now + self._interval)
        reason = self._connectivity.cut_off_reason(node.node_id, self._failure_detector.heard_lately())
        if reason and not self._cut_off:
            self._events.emit("leader.unreachable", node.current_term, reason=reason)
        self._cut_off = bool(reason)
        drained = self._drained and node.status().configuration_committed
        full = self._durability.cannot_store
        if not (reason or drained or full) or now < self._not_before or node.transfer_target is not None:
            return
        target = self._transferees.fit()
        if target is not None:
            self._pause_after(now)
            by = BY_CONNECTIONS if reason else BY_DISK if full else BY_DRAIN
            self._transfers.begin(target, by, reason or full)

    def _pause_after(self, now: float) -> None:
        """Wait before the next attempt: longer each time, unless the last attempt was long ago."""
        longest = PAUSE_MAX * self._interval
        recent = now - self._not_before < longest
        self._pause = min(2 * self._pause, longest) if self._pause and recent else PAUSE_FIRST * self._interval
        self._not_before = now + self._pause
