"""Groups events into cases: one node's trouble, or one member's change, from the first sign to the end.

Several faults of one node may overlap. Each is a separate case with a beginning and an end. runs.py shows how they end
if the node's process ends.
"""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final

from raftctl.story.elections import Election, Way
from raftctl.story.others import Others
from raftctl.story.outages import INF, LOOK_S, Outage
from raftctl.story.runs import Downtime, Runs, ends_run, heard_ago, lasted_until
from raftctl.story.timeline import CLOCKS_BEAR_S, without_id
from raftnode.config.event_types import MEMBER_CHANGES
from raftnode.wire.client import EventRecord

JOIN_S: Final = 5.0
"""How long after the last event of a case another event still belongs to it."""

REPEAT_S: Final = 90.0
"""The same for events that are repeated once a minute, and for a change of a member that completes the one before."""

_COMPLETES: Final = {
    "member.promoted": "member.added",
    "member.undrained": "member.drained",
    "member.removed": "member.changed",
}
"""Changes of a member that complete an earlier one."""

APART_S: Final = 1.0
"""A leader that follows its successor sooner than this was not cut off."""

_OWN: Final = frozenset({"node.stopped", "node.failed", "node.started", "node.paused", "node.impaired"}) | {
    "node.recovered",
    "storage.full",
    "storage.recovered",
    "storage.slow",
    "events.not_saved",
    "leader.unreachable",
}
_HELD_UP: Final = ("node.paused", "node.started", "node.stopped", "node.failed", "storage.full", "storage.slow")
"""Events that explain why a leader could not work, other than a network cut."""

_OF_OTHERS: Final = {"member.impaired": "member", "member.recovered": "member", "node.refused": "peer"}
"""Events about another node than the one that recorded them, with the field that names that node."""

CHANGE: Final = "change"

_FAULTS: Final = {
    "node.stopped": "run",
    "node.failed": "run",
    "node.started": "run",
    "node.paused": "pause",
    "storage.slow": "slow",
    "storage.full": "full",
    "storage.recovered": "full",
    "events.not_saved": "full",
}
"""The faults of a node's own events. All other events are about its contact with the other nodes."""

_BEGINS: Final = frozenset(
    {"node.stopped", "node.failed", "node.started", "node.paused", "member.impaired", "storage.full"}
)
"""Events that begin a new case unless one is open, even if they follow the last one at once."""

_LASTED: Final = ("seconds", "fsync_seconds", "silent_seconds")
"""The fields that say how long before an event something began."""

_OPENS: Final = {
    "node.stopped": "stopped",
    "node.failed": "stopped",
    "member.impaired": "impaired",
    "storage.full": "full",
}
_CLOSES: Final = {"node.started": "stopped", "member.recovered": "impaired", "storage.recovered": "full"}


@dataclass(eq=False)
class Case:
    """Events that belong together.

    Attributes:
        node: The node that they are about; empty: the whole cluster.
        begun: When it began, in seconds, which may be before the first event.
        last: When the last event was.
        open: The states that have not ended: "stopped", "impaired" or "full".
        fault: The kind of a node's trouble: "run", "pause", "slow", "full", "apart" (it knew no
            leader, although one led) or "contact" (what others noticed).
        elections: The elections that followed from it.
        outages: The times when it made writes impossible, although the leader stayed.
        is_removed: Whether the node was removed before it was well again.
    """

    node: str
    begun: float
    last: float
    events: list[EventRecord] = field(default_factory=list)
    open: set[str] = field(default_factory=set)
    elections: list[Election] = field(default_factory=list)
    outages: list[Outage] = field(default_factory=list)
    is_removed: bool = False
    others: Others = field(default_factory=Others)
    """The other nodes that could not help while it made writes impossible."""
    kind: str = ""
    """Empty: a node's trouble. CHANGE: a member's change."""
    unconfirmed: float = float("-inf")
    """When a leader was elected that has not reported yet whether the node is still impaired."""
    away: float = 0.0
    """How many seconds its process was missing; 0: it was not, or no event shows since when."""
    refused_at: float = INF
    """When others first refused the node."""
    recovered_at: float = 0.0
    """When a leader last said that the node was up again."""
    lasted: dict[str, float] = field(default_factory=dict)
    """The states that have ended, named as in `open`, and how many seconds they lasted."""
    ran_before: bool = False
    """Whether the node had already run before its first start, with another data directory."""
    was_member: bool = False
    """Whether a member of this name was removed before the node was started."""
    fault: str = ""
    """Empty: it is about the whole cluster, or `kind` says what it is."""
    resumes_until: float = -INF
    """Until when a full disk counts as the same one, although the node's process or the leader has changed."""
    gaps: Sequence[Downtime] = ()
    """When the node's process did not run."""
    parts: list[tuple[float, float]] = field(default_factory=list)
    """The times in which the node knew no leader, although one led, oldest first."""
    outlasts_leader: bool = False
    """Whether the last of `parts` ends because the leader was lost, and not because the node found it."""
    moved_to: str = ""
    """The address that the member was given when its trouble began; empty: it was not moved then."""
    _since: dict[str, float] = field(default_factory=dict)

    @property
    def cut_off(self) -> float:
        """How many seconds a running leader was cut off from the others; 0: it was not, or no event shows it."""
        election = self.elections[0] if self.elections else None
        if election is None or election.handed_over or election.asked or election.absent or self.having(*_HELD_UP):
            return 0.0
        if election.winner == election.before or len(self.others.down) + len(self.others.full) > 1:
            return 0.0
        begun = self._lost_at
        if election.is_untold and election.outage is None:
            # The nodes with known events were away when it was lost.
            return 0.0
        if election.is_untold:
            ended = election.followed_at if election.followed_at < INF else 0.0
            return max(0.0, ended - begun)
        # The old leader may follow the next one even if its own messages do not arrive there.
        follows_late = APART_S <= election.followed_at - election.won < INF
        reached_at = election.reached_at if election.reached_at < INF else election.followed_at
        ended = reached_at if follows_late else self.recovered_at
        return max(0.0, lasted_until(self.gaps, begun, ended) - begun)

    @property
    def _lost_at(self) -> float:
        """When its leader was lost."""
        election = self.elections[0]
        return election.outage.begun if election.outage else election.begun

    @property
    def absence(self) -> float:
        """How many seconds the node was away: its process did not run, or it was cut off; 0: no event shows it."""
        paused = [event.data.get("seconds") for event in self.having("node.paused")]
        if self.away or paused:
            return self.away + sum(seconds for seconds in paused if isinstance(seconds, int | float))
        lost_leader = any(event.data.get("from") is not None for event in self.having("leader.changed"))
        return self.cut_off or (self.lasting if lost_leader and not (self.elections or self.outlasts_leader) else 0.0)

    @property
    def is_away_longer(self) -> bool:
        """Whether the node's process may have ended before the others could notice it."""
        return any(gap.is_least and self.begun <= gap.started <= self.last for gap in self.gaps)

    @property
    def times(self) -> tuple[float, float]:
        """When it began and ended, in seconds; infinity: it has not ended."""
        if self.open:
            return self.begun, INF
        return self.begun, self.last if len(self.parts) > 1 else self.begun + (self.cut_off or self.lasting)

    @property
    def lasting(self) -> float:
        """How many seconds it lasted, as far as events show it, without the times in which the node had a leader."""
        if len(self.parts) > 1:
            return sum(lasted_until(self.gaps, begun, ended) - begun for begun, ended in self.parts)
        ended = self.last if self.fault == "run" else lasted_until(self.gaps, self.begun, self.last)
        return ended - self.begun

    @property
    def is_refused_late(self) -> bool:
        """Whether the node was refused only after its trouble had begun, so that the refusal is not the cause."""
        effects = [*(e.won for e in self.elections), *(outage.begun for outage in self.all_outages)]
        return min(effects, default=self.begun + CLOCKS_BEAR_S) < self.refused_at < INF

    @property
    def all_outages(self) -> list[Outage]:
        """When it made writes impossible."""
        return [*(election.outage for election in self.elections if election.outage), *self.outages]

    def opens(self, what: str, at: float) -> None:
        """Note that something has begun, or still lasts."""
        if what not in self.open and at <= self.resumes_until:
            self.lasted.pop(what, None)
            self._since[what], self.resumes_until = self.begun, -INF
        self.open.add(what)
        self._since.setdefault(what, at)

    def closes(self, what: str, at: float) -> None:
        """Note that it has ended, if it had begun."""
        self.open.discard(what)
        if what in self._since:
            self.lasted[what] = self.lasted.get(what, 0.0) + at - self._since.pop(what)

    @property
    def ended_with_run(self) -> bool:
        """Whether the node's process ended while its disk was full, and the next one had room."""
        return ends_run(self.gaps, self.last)

    def interrupt(self, ended: float, resumed: float) -> None:
        """Note that a full disk is not recorded any more since `ended`, unless it is again soon after `resumed`."""
        if "full" in self.open:
            self.closes("full", ended)
            self.last, self.resumes_until = ended, resumed + JOIN_S

    def is_near(self, begun: float, ended: float) -> bool:
        """Whether a time overlaps with this case, or nearly."""
        return self.begun - JOIN_S <= ended and (bool(self.open) or self.last + JOIN_S >= begun)

    def add_part(self, begun: float, ended: float) -> None:
        """Add a time in which the node knew no leader."""
        joined: list[tuple[float, float]] = []
        for since, until in sorted([*self.parts, (begun, ended)]):
            if joined and since <= joined[-1][1]:
                since, until = joined[-1][0], max(until, joined.pop()[1])
            joined.append((since, until))
        self.parts = joined

    def having(self, *types: str) -> list[EventRecord]:
        """Return its events of these types."""
        return [event for event in self.events if event.type in types]


class Cases:
    """Sorts events into cases. Takes them in one order."""

    def __init__(self, runs: Runs, added: Mapping[str, float]) -> None:
        """`added`: when each member was added."""
        self.found: list[Case] = []
        self.stopping: dict[str, float] = {}
        """When a leader began to stop, which takes seconds if no other node takes over."""
        self._latest: dict[tuple[str, str, str], Case] = {}
        """The latest case by the node, the kind, and the fault."""
        self._apart: dict[str, list[Case]] = {}
        """Each node's cases of the fault "apart"."""
        self._runs, self._added = runs, added
        self._removed: set[str] = set()
        self._removals: dict[str, list[float]] = {}
        """When members were removed, even if they were added again."""
        self._changes: dict[tuple[str, str, str], Case] = {}
        """The case of each change of a member, by the member, the type and the index."""
        self._connected: dict[str, float] = {}
        """When another node first connected to each node."""
        self._seen: dict[str, float] = {}
        """When each node was first known to run."""
        self._term = 0
        """The term of the newest leader."""
        self._elected = INF
        """When it was elected."""

    def take(self, event: EventRecord, at: float) -> None:
        """Add an event that is not part of an election. Routine events belong to no case."""
        data = event.data
        if event.type != "node.started":
            self._seen.setdefault(event.node, at)
        if event.type == "member.impaired" and event.term < self._term:
            # Ignore a former leader that does not know yet that the others have left it.
            return
        is_unheard = data.get("state") == "down" and heard_ago(event) is None
        if is_unheard and any(self._runs.is_full(node, at) for node in (event.node, str(data.get("member")))):
            # A leader that cannot store its term has not asked anybody yet, and such a member cannot answer.
            return
        if event.type in _OWN:
            self.add(event.node, event, at)
        elif event.type in _OF_OTHERS:
            # A new member may dial its own address, because the earlier member of its name had it.
            if (node := str(data.get(_OF_OTHERS[event.type]))) != event.node:
                self.add(node, event, at)
        elif event.type in MEMBER_CHANGES:
            self._take_change(event, at)
        elif event.type == "peer.connected":
            self._connected.setdefault(str(data.get("peer")), at)
        elif event.type == "peer.disconnected":
            # A connection that never broke may be that of the process that is about to record its start.
            peer = str(data.get("peer"))
            self._seen.setdefault(peer, self._connected.get(peer, at))

    def add(self, node: str, event: EventRecord, at: float, kind: str = "") -> None:
        """Add an event to the latest case of a node, or begin a new one. Each kind and fault has separate cases."""
        begun = _begun(event, at)
        if event.type == "member.impaired" and event.data.get("state") == "down" and heard_ago(event) is None:
            # The leader has not heard from the member since it began to lead it.
            since = self._elected if event.term == self._term else INF
            begun = min(begun, max(since, self._added.get(node, -INF)))
        if event.type == "node.stopped":
            begun = self.stopping.get(node, at)
        is_first = event.data.get("after") == "first"
        # By their own clocks, the others may have been connected to the node just before.
        ran_before = self._seen.get(node, at) < at - CLOCKS_BEAR_S
        if event.type == "node.started":
            self._end_run(node)
            self.stopping.pop(node, None)
            if not is_first or ran_before:
                begun = self._runs.gaps(node)[-1].ended
            elif (contact := self._latest.get((node, "", "contact"))) is not None:
                # It was a member before its first start, so what others missed until now does not count.
                # A refusal does: it was that of another process with its name.
                contact.begun = min(at, contact.refused_at)
                contact.last = contact.last if contact.having("node.refused") else at
        fault = "" if kind else _fault(event)
        case = self._latest.get((node, kind, fault))
        if case is None or not self._joins(case, event, at):
            case = self._begin(Case(node, begun, at, kind=kind, fault=fault, gaps=self._runs.gaps(node)))
        case.begun, case.last = min(case.begun, begun), max(case.last, at)
        case.events.append(event)
        case.closes(_CLOSES.get(event.type, ""), at)
        if event.type in _OPENS and node not in self._removed:
            # Events may be the first thing that a full disk does not take.
            since = case.begun if fault == "full" and not case.lasted else at
            case.opens("full" if fault == "full" else _OPENS[event.type], since)
        if event.type in ("member.impaired", "member.recovered"):
            self._judged(node, event, at)
        if event.type == "member.recovered":
            case.recovered_at = at
        if event.type == "node.refused":
            case.refused_at = min(case.refused_at, at)
        if event.type == "node.started":
            case.away += at - begun
            if is_first:
                case.ran_before = ran_before
                case.was_member = node in {without_id(removed) for removed in self._removals}
            self._seen.setdefault(node, at)

    def _take_change(self, event: EventRecord, at: float) -> None:
        """Add a change of a member. The other nodes record it too, some much later."""
        member = str(event.data.get("member"))
        change = member, event.type, str(event.data.get("index"))
        if change in self._changes:
            self._changes[change].events.append(event)
            return
        self.add(member, event, at, CHANGE)
        self._changes[change] = self._latest[member, CHANGE, ""]
        self._member_changed(member, event.type, at)

    def _joins(self, case: Case, event: EventRecord, at: float) -> bool:
        """Return whether an event belongs to the latest case of its kind."""
        if case.kind == CHANGE:
            is_next = any(earlier.type == _COMPLETES.get(event.type) for earlier in case.events)
            return at - case.last <= (REPEAT_S if is_next else JOIN_S)
        repeats = event.type == case.events[-1].type == "node.refused"
        patience = REPEAT_S if repeats else JOIN_S
        begins = event.type in _BEGINS and not (case.fault == "full" and event.type == "member.impaired")
        # If the new leader has heard from the node, the earlier trouble had ended.
        has_answered = heard_ago(event) is not None and _begun(event, at) > case.unconfirmed + LOOK_S
        return (
            bool(case.open)
            or (at - case.unconfirmed <= JOIN_S and not has_answered)
            or at <= case.resumes_until
            or (at - case.last <= patience and (not begins or not case.having(*_BEGINS)))
        )

    def _judged(self, node: str, event: EventRecord, at: float) -> None:
        """Add a leader's report about a node. A node is in one state at a time, so an earlier state has ended."""
        contact, full = (self._latest.get((node, "", fault)) for fault in ("contact", "full"))
        is_up = event.type == "member.recovered"
        if contact is not None and "impaired" in contact.open and (is_up or event.data.get("state") == "full"):
            contact.closes("impaired", at)
            contact.last = contact.recovered_at = at
        if full is not None and is_up and not full.having("storage.full"):
            full.closes("full", at)

    def _end_run(self, node: str) -> None:
        """End the states of a node's process when it ends."""
        if (case := self._latest.get((node, "", "full"))) is not None:
            gap = self._runs.gaps(node)[-1]
            case.interrupt(gap.ended, gap.started)

    def _member_changed(self, member: str, change: str, at: float) -> None:
        """End a member's cases when it is removed, because no later event will show a recovery."""
        if change == "member.added":
            self._removed.discard(member)
        elif change == "member.removed":
            self._removed.add(member)
            self._removals.setdefault(member, []).append(at)
            for fault in ("run", "full", "contact"):
                case = self._latest.get((member, "", fault))
                if case is not None and case.open:
                    case.open.clear()
                    case.last, case.is_removed = at, True

    def finish(self, missing: Iterable[str], at: float) -> None:
        """Note that the events end. A leader that was just elected has not reported yet which nodes are still down."""
        for node in missing:
            case = self._latest.get((node, "", "contact"))
            if case is not None and max(case.last, at - JOIN_S) < case.unconfirmed:
                case.opens("impaired", at)

    def add_way(self, way: Way) -> Case:
        """Add what a node did while it knew no leader although there was one. This may have been long ago."""
        begun = min(way.begun, *(_begun(event, at) for event, at in zip(way.events, way.times, strict=True)))
        removed_at = next((at for at in self._removals.get(way.node, []) if at >= way.times[-1]), INF)
        ended = max(way.times[-1], min(way.until, removed_at))
        # A start that finds the leader at once belongs to that start alone, however near the next one is.
        is_start = way.before is None and ended <= way.since + CLOCKS_BEAR_S and way.events[-1].type == "leader.changed"
        near = [] if is_start else self._apart.setdefault(way.node, [])
        case = next((c for c in reversed(near) if c.is_near(begun, ended)), None)
        if case is None:
            case = self._begin(Case(way.node, begun, ended, fault="apart", gaps=self._runs.gaps(way.node)))
            near.append(case)
        case.begun, case.last = min(case.begun, begun), max(case.last, ended)
        case.events += way.events
        case.add_part(begun, ended)
        if way.is_open and removed_at < INF:
            case.last, case.is_removed = removed_at, True
        elif way.is_open:
            case.open.add("impaired")
        return case

    def _begin(self, case: Case) -> Case:
        """Add a new case, which becomes the latest one unless it is old."""
        self.found.append(case)
        latest = self._latest.get((case.node, case.kind, case.fault))
        if latest is None or latest.last <= case.last:
            self._latest[case.node, case.kind, case.fault] = case
        return case

    def leader_elected(self, leader: str, at: float, term: int) -> None:
        """Note that there is a new leader, which will report again which members are impaired."""
        if term > self._term:
            self._term, self._elected = term, at
        for case in self._latest.values():
            if "impaired" in case.open:
                case.closes("impaired", at)
                case.unconfirmed = at
            elif "full" in case.open and not case.having("storage.full"):
                case.interrupt(at, at)
        if (own := self._latest.get((leader, "", "contact"))) is not None:
            # It has answered, so a later report about it is of another fault.
            own.unconfirmed = -INF


def _fault(event: EventRecord) -> str:
    """Return which fault an event is about: the node's process, its disk, or its contact with the others."""
    is_full = "full" in (event.data.get("state"), event.data.get("was"))
    return "full" if is_full and event.type.startswith("member.") else _FAULTS.get(event.type, "contact")


def _begun(event: EventRecord, at: float) -> float:
    """Return when the state that an event records began."""
    lasted = next((event.data[name] for name in _LASTED if name in event.data), heard_ago(event))
    return at - lasted if isinstance(lasted, int | float) and 0 <= lasted <= at else at
