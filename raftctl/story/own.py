"""Reports what each node did and noticed: for `--node` and `--data-dir`, and if a majority's events are missing.

A node's events do not show what happened to the others. A silent leader was stopped, cut off or slow, and the
others may have elected the next one long ago. So a sentence names no cause that lies in another node. It says that
nobody could write only if the node led before and after.
"""

from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Final

from raftctl.story.activity import MOMENT_S, Doing, NodeSpans, Span, find_activities, times_outside
from raftctl.story.cases import CHANGE, Case, Cases
from raftctl.story.elections import LEADERSHIP
from raftctl.story.incident_texts import UNEXPLAINED, Story, about_members, about_stepping_down, lasting, tell
from raftctl.story.incidents import Incident, incident_of
from raftctl.story.outages import INF, LOOK_S, Outage, Outages, number_of
from raftctl.story.runs import Runs
from raftctl.story.timeline import CLOCKS_BEAR_S, added_times, seconds_of, with_names
from raftnode.config.values import rfc3339
from raftnode.wire.client import EventRecord

FINDS_S: Final = 2.5
"""How long a node may need to find the leader after a start or a pause, and how long it takes to stop."""


@dataclass(eq=False)
class _Search:
    """A time in which the node had no leader.

    Attributes:
        before: The leader before; empty: not known.
        after: The leader after; empty: none until the node's process ended, or until now.
    """

    node: str
    begun: float
    before: str
    ended: float = INF
    after: str = ""
    events: list[EventRecord] = field(default_factory=list)

    @property
    def leaders(self) -> str:
        """Which leader the node had before and after, as far as it had any."""
        before, after = (f"followed {name}" if name != self.node else "led" for name in (self.before, self.after))
        if not self.before or not self.after:
            return f"it {before} before" if self.before else ""
        if self.before == self.after:
            return f"it {before} before and after"
        return f"it {before} before and {after if self.node in (self.before, self.after) else self.after} after"

    def tell(self) -> Story:
        """Return the story of a search that no fault of the node itself explains."""
        when = f"since {rfc3339(self.begun)}" if self.ended == INF else f"for {lasting(self.ended - self.begun)}"
        code, why = about_stepping_down(self.node, self.events)
        parts = [why, f"{self.node} had no leader {when}", self.leaders]
        return Story(code, "; ".join(part for part in parts if part), why)


class _Searches:
    """Finds when the node had no leader."""

    def __init__(self) -> None:
        self.found: list[_Search] = []
        self.troubles: list[Case] = []
        """The troubles of the node as a leader, after which it still led."""
        self._leader = ""
        """The leader at the end of the last search; empty: it found none."""
        self._events: list[EventRecord] = []
        """The events since the last search or trouble."""
        self._search: _Search | None = None

    def take(self, event: EventRecord, at: float) -> None:
        """Take an event of LEADERSHIP."""
        if self._search is None and event.type in ("quorum.lost", "transfer.begun"):
            self._events = []
        self._events.append(event)
        if event.type == "leader.changed":
            leader = event.data.get("to")
            if self._search is None:
                before = str(event.data.get("from") or self._leader)
                self._begin(event.node, at - _lost_ago(self._events), before)
            if leader is not None:
                self.end(at, str(leader))
        elif self._search is None and event.type in ("quorum.recovered", "transfer.ended"):
            begins = self._events[0].type in ("quorum.lost", "transfer.begun")
            if begins and (event.type == "quorum.recovered" or event.data.get("outcome") == "failed"):
                begun = seconds_of(self._events[0])
                self.troubles.append(Case(event.node, begun, at, events=self._events, fault="contact"))
            self._events = []

    def start(self, node: str, at: float, ended: float) -> None:
        """Note that the node's process was started. The last one ended at `ended`."""
        self.end(ended)
        self._begin(node, at, self._leader)

    def end(self, at: float, leader: str = "") -> None:
        """End a search, if there is one."""
        if self._search is not None:
            self._leader = leader
            self._search.ended, self._search.after = max(at, self._search.begun), leader
            self._search.events, self._events, self._search = self._events, [], None

    def finish(self) -> None:
        """Keep the events of a search that has not ended."""
        if self._search is not None:
            self._search.events = self._events

    def _begin(self, node: str, at: float, before: str) -> None:
        self._search = _Search(node, at, before)
        self.found.append(self._search)


def _lost_ago(events: Sequence[EventRecord]) -> float:
    """Return how long before the last event the node had lost its leader, or its majority if it led."""
    silent = number_of(events[-1], "silent_seconds")
    # A leader that hands over led until then, even if it had nothing to commit for a moment.
    powerless = (seconds for event in events if (seconds := number_of(event, "no_writes_seconds") or 0.0) >= LOOK_S)
    return next(powerless, 0.0) if silent is None else silent


def find_own_incidents(events: Iterable[EventRecord]) -> list[Incident]:
    """Return the incidents in each node's events, oldest first. They have the codes of `find_incidents()`."""
    by_node: dict[str, list[EventRecord]] = {}
    for event in with_names(events):
        by_node.setdefault(event.node, []).append(event)
    return sorted((found for own in by_node.values() for found in _incidents_of(own)), key=lambda found: found.start)


def unproved_times(events: Iterable[EventRecord]) -> list[tuple[float, float]]:
    """Return the times in which these events do not show that writes were possible.

    Only a leader that commits shows that. A follower also follows a leader whose majority cannot store entries.
    """
    runs, outages = Runs(), Outages()
    for event in events:
        at = seconds_of(event)
        runs.take(event, at)
        outages.take(event, at, runs.ran_until(event.node) if event.type == "node.started" else INF)
    return times_outside(outages.proved())


def _incidents_of(events: Sequence[EventRecord]) -> list[Incident]:
    """Return the incidents in one node's events."""
    runs, searches, outages = Runs(), _Searches(), list[Outage]()
    cases = Cases(runs, added_times(events))
    connected, paused, is_removed = dict[str, list[float]](), -INF, False
    for event in events:
        at = seconds_of(event)
        runs.take(event, at)
        if event.type == "node.paused":
            paused = at
        elif event.type in ("member.impaired", "quorum.lost") and at - paused < CLOCKS_BEAR_S:
            # It has heard from nobody because its own process did not run.
            continue
        if event.type in LEADERSHIP:
            if not is_removed:
                searches.take(event, at)
            if event.type == "leader.changed" and event.data.get("to") is not None:
                cases.leader_elected(at, event.term)
            continue
        match event.type:
            case "node.removed":
                # It cannot find a leader any more, which is normal.
                is_removed = True
                searches.end(at)
            case "peer.connected":
                connected.setdefault(str(event.data.get("peer")), []).append(at)
            case "writes.resumed":
                since = at - (number_of(event, "after_seconds") or 0.0)
                outages.append(Outage(since, at, node=event.node, event=event))
            case "node.started" if not is_removed:
                searches.start(event.node, at, runs.gaps(event.node)[-1].ended)
            case "node.stopped" | "node.failed":
                searches.end(at)
        cases.take(event, at)
    searches.finish()
    found = _with_outages(cases.found + searches.troubles, outages)
    return _told(events, found, searches.found, connected)


def _with_outages(cases: list[Case], outages: Iterable[Outage]) -> list[Case]:
    """Add each outage to the node's trouble at that time, or make a case of it."""
    for outage in outages:
        node, event = outage.node, outage.event
        case = next((case for case in cases if _may_explain(case, outage)), None)
        if case is None:
            case = Case(node, outage.begun, outage.ended, fault="contact")
            cases.append(case)
        case.outages.append(outage)
        if case.fault == "contact":
            # A leader notices the loss of its majority seconds later.
            case.begun = min(case.begun, outage.begun)
        case.events += [event] if event is not None else []
    return cases


def _may_explain(case: Case, outage: Outage) -> bool:
    """Whether a case is what the leader noticed during an outage, or its own fault with which the outage began."""
    if case.kind or case.node != outage.node or case.last + CLOCKS_BEAR_S < outage.begun:
        return False
    if case.fault == "contact":
        return case.begun <= outage.ended + CLOCKS_BEAR_S
    is_own = outage.event is not None and outage.event.data.get("cause") == "node"
    return is_own and case.begun <= outage.begun + CLOCKS_BEAR_S


def _told(
    events: Sequence[EventRecord],
    cases: Sequence[Case],
    searches: Iterable[_Search],
    connected: Mapping[str, Sequence[float]],
) -> list[Incident]:
    """Return the incidents. A search belongs to the fault of the node that explains it."""
    positions = {event.cursor: position for position, event in enumerate(events)}
    known = [(outage.begun - MOMENT_S, outage.ended + MOMENT_S) for case in cases for outage in case.outages]
    blind = times_outside([*times_outside(unproved_times(events)), *known])
    nodes = {event.node for event in events}
    faults = [case for case in cases if case.node in nodes and case.fault in ("run", "pause", "slow", "full")]
    explained: dict[Case, list[_Search]] = {}
    found: list[Incident] = []
    alone: list[_Search] = []
    for search in searches:
        if (cause := next((case for case in faults if _explains(case, search)), None)) is not None:
            explained.setdefault(cause, []).append(search)
        elif search.before or search.ended - search.begun > FINDS_S:
            alone.append(search)
    for case in cases:
        by = next((s for s in alone if s.before == s.node != case.node and _is_within(case, s)), None)
        if by is not None and not case.kind:
            # The node itself had lost the others.
            by.events += case.events
            continue
        story = _about_contact(case, nodes, connected) or _about_news(case) or tell(case, nodes)
        if story is None:
            continue
        # The events of other nodes may have the cause.
        story = story._replace(text=story.text.replace(f"; {UNEXPLAINED}", ""))
        during = explained.get(case, [])
        case.events += [event for search in during for event in search.events]
        if during and not case.open:
            whole = replace(during[-1], before=during[0].before)
            if whole.before and whole.after and whole.before != whole.after:
                story = story._replace(text=f"{story.text}; {whole.leaders}")
        # If the leader still committed when it reported a member, a later doubt belongs to another incident.
        reported = seconds_of(case.events[0])
        unproved = [times for times in blind if case.node in nodes or times[0] <= reported < times[1]]
        found.append(replace(incident_of(case, story, positions, unproved), elections=_elections(during)))
    for search in alone:
        last = search.ended if search.ended < INF else seconds_of(events[-1])
        case = Case(search.node, search.begun, last, events=search.events, fault="contact")
        incident = incident_of(case, search.tell(), positions, blind)
        found.append(replace(incident, elections=_elections([search]), away_seconds=0.0, is_over=search.ended < INF))
    return found


def _explains(fault: Case, search: _Search) -> bool:
    """Whether a search is an effect of a fault. Being near to it in time is not enough."""
    if search.begun < fault.begun - FINDS_S or search.ended > fault.last + FINDS_S:
        return False
    if fault.fault == "run":
        # A leader that is being stopped hands over first.
        hands_over = any(event.data.get("by") == "shutdown" for event in search.events)
        return (hands_over or fault.begun <= search.begun) and search.begun <= fault.last
    # A follower with a full disk keeps its leader.
    return search.ended >= fault.begun and (fault.fault != "full" or search.before == search.node)


def _elections(searches: Iterable[_Search]) -> int:
    """Return how many leaders the node found that were not the leader before."""
    return sum(search.after not in ("", search.before) for search in searches)


def _is_within(case: Case, search: _Search) -> bool:
    return search.begun - FINDS_S <= case.begun and case.last <= search.ended + FINDS_S


def _about_contact(case: Case, nodes: Collection[str], connected: Mapping[str, Sequence[float]]) -> Story | None:
    """Return that the node had no contact with another one, if its case says no more than that."""
    if case.node in nodes or any(event.type not in ("member.impaired", "member.recovered") for event in case.events):
        return None
    if case.fault != "contact" or case.events[0].data.get("state") != "down":
        return None
    text = f"{case.events[0].node}, which led, had no contact with {case.node}"
    if case.open:
        return Story("node.unreachable", f"{text} since {rfc3339(case.begun)}")
    if not case.recovered_at or case.events[0].term != case.events[-1].term:
        return Story("node.unreachable", f"{text}; no event says for how long")
    # The leader notices a little later that the member is up.
    again = [at for at in connected.get(case.node, ()) if case.begun < at < case.recovered_at]
    return Story("node.unreachable", f"{text} for about {lasting(max(again, default=case.recovered_at) - case.begun)}")


def _about_news(case: Case) -> Story | None:
    """Return the changes of a member that the node did not make itself. It may have learned of them much later."""
    if case.kind != CHANGE or all(event.data.get("client") for event in case.events):
        return None
    story = about_members(case, with_times=False)
    return story._replace(text=f"{case.events[0].node} learned that {story.text}")


def find_own_activities(events: Iterable[EventRecord]) -> list[NodeSpans]:
    """Return what one node did, and which leaders it followed. Its events show nothing else about the others."""
    found = find_activities(events)
    for other in found:
        if other.is_missing:
            other.spans[:] = [s if s.doing is Doing.LEADS else Span(s.begun, Doing.UNKNOWN) for s in other.spans]
    return found
