"""Finds changes of the leader in the events of all nodes.

The events of each node show its way from one leader to the next:

    n1   no leader: n3 was last heard from 1.7 s ago, pre_candidate, candidate, elected, leads term 4
    n2   n3 no longer leads, follows n1 in term 4

Ways that lead to the same term are one election. If a way ends at the leader where it began, or much later than the
others', it is not an election, but a problem of that node.
"""

from dataclasses import dataclass, field
from typing import Final

from raftctl.story.outages import Outage
from raftctl.story.runs import SILENT_S
from raftctl.story.timeline import CLOCKS_BEAR_S, number_of, seconds_of
from raftnode.wire.client import EventRecord
from raftnode.wire.codes import RoleCause, role_cause

LATE_S: Final = 5.0
"""How long after an election a node may learn of it and still belong to it."""

UNKNOWN: Final = -1
"""Stands for the term of a leader that was elected before the first event."""

LEADERSHIP: Final = frozenset(
    {
        "role.changed",
        "leader.changed",
        "leader.ready",
        "transfer.begun",
        "transfer.ended",
        "transfer.requested",
        "quorum.lost",
        "quorum.recovered",
    }
)


@dataclass(eq=False)
class Election:
    """The events from the loss of one leader to the first entry that the next one committed.

    Attributes:
        before: The leader before; empty: none, as far as the events show.
        winner: The new leader; empty: none, in the time that the events cover.
        term: The winner's term; 0: there is no winner.
        won: When it was won, in seconds; `begun` and `last` are the times of its beginning and of its last event.
        absent: The other nodes whose processes did not run when the leader before lost its majority.
        asked: The operator's change of the leader before, such as "demoted", if that is why it no longer leads.
        was_closed: Whether the leader before handed over, and closed its connections then.
        was_gone: Whether its connections had ended before the others gave it up. A handover comes before that.
        followed_at: When the leader before followed the next one; infinity: no event shows that it did.
        reached_at: When a message from the others first reached it after that.
        is_untold: Whether the events of the leader before are missing: `followed_at` is then when others saw it again.
        resumed: The only node that missed the leader before, if it did so right after a pause of its own; else empty.
        outage: The time without a leader that could commit; None: the events do not show one.
    """

    begun: float
    last: float
    before: str = ""
    winner: str = ""
    term: int = 0
    won: float = float("inf")
    outage: Outage | None = None
    absent: list[str] = field(default_factory=list)
    asked: str = ""
    was_closed: bool = False
    was_gone: bool = False
    followed_at: float = float("inf")
    reached_at: float = float("inf")
    is_untold: bool = False
    resumed: str = ""
    events: list[EventRecord] = field(default_factory=list)
    newcomers: list[str] = field(default_factory=list)
    """The nodes that had known no leader since their start."""
    ways: list["Way"] = field(default_factory=list)

    def add(self, way: "Way") -> None:
        """Add a node's way to the election."""
        if way.before is None:
            self.newcomers.append(way.node)
        self.events += way.events
        self.ways.append(way)
        if way.node == self.before:
            self.begun = min(self.begun, way.times[0])
        self.last = max(self.last, way.times[-1])

    def split(self, lost_at: float) -> list["Way"]:
        """Remove and return the ways that began before the leader was lost, because only those nodes had lost it."""
        alone = []
        for way in self.ways:
            early = sum(at < lost_at for at in way.times)
            is_early = bool(early) and way.times[0] < lost_at - CLOCKS_BEAR_S
            if is_early and way.before is not None and way.node != self.before and early < len(way.times):
                alone.append(Way(way.node, way.before, way.since, way.events[:early], way.times[:early]))
                way.events, way.times = way.events[early:], way.times[early:]
        if alone:
            gone = {event.cursor for way in alone for event in way.events}
            self.events = [event for event in self.events if event.cursor not in gone]
            self.begun = min(way.times[0] for way in self.ways)
        return alone

    @property
    def heard_until(self) -> float:
        """When a node last heard from the leader before, at the latest when the election began."""
        silences = ((e, number_of(e, "silent_seconds")) for e in self.events if e.data.get("from") == self.before)
        return min(self.begun, max((seconds_of(e) - s for e, s in silences if s is not None), default=self.begun))

    @property
    def handed_over(self) -> bool:
        """Whether the leader before asked the next one to take over."""
        return any(event.type in ("transfer.begun", "transfer.requested") for event in self._earlier)

    @property
    def may_be_planned(self) -> bool:
        """Whether it was or may have been a handover, whose reason only missing events could show."""
        if self.handed_over:
            return bool(self.winner) and self.transfer is None
        is_told = any(event.node in (self.before, self.winner) for event in self.events)
        silences = [s for event in self.events if (s := number_of(event, "silent_seconds")) is not None]
        return bool(self.winner and silences) and not (is_told or self.was_gone) and max(silences) < SILENT_S

    @property
    def _earlier(self) -> list[EventRecord]:
        """Its events until it was won. A later transfer is the winner's, or that of a leader that was cut off."""
        earlier = (event for event in self.events if not self.term or event.term < self.term)
        # The election may include a leader in between, whose transfer says nothing about the leader before.
        earlier = (e for e in earlier if e.type != "transfer.begun" or self.before in ("", e.node))
        # By another clock, the transfer may seem later. The winner's own events show whether it was asked.
        own = {event.type for event in self.events if event.node == self.winner}
        may_be_asked = not own or "transfer.requested" in own
        return [e for e in earlier if seconds_of(e) <= self.won or (may_be_asked and e.data.get("to") == self.winner)]

    @property
    def transfer(self) -> EventRecord | None:
        """The event of a leader that handed over on request, or because no node could reach it; else None."""
        begun = (event for event in self._earlier if event.type == "transfer.begun")
        return next((event for event in begun if event.data.get("by") != "shutdown"), None)


@dataclass
class Way:
    """The way of one node from a leader to the next, with the times of the events in seconds."""

    node: str
    before: tuple[str, int] | None
    """The leader that it followed, and the term, which may be UNKNOWN; None: it has followed none since its start."""
    since: float = float("-inf")
    """When the node was started, if it has followed none."""
    events: list[EventRecord] = field(default_factory=list)
    times: list[float] = field(default_factory=list)
    until: float = float("-inf")
    """When the node's process ended, if it had found no leader by then."""
    resumes: float = float("inf")
    """When the node's last process ended, if that had found no leader either."""
    has_resumed: bool = False
    """Whether the node leads, and has committed again after it reported the loss of its majority."""

    @property
    def begun(self) -> float:
        """Since when the node had no leader. If it finds a leader right after its start, it had not lost one."""
        return self.resumes if self.times[-1] > self.since + CLOCKS_BEAR_S else self.times[0]

    @property
    def still_leads(self) -> bool:
        """Whether the node leads, although it may have lost its majority."""
        leads = self.before is not None and self.before[0] == self.node
        return leads and all(event.type in ("quorum.lost", "quorum.recovered") for event in self.events)

    @property
    def is_open(self) -> bool:
        """Whether the node has lost its leader, runs, and has found none since."""
        changes = [event.data.get("to") for event in self.events if event.type == "leader.changed"]
        return self.until < self.times[0] and bool(changes) and changes[-1] is None

    def add(self, event: EventRecord, at: float) -> None:
        """Add an event."""
        self.events.append(event)
        self.times.append(at)


class Elections:
    """Takes the events of LEADERSHIP, and which nodes were started, in one order.

    Attributes:
        found: The elections by their terms.
        follows: When each node came to know a leader.
    """

    def __init__(self) -> None:
        self.found: dict[int, Election] = {}
        self.follows: dict[str, list[float]] = {}
        self._ways: dict[str, Way] = {}
        self._vain: list[Way] = []
        self._unseen: dict[int, tuple[str, float]] = {}
        """The leaders whose elections no event shows, by term, and when a node first followed each."""
        self._past: list[Way] = []
        """The reports of leaders about a lost majority that was back before they stopped leading."""

    def started(self, node: str, at: float, ended: float) -> None:
        """Note that a node was started and follows no leader. Its last process ended at `ended`."""
        way = self._ways.get(node)
        if way is not None:
            way.until = ended
            self._vain.append(way)
        self._ways[node] = Way(node, None, at, resumes=ended if way is not None and way.events else at)

    def resumed(self, node: str) -> None:
        """Note that a leader can commit again. It may record only seconds later that it has its majority back."""
        if (way := self._ways.get(node)) is not None and way.events and way.still_leads:
            way.has_resumed = True

    def take(self, event: EventRecord, at: float) -> Way | None:
        """Add an event. Returns the way that ends with it, if that is not part of an election."""
        node, data = event.node, event.data
        way = self._ways.setdefault(node, Way(node, ("", UNKNOWN)))
        if role_cause(event) in (RoleCause.MEMBERS, RoleCause.RESTART):
            return None
        if event.type == "leader.ready" or (event.type == "quorum.recovered" and not way.events):
            self._add_to_won(event)
            return None
        if way.has_resumed and event.type != "quorum.recovered":
            self._past.append(way)
            way = self._ways[node] = Way(node, way.before)
        way.add(event, at)
        if event.type == "leader.changed":
            if data.get("from") is not None and way.before == ("", UNKNOWN):
                way.before = str(data["from"]), UNKNOWN
            if data.get("to") is not None:
                self.follows.setdefault(node, []).append(at)
                self._ways[node] = Way(node, (str(data["to"]), event.term))
                return self._end(way, str(data["to"]), event.term)
        elif event.type == "quorum.recovered" or data.get("outcome") == "failed":
            self._ways[node] = Way(node, way.before)
            return way
        return None

    def finish(self) -> tuple[list[Election], list[Way]]:
        """Return all elections, including failed tries, and the ways that are not part of one.

        The last elections are those without a winner yet.
        """
        strays = list(self._past)
        found = sorted(self.found.values(), key=lambda election: election.begun)
        open_: dict[str, Election] = {}
        for way in [*self._vain, *self._ways.values()]:
            if not way.events:
                continue
            before = way.before[0] if way.before else ""
            later = (election for election in found if not way.before or way.before[1] < election.term)
            election = next((election for election in later if way.times[0] <= election.won + LATE_S), None)
            if election is None or election.begun > way.times[-1]:
                # The leader until the next election, or the present one, led during this time.
                leader = (self._leader or self._found_since(way)) if election is None else election.before
                if way.still_leads or (leader not in ("", way.node) and before in ("", leader)):
                    strays.append(way)
                    continue
            if election is None and (election := self._unseen_after(way)) is not None:
                found = sorted([*found, election], key=lambda election: election.begun)
            election = election or open_.setdefault(before, Election(way.times[0], way.times[-1], before))
            election.add(way)
        return found + list(open_.values()), strays

    def _unseen_after(self, way: Way) -> Election | None:
        """Return the election of a leader that nodes only found after their start, if it replaced that of `way`."""
        before, since = way.before or ("", UNKNOWN)
        for term, (leader, at) in sorted(self._unseen.items()):
            if UNKNOWN < since < term and way.times[0] <= at and term not in self.found:
                return Election(way.times[0], at, before, leader, term, at)
        return None

    @property
    def _leader(self) -> str:
        """The leader after the last event, as far as its own events show; empty: none."""
        return next((node for node, way in self._ways.items() if way.still_leads), "")

    def _found_since(self, start: Way) -> str:
        """Return the leader that another node has found since a node was started without one; empty: none."""
        ways = (way for way in self._ways.values() if start.before is None and not way.events)
        return next((way.before[0] for way in ways if way.before and self._knows_since(way) > start.since), "")

    def _knows_since(self, way: Way) -> float:
        return max(self.follows.get(way.node, []), default=float("-inf"))

    def _end(self, way: Way, leader: str, term: int) -> Way | None:
        at, election = way.times[-1], self.found.get(term)
        if way.before == (leader, term) or (way.before == (leader, UNKNOWN) and election is None):
            return way
        if election is None:
            # The winner's own events come first. If they are missing, it may have led long before this node's start.
            if way.before is None and leader != way.node:
                self._unseen.setdefault(term, (leader, at))
                return way
            before = way.before[0] if way.before else ""
            election = self.found[term] = Election(way.times[0], at, before, leader, term, at)
        elif at > election.won + LATE_S or (way.before is None and way.since > election.won):
            return way
        elif way.before and not election.before:
            election.before = way.before[0]
        election.add(way)
        return None

    def _add_to_won(self, event: EventRecord) -> None:
        election = self.found.get(event.term)
        if election is not None:
            election.events.append(event)
