"""The leader's failure detector: decides whether each member can acknowledge an entry now, and if not, why.

Messages from before a probe prove nothing: a voter may have sent one just before it died. So the leader sends a
round of messages for the probe, and counts only the answers to that round:

    probe = detector.ask()                    a round begins in this turn
    detector.member_health(probe, awaited)    None: some `awaited` members may still answer

Membership changes, their evaluation, requested leadership transfers and the status use this judgment. Automatic
transfers and /metrics use `recent_health()`, which sends no probe.
"""

import math
from collections import deque
from collections.abc import Callable, Iterable, Mapping, Set
from dataclasses import dataclass
from typing import Final, NamedTuple

from msgspec.structs import replace

from raftnode.core.messages import AppendEntriesRequest
from raftnode.core.quorum import quorum_value
from raftnode.core.status import PeerStatus, RaftStatus
from raftnode.core.types import NodeId, NodeRole
from raftnode.replica.component import Component, ReplicaContext
from raftnode.replica.durability import Durability
from raftnode.replica.timers import NEVER
from raftnode.wire.client import MemberState
from raftnode.wire.hello import REJECT_INSTANCE, Rejected, Welcome

STUCK_TIMEOUTS: Final = 3
"""A member that answers but acknowledges nothing for this many of the longest election timeouts is stuck."""

SILENT_HEARTBEATS: Final = 3
"""How many heartbeats to wait for a member that has already been silent for the longest election timeout."""

_TOLD: Final = (MemberState.LOST_LOG, MemberState.STUCK)
"""The states that a member cannot detect itself: its leader reports them to it."""


class MemberHealth(NamedTuple):
    """The state of a member. `reason` is a sentence that explains it; empty if the member is up."""

    state: MemberState
    reason: str = ""

    @property
    def up(self) -> bool:
        """Whether it can acknowledge an entry now."""
        return self.state is MemberState.UP


UP: Final = MemberHealth(MemberState.UP)

HealthByMember = Mapping[NodeId, MemberHealth]


@dataclass(slots=True)
class Probe:
    """A round of messages, whose answers show which members are up.

    `round` began after the request arrived, at `asked_at`; answers are awaited for `patience` seconds.
    """

    round: int
    asked_at: float
    patience: float

    @property
    def until(self) -> float:
        """When to decide by the answers so far."""
        return self.asked_at + self.patience


@dataclass(slots=True)
class _Advance:
    """How much of the log and of a snapshot a member had at `since`, the last time that this grew."""

    reached: tuple[int, int, int]
    since: float


def _log_text(peer: PeerStatus, status: RaftStatus) -> str:
    """Return how much of the log a member has. A new leader does not know this before the first match."""
    if not peer.match_index:
        return "its log has not been compared with the leader's yet"
    return f"it has entry {peer.match_index} of {status.last_log_index}"


class FailureDetector(Component):
    """What a leader can prove about the members.

    `connected`: the members that this node is connected to. `sent_to` returns a member's snapshot and its progress.
    """

    def __init__(
        self,
        context: ReplicaContext,
        *,
        durability: Durability,
        sent_to: Callable[[NodeId], tuple[int, int]],
        connected: Set[NodeId],
    ) -> None:
        super().__init__(context)
        self._durability = durability
        self._sent_to = sent_to
        self._connected = connected
        # A member may take an election timeout to answer, because a follower answers after its fsync.
        self._patience = context.settings.election_timeout_min
        self._brief = SILENT_HEARTBEATS * context.settings.heartbeat_interval
        self._watch_interval = context.settings.election_timeout_min / 2
        self._watch_at = NEVER
        """When `watch()` checks the members again; NEVER if this node does not lead."""
        self._rejected: set[NodeId] = set()
        self._advances: dict[NodeId, _Advance] = {}
        self._measured_at = 0.0
        # One more than fits, so that the oldest check is old enough even if it was late.
        looks = math.ceil(context.settings.election_timeout_max / self._watch_interval) + 2
        self._ends: deque[tuple[float, int]] = deque(maxlen=looks)
        """The last log index at each of the latest checks, with the time."""
        self._known: dict[NodeId, MemberHealth] = {}
        """The members that are not up according to the events."""
        self._faults: dict[NodeId, str] = {}
        """The reasons that are sent to members that answer but are not up."""
        self.worked_until: float | None = None
        """When this leader could last commit an entry, set by WriteWatch; None: never in this term, or no leader."""

    # Probes.

    def ask(self, patience_max: float = float("inf")) -> Probe:
        """Ask every member for a sign of life. Raises NotLeader."""
        return Probe(self._node.probe_members(), self._clock(), min(self._patience, patience_max))

    def member_health(self, probe: Probe, awaited: Iterable[NodeId]) -> HealthByMember | None:
        """Return the state of every member; None while more of `awaited` may answer, at most until `probe.until`.

        This does not wait for members without a connection, and waits only briefly for members that have long been
        silent. An old probe is repeated. Raises NotLeader.
        """
        now = self._clock()
        if now > probe.until + probe.patience:
            probe.round, probe.asked_at = self._node.probe_members(), now
        status = self._node.status()
        answering = {peer.peer for peer in status.peers if peer.acked_round >= probe.round}
        if now < probe.until:
            owing = (self._connected & set(awaited)) - answering
            if now >= probe.asked_at + self._brief:
                owing &= self._heard_lately(status)
            if owing:
                return None
        return self._judge(status, answering)

    def recent_health(self) -> HealthByMember:
        """Return the state of every member according to the last election timeout. This proves nothing about now."""
        status = self._node.status()
        return self._judge(status, self._heard_lately(status))

    def heard_lately(self) -> set[NodeId]:
        """Return this node, and the connected members that it heard from in the last election timeout."""
        return self._heard_lately(self._node.status())

    @property
    def refuses_writes(self) -> bool:
        """Whether this node takes no writes, because a write to its log failed on a full disk."""
        return self._durability.full

    def storing(self, member_health: HealthByMember) -> dict[NodeId, bool]:
        """Return the members that store entries, as votes. This leader does until a write finds its disk full."""
        up = {member: True for member, health in member_health.items() if health.up}
        return up if self.refuses_writes else up | {self._node.node_id: True}

    def quorum_contact(self) -> float:
        """Return when this leader last heard from a majority that can store entries; -inf: it refuses writes."""
        if self.refuses_writes:
            return float("-inf")
        status = self._node.status()
        member_health = self._judge(status, self._heard_lately(status))
        contacts = {self._node.node_id: self._clock()}
        for peer in status.peers:
            health = member_health[peer.peer]
            if peer.last_contact is not None and (health.up or health.state is MemberState.DOWN):
                contacts[peer.peer] = self._clock() - peer.last_contact
        return quorum_value(lambda voter: contacts.get(voter, float("-inf")), status.configuration)

    def _heard_lately(self, status: RaftStatus) -> set[NodeId]:
        limit = self._settings.election_timeout_max
        lately = {p.peer for p in status.peers if p.last_contact is not None and p.last_contact < limit}
        return lately.intersection(self._connected) | {status.node_id}

    def _judge(self, status: RaftStatus, answering: Set[NodeId]) -> dict[NodeId, MemberHealth]:
        found = {peer.peer: self._health_of(status, peer, peer.peer in answering) for peer in status.peers}
        found[status.node_id] = self._own_health()
        return found

    def _own_health(self) -> MemberHealth:
        reason = self._durability.cannot_store
        return (
            MemberHealth(MemberState.FULL, f"{self._address_book.own_name} takes no entries: {reason}")
            if reason
            else UP
        )

    def _health_of(self, status: RaftStatus, peer: PeerStatus, answers: bool) -> MemberHealth:
        name = self._address_book.name_of(peer.peer)
        if not answers:
            if peer.peer in self._rejected:
                return MemberHealth(
                    MemberState.REJECTED, f"{name} is refused: its data directory was wiped or replaced"
                )
            return MemberHealth(MemberState.DOWN, f"{name} does not answer: it {self._silence(peer)}")
        if peer.lost_after is not None:
            return MemberHealth(
                MemberState.LOST_LOG,
                f"{name} lost its log: it ends at entry {peer.lost_after}, and {name} had acknowledged entry "
                f"{peer.match_index}",
            )
        if peer.cannot_store:
            return MemberHealth(MemberState.FULL, f"{name} takes no entries: {peer.cannot_store}")
        advance = self._advances.get(peer.peer)
        still = 0.0 if advance is None else self._measured_at - advance.since
        if still >= STUCK_TIMEOUTS * self._settings.election_timeout_max and peer.match_index < status.last_log_index:
            return MemberHealth(
                MemberState.STUCK,
                f"{name} is stuck: it answers, but has acknowledged nothing for {still:.0f} s; "
                f"{_log_text(peer, status)}",
            )
        if peer.peer in status.configuration.voter_union():
            if peer.progress == "snapshot" and self._sent_to(peer.peer)[0]:
                return MemberHealth(MemberState.CATCHING_UP, f"{name} is catching up: it needs a snapshot")
            if peer.progress == "snapshot" or peer.match_index < self._overdue():
                return MemberHealth(MemberState.CATCHING_UP, f"{name} is catching up: {_log_text(peer, status)}")
        return UP

    def _silence(self, peer: PeerStatus) -> str:
        """Return what is known of a member that does not answer."""
        is_connected = peer.peer in self._connected
        if peer.last_contact is not None:
            closed = "" if is_connected else "is not connected, and "
            return f"{closed}was last heard from {peer.last_contact:.1f} s ago"
        # A node sends nothing before its term is on its disk.
        causes = " (it may hang or be partitioned, or its disk may be full)" if is_connected else ""
        return f"was not heard from in this term{causes}"

    def _overdue(self) -> int:
        """Return the last log index as it was one longest election timeout ago, or when this node was elected.

        A voter without this entry cannot acknowledge a new entry in time.
        """
        now, at_election = self._clock(), self._node.term_start_index - 1
        if self._was_paused(now):
            return at_election
        known = (end for at, end in self._ends if at <= now - self._settings.election_timeout_max)
        return max(known, default=at_election)

    def _was_paused(self, now: float) -> bool:
        """Return whether this process did not run, so that it does not yet know what the members did."""
        return now - self._measured_at > 2 * self._watch_interval

    # Data directories.

    def note_admission(self, peer: NodeId, answer: Welcome | Rejected | None) -> None:
        """Note the answer to `peer`'s Hello, or why its own Welcome was refused (None: it was not)."""
        if isinstance(answer, Rejected) and answer.code == REJECT_INSTANCE:
            self._rejected.add(peer)
        elif not isinstance(answer, Rejected):
            self._rejected.discard(peer)

    # Events, and reports to the members.

    def forget(self) -> None:
        """Forget the observations of earlier terms. If this node leads now, begin to watch the members."""
        self._advances.clear()
        self._ends.clear()
        self._known.clear()
        self._faults.clear()
        leads = self._node.role is NodeRole.LEADER
        self._watch_at = self._clock() + self._settings.election_timeout_max if leads else NEVER

    def note_receiving(self, peer: NodeId) -> None:
        """Note that data is still arriving at `peer`, so it is not stuck."""
        self._advances.pop(peer, None)

    def attach_faults(
        self, messages: list[tuple[NodeId, AppendEntriesRequest]]
    ) -> list[tuple[NodeId, AppendEntriesRequest]]:
        """Return a leader's messages, with `receiver_fault` set for members that cannot detect their own fault."""
        faults = self._faults
        if not faults:
            return messages
        return [
            (peer, replace(message, receiver_fault=faults[peer]) if peer in faults else message)
            for peer, message in messages
        ]

    def watch(self, now: float) -> None:
        """Check every member twice in an election timeout, and record changes of their states.

        Called in each turn. This needs no timer, because a leader's heartbeats begin turns often enough.
        """
        if now < self._watch_at:
            return
        self._watch_at = max(self._watch_at + self._watch_interval, now)
        status = self._node.status()
        answering = self._heard_lately(status)
        self._measure(status, answering, now)
        member_health = self._judge(status, answering)
        for member in self._known.keys() - member_health.keys():
            del self._known[member]
        for member, health in member_health.items():
            if member != self._node.node_id:
                self._record(member, health)
        self._faults = {member: known.reason for member, known in self._known.items() if known.state in _TOLD}

    def _record(self, member: NodeId, health: MemberHealth) -> None:
        known = self._known.get(member, UP)
        if known.state is health.state:
            return
        term, name = self._node.current_term, self._address_book.name_of(member)
        if health.up:
            del self._known[member]
            self._events.emit("member.recovered", term, member=name, was=known.state.value)
        else:
            self._known[member] = health
            self._events.emit("member.impaired", term, member=name, state=health.state.value, reason=health.reason)

    def _measure(self, status: RaftStatus, answering: Set[NodeId], now: float) -> None:
        """Note which members have more of the log, or of a snapshot, than at the last check."""
        before, self._advances = self._advances, {}
        if self._was_paused(now):
            before = {}
            self._ends.clear()
        self._measured_at = now
        self._ends.append((now, status.last_log_index))
        for peer in status.peers:
            reached = (peer.match_index, *self._sent_to(peer.peer))
            old = before.get(peer.peer)
            waits = peer.peer in answering and peer.match_index < status.last_log_index
            stands_still = waits and old is not None and reached <= old.reached
            self._advances[peer.peer] = old if old is not None and stands_still else _Advance(reached, now)
