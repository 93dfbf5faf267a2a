"""Finds what each node did at each time: it led, followed, looked for a leader, or was absent.

This comes mostly from the node's own events. If they are missing, the others' events show whether it led, and whether
they could connect to it.
"""

import enum
from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import pairwise
from typing import Final, NamedTuple

from raftctl.story.outages import INF, stopping_since
from raftctl.story.runs import SILENT_S, Runs, heard_ago
from raftctl.story.timeline import (
    CLOCKS_BEAR_S,
    LATE_S,
    added_times,
    number_of,
    reconnections,
    seconds_of,
    with_names,
    without_id,
)
from raftnode.wire.client import EventRecord
from raftnode.wire.codes import RoleCause, role_cause

MOMENT_S: Final = 0.001

UNNOTICED_S: Final = 2.0
"""How long followers may need to notice that their leader is silent."""

_POWERLESS: Final = (RoleCause.CHECK_QUORUM, RoleCause.FULL_DISK, RoleCause.PAUSED)


class Doing(enum.StrEnum):
    """What a node does. The value is its sign in a picture."""

    LEADS = "L"
    FOLLOWS = "-"
    SEEKS = "?"
    ABSENT = "."
    UNKNOWN = " "


class Span(NamedTuple):
    """What a node did from `begun` until the next span begins."""

    begun: float
    doing: Doing


class Untold(NamedTuple):
    """A time in which a node's process ended, and the leader that it had followed."""

    begun: float
    ended: float
    leader: str


@dataclass(eq=False)
class NodeSpans:
    """The spans of one node in order.

    Attributes:
        missing_until: Until when its own events are missing, and only the others' are known; infinity: all of them.
        untold: The times in which its process ended, if no event shows when: from its last event to its next start.
        stops: When it began to stop while it led. It took no writes from then on.
    """

    node: str
    spans: list[Span]
    missing_until: float = -INF
    untold: list[Untold] = field(default_factory=list)
    stops: list[float] = field(default_factory=list)

    def note(self, at: float, doing: Doing) -> None:
        """Add what the node does from a moment on."""
        while self.spans and self.spans[-1].begun >= at:
            self.spans.pop()
        if not self.spans or self.spans[-1].doing is not doing:
            self.spans.append(Span(at, doing))

    @property
    def is_missing(self) -> bool:
        """Whether all of its own events are missing."""
        return self.missing_until == INF

    @property
    def latest(self) -> Doing:
        """What the node does after its last event."""
        return self.spans[-1].doing if self.spans else Doing.UNKNOWN


def find_activities(events: Iterable[EventRecord], now: float = INF) -> list[NodeSpans]:
    """Return what each node did, by name. `events` are those of all nodes in one order, as they were at `now`."""
    events = with_names(events)
    heard = {event.node for event in events}
    told = {node for node, first in {e.node: e.type for e in reversed(events)}.items() if first != "node.started"}
    """The nodes whose own events have begun. They know best what they did."""
    found: dict[str, NodeSpans] = {}
    contacts, runs = _Contacts(), Runs()
    paused: dict[str, float] = {}
    """Until when a node's process last did not run. What it missed until then says nothing about others."""
    added, renewed = added_times(events), reconnections(events)
    left: set[str] = set()
    """The nodes that know that they were removed. They do not know what the members do."""
    term = 0
    """The term of the newest leader."""
    reported: dict[str, int] = {}
    """The members that a leader has reported as down, with its term."""

    def activity(node: str) -> NodeSpans:
        return found.setdefault(node, NodeSpans(node, [], -INF if node in heard else INF))

    for event in events:
        at = seconds_of(event)
        own = activity(event.node)
        runs.take(event, at)
        told.add(event.node)
        if event.type == "node.started":
            _add_start(own, runs, event)
        else:
            _take_own(own, event, at)
        contacts.take(event, at, runs)
        if event.type == "node.paused":
            paused[event.node] = at
        has_paused = at - paused.get(event.node, -INF) < CLOCKS_BEAR_S
        if event.type == "member.impaired" and has_paused:
            continue
        if event.type == "node.removed":
            left.add(event.node)
            for other in found.values():
                if other.is_missing and other.spans:
                    # The members have just closed their connections to this node.
                    begun = other.spans[-1].begun
                    other.note(begun if at - begun < CLOCKS_BEAR_S else at, Doing.UNKNOWN)
        if event.node in left or event.cursor in renewed:
            continue
        if event.type in ("member.impaired", "member.recovered"):
            reported[str(event.data.get("member"))] = event.term if event.data.get("state") == "down" else -1
        is_apart = own.latest is Doing.SEEKS or event.term < term
        if event.type in ("member.impaired", "peer.disconnected") and is_apart:
            # The events of a node that is cut off do not show what the others do.
            continue
        for node, since, doing in _seen(event, at):
            # Only a change of the leader shows that a leader no longer leads, and it shows nothing about other nodes.
            is_news = (activity(node).latest is Doing.LEADS) == (event.type == "leader.changed")
            if node in told or (doing is Doing.FOLLOWS and not is_news):
                continue
            if has_paused and doing is Doing.ABSENT and since < at and activity(node).latest is not Doing.LEADS:
                # Other nodes have seen more since this one last heard from its leader.
                continue
            is_unheard = event.type == "member.impaired" and heard_ago(event) is None
            if is_unheard and own.spans:
                # The node has not been heard from since this leader was elected.
                since = min(since, max(own.spans[-1].begun, added.get(node, -INF)))
            last = activity(node).spans[-1:]
            if event.type == "member.removed" and last and last[0].doing is Doing.ABSENT:
                # The others close their connections to a member when they learn of its removal.
                since = last[0].begun if at - last[0].begun < CLOCKS_BEAR_S else at
            activity(node).note(since, doing)
        if event.type == "leader.changed" and event.data.get("to") is not None:
            term = max(term, event.term)
            for other in found.values():
                # The leader will report again which members do not answer, unless it has done so already.
                is_lost = other.latest in (Doing.LEADS, Doing.ABSENT) and reported.get(other.node) != event.term
                if other.is_missing and is_lost and other.node != event.data["to"]:
                    other.note(at, Doing.UNKNOWN)
    for other in found.values():
        _end_untold(other, runs)
        if other.is_missing and other.latest is Doing.LEADS and now < INF:
            other.note(max(other.spans[-1].begun + MOMENT_S, now - UNNOTICED_S), Doing.UNKNOWN)
    # A leader reports a lost follower late or never, so no event shows until when a node followed.
    blind = dict.fromkeys((Doing.LEADS, Doing.ABSENT), contacts.blind()) | {Doing.FOLLOWS: [(-INF, INF)]}
    seen = (_without(activity, blind) if activity.is_missing else activity for activity in found.values())
    return by_name(seen)


def by_name(activities: Iterable[NodeSpans]) -> list[NodeSpans]:
    """Return one activity for all members that had the same name one after another, in the order of the names."""
    found: dict[str, NodeSpans] = {}
    for later in activities:
        node = without_id(later.node)
        earlier = found.setdefault(node, NodeSpans(node, [], later.missing_until))
        if earlier.is_missing and not later.is_missing and later.spans:
            earlier.missing_until = later.spans[0].begun
        for span in later.spans:
            earlier.note(*span)
        earlier.untold += later.untold
        earlier.stops += later.stops
    return sorted(found.values(), key=lambda activity: _natural(activity.node))


def blind_times(events: Iterable[EventRecord]) -> list[tuple[float, float]]:
    """Return the times in which no node with known events led or followed a leader, after the first one did."""
    contacts, runs = _Contacts(), Runs()
    for event in events:
        at = seconds_of(event)
        runs.take(event, at)
        contacts.take(event, at, runs)
    return contacts.blind()


class _Contacts:
    """The times in which any node with known events led or followed a leader."""

    def __init__(self) -> None:
        self._changes: dict[str, list[tuple[float, bool]]] = {}
        self._pauses: dict[str, tuple[float, float]] = {}

    def take(self, event: EventRecord, at: float, runs: Runs) -> None:
        """Take an event that `runs` has already."""
        data, changes = event.data, self._changes.setdefault(event.node, [])
        match event.type:
            case "leader.changed":
                if data.get("from") is not None:
                    heard_at = at - (number_of(event, "silent_seconds") or 0.0)
                    paused_at, paused_until = self._pauses.get(event.node, (-INF, -INF))
                    # Messages that the node read after a pause had arrived before.
                    changes.append((min(heard_at, paused_at) if heard_at - paused_until < LATE_S else heard_at, False))
                if data.get("to") is not None:
                    changes.append((at, True))
            case "role.changed" if data.get("was") == "leader":
                changes.append((at - (number_of(event, "no_writes_seconds") or 0.0), False))
            case "node.started":
                changes.append((runs.ran_until(event.node) + MOMENT_S, False))
            case "node.stopped" | "node.failed":
                changes.append((at, False))
            case "transfer.begun" if data.get("by") == "shutdown":
                changes.append((at, False))
            case "node.paused":
                was_in_contact = bool(changes) and changes[-1][1]
                paused_at = at - (number_of(event, "seconds") or 0.0)
                self._pauses[event.node] = paused_at, at
                changes += [(paused_at, False), (at, was_in_contact)]

    def blind(self) -> list[tuple[float, float]]:
        """Return the times in which none of them did, after the first one did."""
        steps = []
        for changes in self._changes.values():
            spans: list[tuple[float, bool]] = []
            for at, is_in_contact in changes:
                while spans and spans[-1][0] >= at:
                    spans.pop()
                if is_in_contact != (bool(spans) and spans[-1][1]):
                    spans.append((at, is_in_contact))
            steps += [(at, 1 if is_in_contact else -1) for at, is_in_contact in spans]
        count, found, since = 0, [], INF
        for at, step in sorted(steps):
            if count == 0 and since < at:
                found.append((since, at))
            count += step
            since = at if count == 0 else INF
        return [*found, (since, INF)] if since < INF else found


def without_known_leader(activities: Iterable[NodeSpans]) -> list[tuple[float, float]]:
    """Return the times in which no node with known events led and took writes, after the first election."""
    spans = ((a, *pair) for a in activities for pair in pairwise([*a.spans, Span(INF, Doing.UNKNOWN)]))
    led = sorted(
        (s.begun, min([later.begun, *(at for at in a.stops if at >= s.begun)]), s.begun >= a.missing_until)
        for a, s, later in spans
        if s.doing is Doing.LEADS
    )
    found, since = [], led[0][0] if led else INF
    for begun, ended, is_known in led:
        if is_known:
            found += [(since, begun)] if since < begun else []
            since = max(since, ended)
    return [*found, (since, INF)] if since < INF else found


def _without(activity: NodeSpans, unseen: Mapping[Doing, Sequence[tuple[float, float]]]) -> NodeSpans:
    """Return what others know about a node, without the times in which they could not see it do that."""
    seen = NodeSpans(activity.node, [], activity.missing_until)
    ends = [span.begun for span in activity.spans[1:]] + [INF]
    for span, until in zip(activity.spans, ends, strict=True):
        seen.note(span.begun, span.doing)
        blind = unseen.get(span.doing, ())
        first = bisect_right(blind, span.begun, key=lambda times: times[1])
        for begun, ended in blind[first : bisect_left(blind, until, key=lambda times: times[0])]:
            seen.note(max(begun, span.begun), Doing.UNKNOWN)
            if ended < until:
                seen.note(ended, span.doing)
    return seen


def _add_start(own: NodeSpans, runs: Runs, event: EventRecord) -> None:
    """Add the start of a node, and that it was absent before."""
    (ended, started, _, mute_since), last = runs.gaps(own.node)[-1], runs.ran_until(own.node)
    if mute_since + MOMENT_S < ended:
        own.note(mute_since + MOMENT_S, Doing.UNKNOWN)
    if ended < started:
        own.note(ended, Doing.ABSENT)
    elif event.data.get("after") == "crash" and last > -INF:
        # No other node missed it. What it did is only known until its last event.
        own.note(last + MOMENT_S, Doing.UNKNOWN)
        own.untold.append(Untold(last, started, runs.leader_of(own.node)))
    own.note(started, Doing.SEEKS)


def _end_untold(own: NodeSpans, runs: Runs) -> None:
    """Draw a node as absent from when it must have noticed that another one was down, but recorded nothing."""
    untold, own.untold[:] = list(own.untold), []
    for time in untold:
        noticed, unknown = runs.noticed(own.node, time.leader, time.begun, time.ended), time.begun + MOMENT_S
        could_record = all(gap.mute_since == INF for gap in runs.gaps(own.node) if gap.started == time.ended)
        if noticed < INF and could_record:
            own.spans[:] = [Span(noticed, Doing.ABSENT) if span.begun == unknown else span for span in own.spans]
        else:
            own.untold.append(time)


def _take_own(own: NodeSpans, event: EventRecord, at: float) -> None:
    """Add a node's event about itself, other than its start."""
    data = event.data
    if (since := stopping_since(event, at)) is not None and own.latest is Doing.LEADS:
        own.stops.append(max(since, own.spans[-1].begun))
    match event.type:
        case "node.stopped" | "node.failed":
            own.note(at, Doing.ABSENT)
        case "node.paused":
            before, seconds = own.latest, number_of(event, "seconds") or 0.0
            own.note(at - seconds, Doing.ABSENT)
            own.note(at, before)
        case "role.changed" if role_cause(event) in _POWERLESS and own.latest is Doing.LEADS:
            # The node noticed late that it could not commit. What it did until the end of its last pause is known.
            # Its election stays in the picture, even if it had no majority from then on.
            is_elected = len(own.spans) < 2 or own.spans[-2].doing is not Doing.ABSENT
            earliest = min(at, own.spans[-1].begun + MOMENT_S * is_elected)
            own.note(max(earliest, at - (number_of(event, "no_writes_seconds") or 0.0)), Doing.SEEKS)
        case "leader.changed" if data.get("to") is None:
            silent = number_of(event, "silent_seconds") or 0.0
            known = [span.begun for span in own.spans[-1:]]
            own.note(max([at - silent, *known]) if silent >= SILENT_S else at, Doing.SEEKS)
        case "leader.changed":
            own.note(at, Doing.LEADS if data["to"] == event.node else Doing.FOLLOWS)


def _seen(event: EventRecord, at: float) -> Iterable[tuple[str, float, Doing]]:
    """Return what an event shows about other nodes, and since when. A connected node may still lead."""
    data = event.data
    match event.type:
        case "leader.changed":
            silent = number_of(event, "silent_seconds") or 0.0
            if data.get("from") not in (None, event.node):
                yield str(data["from"]), at - silent, Doing.ABSENT if silent >= SILENT_S else Doing.FOLLOWS
            if data.get("to") not in (None, event.node):
                yield str(data["to"]), at, Doing.LEADS
        case "peer.disconnected":
            yield str(data.get("peer")), at, Doing.ABSENT
        case "peer.connected":
            yield str(data.get("peer")), at, Doing.FOLLOWS
        case "member.impaired" if data.get("state") == "down":
            yield str(data.get("member")), at - (heard_ago(event) or 0.0), Doing.ABSENT
        case "member.recovered":
            yield str(data.get("member")), at, Doing.FOLLOWS
        case "member.removed":
            yield str(data.get("member")), at, Doing.UNKNOWN


def _natural(name: str) -> tuple[str, int, str]:
    """Return a key that puts n2 before n10."""
    head = name.rstrip("0123456789")
    return head, int(name[len(head) :] or 0) if len(name) < 100 else 0, name
