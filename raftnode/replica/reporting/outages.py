"""Records how long writes were impossible, and when the voters lost their quorum, as far as this node can tell.

If all nodes are killed, or a majority stops for less than an election timeout, no other event shows when writes became
impossible.
"""

from collections.abc import Callable, Mapping
from typing import Final

from raftnode.core.causes import RoleCause
from raftnode.core.quorum import VoteResult, joint_vote_result
from raftnode.core.types import NodeId, NodeRole
from raftnode.replica.component import Component, ReplicaContext
from raftnode.replica.leadership.failure_detector import FailureDetector, Probe
from raftnode.replica.reporting.rate_limiter import RateLimiter
from raftnode.replica.stalls import StallDetector


class FailoverTimer(Component):
    """The time from the last message of a leader to the first entry that the next leader commits.

    The next leader measures it with its own monotonic clock, so wrong clocks do not matter. `heard` has the time of
    each peer's last message.
    """

    def __init__(self, context: ReplicaContext, *, heard: Mapping[NodeId, float], on_ready: Callable[[], None]) -> None:
        """`on_ready` is called when this leader has committed its first entry."""
        super().__init__(context)
        self._heard = heard
        self._on_ready = on_ready
        self._since: float | None = None
        self._waits = False
        """Whether this node leads but has not committed an entry yet."""

    def silence_of(self, leader: NodeId | None) -> float | None:
        """Return how long ago the earlier `leader` sent its last message; None: this node never got one."""
        heard = None if leader is None else self._heard.get(leader)
        return None if heard is None else self._clock() - heard

    def leader_changed(self, old: NodeId | None) -> None:
        """Note that `old` no longer leads, or that another leader is known."""
        leader = self._node.leader_id
        if old is not None:
            self._since = self._heard.get(old, self._clock())
        self._waits = leader == self._node.node_id
        if self._waits:
            self.entry_applied()
        elif leader is not None:
            self._since = None

    def entry_applied(self) -> None:
        """Record that writes are possible, if the first entry of this leader's term is committed."""
        if not self._waits or self._node.commit_index < self._node.term_start_index:
            return
        self._waits = False
        known = {} if self._since is None else {"after_seconds": round(self._clock() - self._since, 3)}
        self._since = None
        self._events.emit("leader.ready", self._node.current_term, **known)
        self._on_ready()


class QuorumWatch(Component):
    """Records the loss of the quorum: a voter knows no leader for two election timeouts, a leader no majority."""

    def __init__(
        self, context: ReplicaContext, *, failure_detector: FailureDetector, stall_detector: StallDetector
    ) -> None:
        super().__init__(context)
        self._failure_detector = failure_detector
        self._stall_detector = stall_detector
        self._patience = 2 * context.settings.election_timeout_max
        self._timer = context.timers.timer(self._check)
        self._check_at = 0.0
        self._lost_at: float | None = None

    def leader_changed(self, old: NodeId | None = None) -> None:
        """Treat a new leader as proof of a quorum. Also called at the start, and when the leader is lost."""
        if self._node.leader_id is not None:
            self._note("")
        elif old == self._node.node_id:
            reason = self._node.status().role_change
            if reason is not None and reason.cause is RoleCause.CHECK_QUORUM:
                self._note(str(reason))
        self._check_later(self._clock())

    def _check_later(self, now: float) -> None:
        self._check_at = now + self._patience
        self._timer.set(self._check_at)

    def _check(self, now: float) -> None:
        node = self._node
        # Just after a pause, this node has heard from no member, whether they run or not.
        self._check_at = max(self._check_at, self._stall_detector.timeouts_enabled_at)
        if now < self._check_at:
            self._timer.set(self._check_at)
        elif node.role is NodeRole.LEADER:
            if not self._stall_detector.turn_is_long:
                self._note(self._missing_voters())
            self._check_later(now)
        elif (
            node.leader_id is None
            and node.node_id in node.configuration.voter_union()
            and not self._address_book.shut_out
        ):
            self._note(node.status().no_leader_reason)

    def _missing_voters(self) -> str:
        """Return why no majority of the voters can acknowledge an entry; empty if one can."""
        member_health, configuration = self._failure_detector.recent_health(), self._node.configuration
        up = self._failure_detector.storing(member_health)
        if joint_vote_result(up, configuration) is VoteResult.WON:
            return ""
        return "; ".join(member_health[voter].reason for voter in configuration.voter_union() if voter not in up)

    def _note(self, reason: str) -> None:
        term = self._node.current_term
        if reason and self._lost_at is None:
            self._lost_at, until = self._clock(), self._failure_detector.worked_until
            known = {} if until is None else {"no_writes_seconds": round(self._lost_at - until, 3)}
            self._events.emit("quorum.lost", term, reason=reason, **known)
        elif not reason and self._lost_at is not None:
            seconds, self._lost_at = self._clock() - self._lost_at, None
            self._events.emit("quorum.recovered", term, after_seconds=round(seconds, 1))


COMMIT_CHECK_SECONDS: Final = 0.1
"""How often a leader checks whether entries can be committed."""

MARK_SECONDS: Final = 0.25
"""How often a node saves that it is running, while the log moves."""

STILL_SECONDS: Final = 2.0
"""An idle node writes nothing. It is idle if neither the log nor the commit index has moved for this time."""

GAP_SECONDS: Final = 0.4
"""A shorter interruption of writes is not recorded, nor one shorter than a few heartbeats."""

LONG_GAP_SECONDS: Final = 1.0 - 2 * COMMIT_CHECK_SECONDS
"""Every gap of a second is recorded. It may seem this short, because the leader notices each end late."""

SHORT_GAPS_APART_SECONDS: Final = 5.0
"""Of the gaps that are shorter than LONG_GAP_SECONDS, only one is recorded in this time."""


class WriteWatch(Component):
    """Records gaps in which this leader could not commit: it did not run, or no majority could store entries."""

    def __init__(
        self, context: ReplicaContext, *, failure_detector: FailureDetector, stall_detector: StallDetector
    ) -> None:
        super().__init__(context)
        self._failure_detector = failure_detector
        self._stall_detector = stall_detector
        self._gap = max(GAP_SECONDS, 3 * context.settings.heartbeat_interval)
        self._timer = context.timers.timer(self._look)
        self._looked_at = context.clock()
        self._probe: Probe | None = None
        """Asked when a gap was noticed. The answers show whether it continues."""
        self._cause = ""
        self._short_gaps: RateLimiter[str] = RateLimiter(context.clock, SHORT_GAPS_APART_SECONDS)
        self._log_seen = (0, 0)
        self._log_moved_at = float("-inf")
        self._mark_at = 0.0
        self._is_marked = False

    def start(self) -> None:
        """Begin to watch."""
        self._look(self._clock())

    def leader_ready(self) -> None:
        """Note that this leader has committed its first entry."""
        self._failure_detector.worked_until = self._looked_at = self._clock()
        self._probe, self._cause = None, ""
        self._timer.set(self._looked_at + COMMIT_CHECK_SECONDS)

    def leadership_lost(self, transfer_at: float | None) -> float | None:
        """Return how many seconds ago this leader could last commit an entry; None: it never could.

        `transfer_at` is when it began to hand over, if it did. A leader that was well took writes exactly until then.
        """
        until, self._failure_detector.worked_until = self._failure_detector.worked_until, None
        if until is not None and transfer_at is not None:
            was_well = transfer_at - until < self._gap and not self._failure_detector.refuses_writes
            until = transfer_at if was_well else min(until, transfer_at)
        self._probe, self._cause = None, ""
        return None if until is None else self._clock() - until

    def _look(self, now: float) -> None:
        looked_at, self._looked_at = self._looked_at, now
        until = self._failure_detector.worked_until
        if until is not None and self._node.role is NodeRole.LEADER:
            if self._probe is None:
                self._check(until, now - looked_at >= self._gap, now)
            else:
                self._check_again(until, self._probe, now)
        if self._probe is None and now >= self._mark_at:
            self._mark_at = now + MARK_SECONDS
            self._mark(now)
        self._timer.set(now + (MARK_SECONDS if until is None else COMMIT_CHECK_SECONDS))

    def _check(self, until: float, is_late: bool, now: float) -> None:
        """Check whether entries can be committed. If this node did not run, earlier messages prove nothing."""
        if not is_late:
            self._failure_detector.worked_until = until = max(until, self._failure_detector.quorum_contact())
        if now - until >= self._gap:
            is_held_up = is_late or self._failure_detector.refuses_writes
            self._probe, self._cause = self._failure_detector.ask(), "node" if is_held_up else "voters"

    def _check_again(self, until: float, probe: Probe, now: float) -> None:
        """Check whether a majority has answered since the gap was noticed."""
        up = self._failure_detector.storing(self._failure_detector.member_health(probe, ()) or {})
        if (
            self._failure_detector.refuses_writes
            or joint_vote_result(up, self._node.configuration) is not VoteResult.WON
        ):
            return
        seconds = now - until
        if seconds - self._stall_detector.seconds_since(until) >= self._gap:
            self._record(seconds)
        self._failure_detector.worked_until, self._probe, self._cause = now, None, ""

    def _record(self, seconds: float) -> None:
        """Record that entries can be committed again. Skip some short gaps, to leave room for other events."""
        held = 0 if seconds >= LONG_GAP_SECONDS else self._short_gaps.allow("")
        if held is not None:
            left_out = {"left_out": held} if held else {}
            term, after = self._node.current_term, round(seconds, 3)
            self._events.emit("writes.resumed", term, after_seconds=after, cause=self._cause, **left_out)

    def _mark(self, now: float) -> None:
        """Save until when this node worked. Erase this when the node becomes idle, because it then writes nothing."""
        log = self._node.last_log_index, self._node.commit_index
        if log != self._log_seen:
            self._log_seen, self._log_moved_at = log, now
        overrides = now - self._log_moved_at < STILL_SECONDS
        if overrides or self._is_marked:
            ago = 0.0 if self._failure_detector.worked_until is None else now - self._failure_detector.worked_until
            self._events.note_alive(ago if overrides else None)
        self._is_marked = overrides
