"""Finds incidents in the events of all nodes, each with its cause and its effects.

    events about one node, see cases.py                   ->  a case       \
                                                                            }  ->  an incident, with a sentence
    events about a change of the leader, see elections.py ->  an election  /

Each sentence rests on events (incident_texts.py). If no event has the cause, the sentence says so.
"""

from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Final

from raftctl.story.activity import NodeSpans, blind_times, without_known_leader
from raftctl.story.cases import JOIN_S, Case, Cases
from raftctl.story.elections import LEADERSHIP, Election, Elections
from raftctl.story.incident_texts import Story, no_witness, tell, tell_repeated
from raftctl.story.others import Contacts, Others
from raftctl.story.outages import INF, LOOK_S, Outage, Outages, stopping_since
from raftctl.story.runs import Runs, heard_ago
from raftctl.story.timeline import (
    CLOCKS_BEAR_S,
    added_times,
    missing_nodes,
    node_id_of,
    number_of,
    reconnections,
    seconds_of,
    with_names,
    with_plain_names,
    without_id,
)
from raftnode.config.event_types import MEMBER_CHANGES
from raftnode.config.values import rfc3339
from raftnode.wire.client import EventRecord
from raftnode.wire.codes import RoleCause, electors, role_cause

REPEATS_MIN: Final = 3
REPEATS_APART_S: Final = 60.0
"""If a node keeps losing the leadership for the same reason, each time within this time, it is one incident."""

FINDS_S: Final = 2.0
"""How long a node may need to find the leader after a start or a pause, without another cause."""

LONG_S: Final = 4.0
"""If it takes so long until another node has taken over, other voters were missing."""

MEASURED_S: Final = 0.3
"""How exactly it is known when a process stopped running."""

CLOSES_S: Final = 0.5
"""How soon after its successor's election a stopping leader closes its connections."""

SIGNS: Final = LEADERSHIP | {"member.impaired", "member.recovered"}
"""Events that nodes record about each other without knowing the cause."""

_ANSWERS: Final = (RoleCause.HIGHER_TERM, RoleCause.LOST, RoleCause.PRE_VOTE, RoleCause.ELECTED)
"""Causes of a new role that come from other nodes' messages."""

_ASKED: Final = {"member.changed": "demoted", "member.removed": "removed", "member.drained": "drained"}
"""Changes after which a member no longer leads."""


@dataclass(frozen=True)
class Incident:
    """Something that an operator should know, with the events that prove it.

    Attributes:
        start: When it began, as RFC 3339. That may be before its first event.
        end: When its last event was.
        code: The kind of incident: see `find_incidents()`.
        node: The node that it is about; empty: the whole cluster.
        text: What happened, in a sentence.
        cause: The cause, without numbers; empty: no event shows it.
        elections: How many leaders were elected because of it.
        unplanned_at: When those of them were won that cannot have been a stopping leader's or an unexplained handover.
        is_over: Whether events show that it has ended.
        events: In their order.
        outages: When it made writes impossible.
        is_blind: Whether there may have been other such times, because the events of the nodes that know are missing.
        away_seconds: How long the node did not run, or was cut off; 0: no event shows it.
    """

    start: str
    end: str
    code: str
    node: str
    text: str
    cause: str
    elections: int
    is_over: bool
    events: tuple[EventRecord, ...]
    outages: tuple[Outage, ...] = ()
    away_seconds: float = 0.0
    is_blind: bool = False
    unplanned_at: tuple[float, ...] = ()


def find_incidents(events: Sequence[EventRecord]) -> list[Incident]:
    """Return the incidents, oldest first. `events` has those of all nodes in one order, see timeline.py.

    They have the times of a right clock, see `with_right_times()`. The codes:

        cluster.started     the first leader was elected
        leader.elected      no event shows who led before
        leader.lost         a leader was lost while its process ran, or no event shows why
        leader.transferred  a leader handed over because it was asked to, or because nobody could connect to it
        transfer.failed     it could not
        leader.unreachable  clients could hardly reach the leader
        leader.flapping     a node lost the leadership again and again for the same reason, and its process did not end
        quorum.lost         a majority of the voters was missing

        node.restarted, node.stopped, node.crashed, node.failed     its process ended
        node.started, node.restored     its first start
        node.wiped          it was started without the data that it had
        writes.stopped      a leader could commit nothing for a moment, and no other event says more
        node.paused, node.unreachable, node.impaired, node.refused, storage.full, storage.slow
        events.not_saved, members.changed
    """
    events = with_names(events)
    cases = _sort(events)
    heard = {without_id(event.node) for event in events}
    positions = {event.cursor: position for position, event in enumerate(events)}
    found: list[tuple[Case, Story]] = []
    for case in sorted(cases, key=lambda case: case.begun):
        story = tell(case, heard)
        if story is not None:
            found.append((case, story))
    blind = unknown_times(events, [outage for case, _ in found for outage in case.all_outages])
    missing = missing_nodes(events)
    return [incident_of(case, story, positions, blind, missing) for case, story in _join_repeated(found)]


def unknown_times(events: Sequence[EventRecord], outages: Sequence[Outage]) -> list[tuple[float, float]]:
    """Return the times in which only the missing events could show whether anybody could write."""
    return [times for times in blind_times(events) if not _is_known(*times, outages)] if missing_nodes(events) else []


def unseen_times(activities: Sequence[NodeSpans], outages: Sequence[Outage]) -> list[tuple[float, float]]:
    """Return the times in which a node without events may have led. Only a leader records that it cannot commit."""
    until = max((activity.missing_until for activity in activities), default=-INF)
    unseen = ((begun, min(ended, until)) for begun, ended in without_known_leader(activities) if begun < until)
    return [times for times in unseen if not _is_known(*times, outages)]


def _is_known(begun: float, ended: float, outages: Iterable[Outage]) -> bool:
    """Whether writes are known to have been impossible all the time."""
    return any(o.begun <= begun + CLOCKS_BEAR_S and ended <= o.ended + CLOCKS_BEAR_S for o in outages)


def outages_of(incidents: Iterable[Incident]) -> list[Outage]:
    """Return when writes were impossible, oldest first."""
    return sorted((o for incident in incidents for o in incident.outages), key=lambda outage: outage.begun)


def _sort(events: Sequence[EventRecord]) -> list[Case]:
    """Return the cases, each with the elections that it caused. An election without a cause becomes a case."""
    removed, left, paused = set[str](), set[str](), dict[str, float]()
    elections, runs, outages, departures = Elections(), Runs(), Outages(), Departures()
    renewed = reconnections(events)
    cases = Cases(runs, added_times(events))
    for event in events:
        at = seconds_of(event)
        runs.take(event, at)
        if event.type == "node.removed":
            removed.add(event.node)
            left.add(event.node)
        if event.node not in left:
            outages.take(event, at, runs.gaps(event.node)[-1].ended if event.type == "node.started" else INF)
        if event.cursor not in renewed:
            departures.take(event, at)
        if event.type == "member.removed":
            removed.add(str(event.data.get("member")))
        elif event.type == "member.added":
            removed.discard(str(event.data.get("member")))
        if event.type == "node.paused":
            paused[event.node] = at
        if (since := stopping_since(event, at)) is not None:
            cases.stopping[event.node] = since
        if event.type in LEADERSHIP:
            if event.node in removed:
                # A removed node cannot find a leader, which is normal, and does not know what the members do.
                continue
            is_leader = runs.leader_of(event.node) == event.node
            if event.type == "quorum.lost" and is_leader and at - paused.get(event.node, -INF) < CLOCKS_BEAR_S:
                # It has heard from nobody because its own process did not run.
                continue
            known = len(elections.found)
            way = elections.take(event, at)
            if way is not None:
                cases.add_way(way)
            if len(elections.found) > known:
                cases.leader_elected(elections.found[event.term].winner, at, event.term)
            continue
        if event.type == "writes.resumed":
            elections.resumed(event.node)
        if event.type == "node.started":
            elections.started(event.node, at, runs.gaps(event.node)[-1].ended)
        cases.take(event, at)
    held, strays = elections.finish()
    for way in strays:
        cases.add_way(way)
    missing = missing_nodes(events)
    cases.finish(missing, max(map(seconds_of, events[-1:]), default=INF))
    without_writes = outages.found(missing)
    # An election without a winner has no term yet.
    lost_at = {o.term: o.begun for o in without_writes if (o.term or o.ended == INF) and not o.since_unknown}
    _part(cases, held, lost_at)
    for election in held:
        departures.explain(election)
        if not election.is_untold:
            election.followed_at = _next(elections.follows.get(election.before, []), election.won)
    _note_moves(cases.found, [event for event in events if event.type == "member.updated"])
    joined = _join(cases.found, held, runs, lost_at)
    return _without_signs(_with_outages(joined, without_writes, Contacts(events, missing, runs)))


def _part(cases: Cases, elections: Iterable[Election], lost_at: Mapping[int, float]) -> None:
    """Make cases of the nodes that lost a leader alone, while it could still commit."""
    for election in elections:
        for way in election.split(lost_at.get(election.term, -INF) if election.term else -INF):
            way.until = lost_at[election.term]
            cases.add_way(way).outlasts_leader = True
    cases.found.sort(key=lambda case: case.begun)


def _note_moves(cases: Sequence[Case], moves: Sequence[EventRecord]) -> None:
    """Note which members lost their contact just when they were moved: they may not listen at the new address."""
    for move in moves:
        for case in cases:
            is_about = case.node == move.data.get("member") and case.fault in ("contact", "apart") and case.events
            if is_about and case.begun - CLOCKS_BEAR_S <= seconds_of(move) <= seconds_of(case.events[0]):
                case.moved_to = case.moved_to or str(move.data.get("address"))


class Departures:
    """Finds out why leaders no longer led: an operator changed them, or they were stopped."""

    def __init__(self) -> None:
        self._names: dict[str, str] = {}
        """The names of members by id, because after a removal the others record only the id."""
        self._changes: dict[str, list[tuple[float, EventRecord]]] = {}
        self._closed: dict[str, list[float]] = {}
        self._unconnected: set[tuple[str, str]] = set()
        """Each node with a peer whose connection to it has ended."""
        self._dropped: set[str] = set()
        """The cursors of the events with which nodes gave up a leader whose connection had ended before."""
        self._seen: dict[str, list[float]] = {}
        """When others saw a node take part. Voters are recorded by id."""
        self._reached: dict[str, list[float]] = {}
        """When each node was in contact with another one."""
        self._first: dict[str, float] = {}
        """When each node's own events begin."""
        self._resumed: dict[str, list[float]] = {}
        """When each node's pauses ended."""

    def take(self, event: EventRecord, at: float) -> None:
        """Take an event."""
        data = event.data
        self._first.setdefault(event.node, at)
        self._names.setdefault(str(node_id_of(event)), event.node)
        for node in _taking_part(event):
            self._seen.setdefault(node, []).append(at)
        for node in _in_contact(event):
            self._reached.setdefault(node, []).append(at)
        if event.type in MEMBER_CHANGES:
            self._names[str(data.get("id"))] = member = str(data.get("member"))
            if event.type in _ASKED:
                self._changes.setdefault(member, []).append((at, event))
        elif event.type == "node.paused":
            self._resumed.setdefault(event.node, []).append(at)
        elif event.type == "peer.disconnected":
            self._closed.setdefault(str(data.get("peer")), []).append(at)
            self._unconnected.add((event.node, str(data.get("peer"))))
        elif event.type == "peer.connected":
            self._unconnected.discard((event.node, str(data.get("peer"))))
        elif event.type == "leader.changed" and (event.node, str(data.get("from"))) in self._unconnected:
            self._dropped.add(event.cursor)

    def explain(self, election: Election) -> None:
        """Add what happened to the leader before this election."""
        before = election.before = self._names.get(election.before, election.before)
        begun, won = election.begun - JOIN_S, min(election.won, election.last) + JOIN_S
        # Only changes that the leader committed itself count. A lost leader is removed later, by the next one.
        changes = [e for at, e in self._changes.get(before, []) if begun <= at <= won and e.term < election.term]
        if changes and (election.handed_over or changes[-1].type != "member.drained"):
            election.asked = _ASKED[changes[-1].type]
        election.reached_at = _next(self._reached.get(before, []), election.won)
        closed_by = min(election.won, election.last) + CLOSES_S
        election.was_closed = _next(self._closed.get(before, []), election.begun) <= closed_by
        losses = [e for e in election.events if e.type == "leader.changed" and e.data.get("from") == before]
        election.was_gone = bool(losses) and all(loss.cursor in self._dropped for loss in losses)
        if len(losses) == 1 and (silent := number_of(losses[0], "silent_seconds")) is not None:
            node, at = losses[0].node, seconds_of(losses[0])
            if _next(self._resumed.get(node, []), at - silent - MEASURED_S) <= at:
                election.resumed = node
        if before and self._first.get(before, INF) > election.won:
            # If a node's disk was replaced, its earlier events are missing.
            names = [before, *(number for number, name in self._names.items() if name == before)]
            election.is_untold = True
            election.followed_at = min(_next(self._seen.get(name, []), election.won) for name in names)


def _taking_part(event: EventRecord) -> list[str]:
    """Return the other nodes that an event shows as running, by name, or by id if they voted."""
    data = event.data
    match event.type:
        case "leader.changed" if data.get("to") not in (None, event.node):
            return [str(data["to"])]
        case "role.changed" if data.get("now") == "leader":
            return [str(voter) for voter in electors(event) if voter != node_id_of(event)]
        case "peer.connected":
            return [str(data.get("peer"))]
        case "member.recovered":
            return [str(data.get("member"))]
    return []


def _in_contact(event: EventRecord) -> list[str]:
    """Return the nodes that an event shows in contact with another one."""
    if event.type == "peer.connected":
        return [event.node, str(event.data.get("peer"))]
    is_led = event.type == "leader.changed" and event.data.get("to") not in (None, event.node)
    return [event.node] if is_led or role_cause(event) in _ANSWERS else []


def _next(times: Sequence[float], at: float) -> float:
    """Return the first of these times, oldest first, that is not before `at`; infinity: there is none."""
    index = bisect_left(times, at)
    return times[index] if index < len(times) else INF


class _Causes:
    """The cases of one node that may explain what others noticed, oldest first."""

    def __init__(self) -> None:
        self._cases: list[tuple[float, float, Case]] = []
        self._latest: list[float] = []
        """For each case: the latest end of all cases up to it."""

    def add(self, case: Case) -> None:
        """Add a case that began after the others."""
        since, until = case.times
        self._cases.append((since, until, case))
        self._latest.append(max([until, *self._latest[-1:]]))

    def during(self, begun: float, ended: float) -> Iterator[tuple[float, float, Case]]:
        """Give the cases that overlap with this time, or ended shortly before it, with their times."""
        index = bisect_right(self._cases, ended, key=lambda found: found[0])
        while index and self._latest[index - 1] + JOIN_S >= begun:
            index -= 1
            if self._cases[index][1] + JOIN_S >= begun:
                yield self._cases[index]


def _without_signs(cases: list[Case]) -> list[Case]:
    """Merge cases that nodes only noticed about each other into the case that explains them."""
    causes: dict[str, _Causes] = {}
    for case in sorted(cases, key=lambda case: case.begun):
        if case.fault in ("run", "pause", "slow", "full", "apart") or case.cut_off:
            causes.setdefault(case.node, _Causes()).add(case)
        elif case.others.apart:
            for node in {node for pair in case.others.apart for node in pair}:
                causes.setdefault(node, _Causes()).add(case)
        elif not case.node:
            # All nodes were started again: that is why others had missed them.
            for node in dict.fromkeys(event.node for event in case.having("node.started")):
                causes.setdefault(node, _Causes()).add(case)
    found, outages = [], [(outage, case) for case in cases for outage in case.outages]
    for case in cases:
        is_sign = not (case.kind or case.elections or case.outages)
        cause = (_cause_of_signs(case, causes) or _reported_outage(case, outages)) if is_sign else None
        if cause is None:
            found.append(case)
        else:
            cause.events += case.events
    return found


def _reported_outage(case: Case, outages: Iterable[tuple[Outage, Case]]) -> Case | None:
    """Return the case of an outage, if `case` is only the leader's late report of that outage."""
    if any(event.type not in ("quorum.lost", "quorum.recovered") for event in case.events):
        return None
    return next((cause for o, cause in outages if o.node == case.node and o.begun <= case.begun <= o.ended), None)


def _cause_of_signs(case: Case, causes: Mapping[str, _Causes]) -> Case | None:
    """Return the case that explains most of a case that has only SIGNS; None if much of its time stays unexplained."""
    if any(event.type not in SIGNS for event in case.events):
        return None
    about = {case.node, *(event.node for event in case.events), *(str(e.data.get("from")) for e in case.events)}
    begun, ended = case.times
    explained, longest, found = begun, -INF, None
    near = (known for node in sorted(about & causes.keys()) for known in causes[node].during(begun, ended))
    for since, until, cause in sorted(near, key=lambda known: known[0]):
        if cause is case or (case.fault == "apart" and cause.fault in ("full", "apart")):
            continue
        # After a start, a node may need some time to find the leader, and to be reached by the others.
        reach = until + (FINDS_S if case.fault == "apart" and cause.fault != "contact" else JOIN_S)
        if reach >= begun and since <= explained + CLOCKS_BEAR_S:
            explained = max(explained, reach)
            if min(reach, ended) - max(since, begun) > longest:
                longest, found = min(reach, ended) - max(since, begun), cause
    return found if explained >= ended else None


def _with_outages(cases: list[Case], outages: Iterable[Outage], contacts: Contacts) -> list[Case]:
    """Add each outage to the first election in it, or to the case nearest to its beginning."""
    elections = {election.term: (case, election) for case in cases for election in case.elections}
    for outage in outages:
        # An election without a winner has no term yet.
        if (outage.term or outage.ended == INF) and (found := elections.get(outage.term)):
            # A leader that never committed anything did not end the outage, and its loss did not begin it.
            vain = [(c, e) for c, e in elections.values() if outage.begun + LOOK_S < e.won < found[1].begun]
            case, election = min([found, *vain], key=lambda known: known[1].won)
            election.outage = outage
            has_no_majority = any(role_cause(e) == RoleCause.CHECK_QUORUM for e in election.events + case.events)
            case.others = _others(cases, contacts, election.before, outage, has_no_majority=has_no_majority)
            if has_no_majority:
                election.absent = list(case.others.down)
            elif (election.handed_over or election.asked) and outage.seconds < LONG_S:
                case.others = Others()
            is_same = case.node == election.before and abs(outage.begun - case.begun) < LOOK_S
            if not outage.since_unknown and (is_same or outage.begun < case.begun):
                case.begun = outage.begun
            continue
        about = [case for case in cases if _may_explain(case, outage)]
        if not about:
            about = [Case(outage.node, outage.begun, outage.begun if outage.event is None else outage.ended)]
            cases += about
        known = {case.node for case in about if case.fault in ("run", "pause")}
        about = [case for case in about if case.fault != "contact" or case.node not in known]
        nearest = min(about, key=lambda case: (outage.event not in case.events, abs(case.begun - outage.begun)))
        others, event = _others(cases, contacts, nearest.node, outage), outage.event
        is_older = nearest.node not in ("", outage.node) and nearest.begun < outage.begun - CLOCKS_BEAR_S
        if is_older and not any(others) and event is not None and event.type == "writes.resumed":
            # Writes had gone on without that node, so something else stopped them.
            nearest = Case(outage.node, outage.begun, outage.ended)
            others = _others(cases, contacts, outage.node, outage)
            cases.append(nearest)
        nearest.outages.append(outage)
        nearest.others = others
        if event is not None and event.type != "leader.changed" and event not in nearest.events:
            nearest.events.append(event)
    return cases


def _others(
    cases: Iterable[Case], contacts: Contacts, node: str, outage: Outage, *, has_no_majority: bool = False
) -> Others:
    """Return the other nodes than `node` that could not help during an outage, and why.

    `has_no_majority`: `node` led, and had no answer from a majority.
    """
    down, full, silent = set[str](), set[str](), set[str]()
    for case in cases:
        if case.kind or case.node in ("", node):
            continue
        if any(_covers(begun, ended, outage) for begun, ended in _absences(case)):
            down.add(case.node)
        elif case.fault == "full" and _covers(*case.times, outage):
            full.add(case.node)
        elif case.node in contacts.missing and _is_reported(case) and _covers(*case.times, outage):
            silent.add(case.node)
    pairs = contacts.lost(outage, down | full)
    silent |= {other for pair in pairs for other in pair if other in contacts.missing and other != node}
    apart = [pair for pair in pairs if not silent & {*pair}]
    if has_no_majority:
        silent |= contacts.missed({*down, *silent, *(other for pair in apart for other in pair if other != node)})
    return Others(sorted(down), sorted(full - down), sorted(silent), apart)


def _is_reported(case: Case) -> bool:
    """Whether a leader reported that the node did not answer. A lost leader may have been back unnoticed."""
    return case.fault == "contact" and bool(case.having("member.impaired"))


def _covers(begun: float, ended: float, outage: Outage) -> bool:
    """Whether a time includes half of an outage, or its beginning for more than a moment."""
    common = min(ended, outage.ended) - max(begun, outage.begun)
    return common > outage.seconds / 2 or (begun <= outage.begun + MEASURED_S and common > MEASURED_S / 2)


def _absences(case: Case) -> Iterator[tuple[float, float]]:
    """Give the times in which a node's process did not run."""
    yield from ((gap.ended, gap.started) for gap in case.gaps)
    for event in case.having("node.paused"):
        until = seconds_of(event)
        yield until - (number_of(event, "seconds") or 0.0), until
    if "stopped" in case.open:
        yield case.begun, INF


def _may_explain(case: Case, outage: Outage) -> bool:
    """Whether a case may explain an outage under one leader: a case of that leader, or of the voters that it missed."""
    if outage.event in case.events:
        # If a node follows the leader again, this ends an outage, but does not explain it.
        return outage.event.type != "leader.changed"
    cause = "" if outage.event is None else outage.event.data.get("cause")
    is_first_start = all(event.data.get("after") == "first" for event in case.events)
    is_good_news = all(event.type == "member.recovered" for event in case.events)
    # A full disk may be reported late. Other faults seem to begin late only by a wrong clock.
    is_dated = case.fault != "full"
    return (
        not (case.kind or is_first_start or is_good_news)
        and (not cause or (case.node == outage.node) == (cause == "node"))
        and case.begun <= max(outage.ended, (outage.begun if is_dated else outage.ended) + CLOCKS_BEAR_S)
        and (bool(case.open) or case.last >= outage.begun - CLOCKS_BEAR_S)
    )


def _join(cases: list[Case], elections: Sequence[Election], runs: Runs, lost_at: Mapping[int, float]) -> list[Case]:
    """Add each election to the case that caused it, or make a new case of it. `lost_at`: when writes had stopped."""
    found = dict.fromkeys(cases)
    about: dict[str, list[Case]] = {}
    for case in cases:
        if not case.kind:
            about.setdefault(case.node, []).append(case)
    elected: dict[str, float] = {}
    for election in elections:
        cause: Case | None = None
        if election.before:
            # A fault that had ended when the leader was elected is not why it was lost.
            led_since = elected.get(election.before, -INF)
            faults = [case for case in about.get(election.before, []) if case.open or case.last >= led_since]
            cause = _find_cause(faults, election, lost_at.get(election.term, election.begun))
        elif starts := [run for node in election.newcomers if (run := _last_run(about.get(node, []), election))]:
            # If a node's end had other effects, or writes went on without it, each end stays a separate incident.
            since = lost_at.get(election.term, -INF) - CLOCKS_BEAR_S
            if not any(case.elections or case.begun < since for case in starts):
                cause = _together(starts)
                for case in starts:
                    found.pop(case, None)
        if cause is None:
            gaps = runs.gaps(election.before)
            # Without its own events and an outage, only the others' last contact dates the loss.
            is_undated = election.is_untold and election.term not in lost_at
            begun = election.heard_until if is_undated else election.begun
            cause = Case(election.before, begun, election.last, fault="contact", gaps=gaps)
        found[cause] = None
        elected[election.winner] = election.won
        cause.elections.append(election)
        if cause.fault not in ("pause", "slow", "full"):
            cause.begun = min(cause.begun, election.begun)
    return list(found)


def _is_in_time(case: Case, at: float) -> bool:
    """Whether a leader's fault may have caused its loss at this time."""
    if case.fault == "contact" and case.having("member.impaired"):
        # If another leader had missed it before, it has been back since.
        return seconds_of(case.having("member.impaired")[-1]) >= at
    if case.fault == "apart" and case.having("leader.changed") and case.times[1] < at:
        # It had found a leader again before it was elected itself.
        return False
    is_dated = case.fault in ("pause", "slow", "full") or bool(case.away or case.having("node.stopped"))
    return not is_dated or case.begun <= at + LOOK_S + MEASURED_S


def _around(cases: Sequence[Case], election: Election) -> tuple[Sequence[Case], Sequence[Case]]:
    """Return the cases that began before an election was won, and those that began soon after it, oldest first."""
    index = bisect_right(cases, election.won, key=lambda case: case.begun)
    return cases[:index], cases[index : bisect_right(cases, election.won + JOIN_S, key=lambda case: case.begun)]


def _last_run(cases: Sequence[Case], election: Election) -> Case | None:
    """Return the last start of a node before an election was won; None: there is none."""
    return next((case for case in reversed(_around(cases, election)[0]) if case.fault == "run"), None)


def _find_cause(cases: Sequence[Case], election: Election, lost_at: float) -> Case | None:
    """Return the case that explains why the previous leader was replaced; None if none does. `cases`: oldest first."""
    if election.asked:
        return None
    # The case of a full disk explains why that leader handed over.
    if election.transfer is not None and election.transfer.data.get("by") != "disk":
        return None
    latest, later = _around([case for case in cases if _is_in_time(case, lost_at)], election)
    # The others may have started to look for a leader later than the old leader noticed its loss.
    begun = min([lost_at, election.begun, *(way.times[0] for way in election.ways if way.node == election.before)])
    lasted = [case for case in latest if case.open or case.last >= begun - CLOCKS_BEAR_S]
    # A leader that stops hands over first, and the next leader needs some time to see that the last one is missing.
    signs = {"member.impaired"} if election.was_closed or not election.handed_over else set[str]()
    signs |= {"node.stopped"} if election.handed_over else set()
    if not election.handed_over:
        # If the next leader has heard from it, it was back, and what follows is another fault.
        later = [case for case in later if heard_ago(case.events[0]) is None]
    found = [*lasted, *(case for case in later if case.events[0].type in signs)]
    by_disk = any(e.data.get("by") == "disk" or role_cause(e) == RoleCause.FULL_DISK for e in election.events)
    # Prefer cases with a cause to those that others only noticed.
    known = [case for case in found if case.fault not in ("apart", "contact")]
    return max(known or found, key=lambda case: ((case.fault == "full") == by_disk, case.begun), default=None)


def _together(cases: Sequence[Case]) -> Case:
    """Return one case of the whole cluster, without elections."""
    whole = Case("", min(case.begun for case in cases), max(case.last for case in cases))
    whole.away = max(case.away for case in cases) if all(case.away for case in cases) else 0.0
    for case in cases:
        whole.events += case.events
        whole.open |= case.open
        whole.ran_before |= case.ran_before
    return whole


def _join_repeated(found: list[tuple[Case, Story]]) -> list[tuple[Case, Story]]:
    """Merge repeated losses of the leadership by one node for the same reason into one incident."""
    runs: dict[tuple[str, Story], list[list[tuple[Case, Story]]]] = {}
    for case, story in found:
        asked = any(
            e.asked or (e.transfer and e.transfer.data.get("by") in ("operator", "drain")) for e in case.elections
        )
        asked = asked or any(election.may_be_planned for election in case.elections)
        if not case.elections or asked or not case.node or case.having("node.stopped", "node.failed", "node.started"):
            continue
        same = runs.setdefault((case.node, story._replace(text="")), [])
        if same and case.begun - same[-1][-1][0].last <= REPEATS_APART_S:
            same[-1].append((case, story))
        else:
            same.append([(case, story)])
    for run in (run for same in runs.values() for run in same if len(run) >= REPEATS_MIN):
        parts = dict.fromkeys(case for case, _ in run)
        found = [item for item in found if item[0] not in parts]
        whole = _together(list(parts))
        whole.node = run[0][0].node
        whole.elections = [election for case in parts for election in case.elections]
        whole.outages = [outage for case in parts for outage in case.outages]
        found.append((whole, tell_repeated(run)))
    return sorted(found, key=lambda item: item[0].begun)


def incident_of(
    case: Case,
    story: Story,
    positions: Mapping[str, int],
    blind: Sequence[tuple[float, float]] = (),
    missing: Sequence[str] = (),
) -> Incident:
    """Return a case as an incident. `blind`: when only the `missing` nodes know whether anybody could write."""
    events = case.events + [event for election in case.elections for event in election.events]
    # A leader that is cut off may step down after the next one was elected.
    stepped_down = (seconds_of(e) for e in events if e.node == case.node and role_cause(e) == RoleCause.CHECK_QUORUM)
    last = max([case.last, *(election.last for election in case.elections), *stepped_down])
    is_first_start = story.code in ("node.started", "node.restored")
    is_trouble = bool(events) and not (case.kind or case.all_outages or is_first_start)
    is_blind = is_trouble and any(begun <= last and ended > case.begun for begun, ended in blind)
    unknown = f"; {no_witness(missing)}" if is_blind else ""
    return Incident(
        start=rfc3339(case.begun),
        end=rfc3339(last),
        code=story.code,
        node=without_id(case.node),
        text=without_id(story.text + unknown),
        cause=without_id(story.cause),
        elections=sum(bool(election.winner) for election in case.elections),
        is_over=not case.open and all(election.winner for election in case.elections),
        events=tuple(with_plain_names(event) for event in sorted(events, key=lambda event: positions[event.cursor])),
        outages=tuple(case.all_outages),
        away_seconds=case.absence,
        is_blind=is_blind,
        unplanned_at=tuple(e.won for e in case.elections if e.winner and not e.may_be_planned),
    )
