"""Finds how far the nodes' clocks were off, and when.

A clock may be set at any time, so its present error says little about the past. Each node's events are divided into
runs: a run ends with the process, or when the time goes back. A clock's error at one event of a run follows from:

    an election     the winner and its voters record it at once, and most clocks are right
    a first contact after its start, a node follows the leader as soon as that has connected to it
    the clock now   only for the last run, if nothing else shows it

That error also counts for the events around that one. If nothing shows an error, the clock counts as right.
Two events show an error only if right clocks cannot explain them: a node may have joined later, lost its data or its
older events, or not have run.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import chain, pairwise
from statistics import median_low
from typing import Final, NamedTuple

from msgspec.structs import replace

from raftctl.output.text import human_duration
from raftctl.story.outages import INF, time_of
from raftctl.story.timeline import CLOCKS_BEAR_S, node_id_of, seconds_of
from raftnode.config.text import name_list
from raftnode.config.values import rfc3339
from raftnode.wire.client import EventRecord
from raftnode.wire.codes import electors

LATE_S: Final = 5.0
"""How late a voter may hear of the winner, or a started node of the leader."""

SAME_S: Final = 0.3
"""How much two measurements of one clock's error differ at most."""


@dataclass(eq=False)
class _Run:
    """Events of one node in which its clock did not go back.

    Attributes:
        is_last: Whether no other run of the node follows.
        known: How far the clock was ahead, by the position of the event that shows it.
        behind: The same of events that may have been late, so that it was behind by at least that.
        unsure: How far it was ahead if the event of an election was not late.
        delayed: The same for the event of a connection.
        doubts: The nodes of which one had a wrong clock, by the position of an event that does not show which.
        now: How far it is ahead now; None: not known, or another run follows.
    """

    events: Sequence[EventRecord]
    is_last: bool
    known: dict[int, float] = field(default_factory=dict)
    behind: dict[int, float] = field(default_factory=dict)
    unsure: dict[int, float] = field(default_factory=dict)
    delayed: dict[int, float] = field(default_factory=dict)
    doubts: dict[int, tuple[str, ...]] = field(default_factory=dict)
    now: float | None = None

    def ahead(self, position: int) -> float | None:
        """Return how far the clock was ahead at an event; None: nothing shows it."""
        shown_at = self.shown_at(position)
        return None if shown_at is None else self.known[shown_at]

    def around(self, position: int) -> list[float]:
        """Return how far the clock was ahead before and after an event, as far as something shows it."""
        before = [known for known in self.known.keys() - self.doubts.keys() if known <= position]
        after = [known for known in self.known.keys() - self.doubts.keys() if known > position]
        shown = [self.known[max(before)]] if before else []
        if after or self.now is not None:
            shown.append(self.known[min(after)] if after else self.now or 0.0)
        return [*shown, *self.unsure.values(), *self.delayed.values(), *self.behind.values()]

    def shown_at(self, position: int) -> int | None:
        """Return the position of the event that shows how far the clock was ahead at another one."""
        before = max((known for known in self.known if known <= position), default=None)
        after = min((known for known in self.known if known > position), default=None)
        if before is None or after is None:
            return after if before is None else before
        is_set = abs(self.known[after] - self.known[before]) >= CLOCKS_BEAR_S
        return after if is_set and position >= self._set_at(before, after) else before

    def offsets(self) -> Iterator[tuple[EventRecord, float, tuple[str, ...]]]:
        """Give the events at which the clock was off, each with the seconds, and with `doubts`."""
        known, begin = sorted(self.known.items()), 0
        for (position, ahead), (later, after) in pairwise([*known, (len(self.events), INF)]):
            end = later if after == INF or abs(after - ahead) < CLOCKS_BEAR_S else self._set_at(position, later)
            if abs(ahead) >= CLOCKS_BEAR_S:
                # The less of two is nearer to the truth: such an event may be late.
                ahead = min(ahead, after) if after and abs(after - ahead) < LATE_S else ahead
                yield from ((event, ahead, self.doubts.get(position, ())) for event in self.events[begin:end])
            begin = end

    def may_have_missed(self, term: int, seconds: float) -> bool:
        """Return whether a moment of a term may have been before or after this run, if all clocks were right."""
        first, last = self.events[0], self.events[-1]
        if seconds < seconds_of(first):
            return not any(
                (event.type == "leader.changed" and event.term < term) or (_has_won(event) and event.term == term)
                for event in self.events
            )
        has_ended = not self.is_last or last.type in ("node.stopped", "node.failed")
        return has_ended and seconds > seconds_of(last) and last.term <= term

    def _set_at(self, position: int, later: int) -> int:
        """Return the first event after the longest silence between two events: most likely the clock was set then."""
        times = [seconds_of(event) for event in self.events[position : later + 1]]
        silences = [after - before for before, after in pairwise(times)]
        longest = max(silences, default=0.0)
        return position + 1 + silences.index(longest) if longest >= LATE_S else later


class _Sight(NamedTuple):
    """An event that shows when an election was, by one node's clock. It may have been recorded `late` seconds later."""

    run: _Run
    position: int
    seconds: float
    late: float

    @property
    def without_leader(self) -> float:
        """For how many seconds the node had known no leader; infinity: since its start."""
        before = (event for event in reversed(self.run.events[: self.position]) if event.type == "leader.changed")
        lost = next(before, None)
        if lost is None:
            return INF if self.run.events[0].type == "node.started" else 0.0
        return self.seconds - seconds_of(lost) if lost.data.get("to") is None else 0.0

    @property
    def follows_pause(self) -> bool:
        """Whether the node's process had only just resumed."""
        pauses = (event for event in reversed(self.run.events[: self.position]) if event.type == "node.paused")
        return (pause := next(pauses, None)) is not None and self.seconds - seconds_of(pause) < CLOCKS_BEAR_S


class ClockComparison(NamedTuple):
    """What the events show about the clocks, by the cursor of an event at which a clock was off.

    Attributes:
        offsets: How many seconds the clock was ahead of most others'.
        doubts: The nodes whose clocks differed, if nothing shows which clock was off. The offset is then a guess.
    """

    offsets: dict[str, float]
    doubts: dict[str, tuple[str, ...]]


def clock_offsets(streams: Iterable[Sequence[EventRecord]], now: Mapping[int, float] | None = None) -> dict[str, float]:
    """Return the offsets of `compare_clocks()`."""
    return compare_clocks(streams, now).offsets


def compare_clocks(streams: Iterable[Sequence[EventRecord]], now: Mapping[int, float] | None = None) -> ClockComparison:
    """Find where a clock was much off.

    Each of the `streams` has the events of one node in their order. `now`: how far each clock is ahead now of any one,
    by node id.
    """
    nodes = {node_id_of(stream[0]): _runs(stream) for stream in streams if stream}
    runs = [run for node in sorted(nodes) for run in nodes[node]]
    elections = _elections(runs)
    _compare(elections, _time_of_most)
    near, apart = _contacts(runs)
    for sight in chain.from_iterable(near):
        # Two clocks that agree are right.
        sight.run.known.setdefault(sight.position, 0.0)
    _compare_contacts(apart)
    for run in runs:
        run.known = run.known or run.behind
    for node, ahead in (now or {}).items():
        if node not in nodes:
            continue
        run, ahead = nodes[node][-1], ahead - median_low((now or {}).values())
        run.now = ahead
        if not run.known or abs(ahead) < CLOCKS_BEAR_S:
            # If it was off before, it has been set since.
            run.known[len(run.events)] = ahead
    for is_last in (False, True):
        for node, own in nodes.items():
            _confirm(own, (now or {}).get(node))
        _compare(elections, _known_time)
        if is_last:
            _guess(elections.values())
    found = [(event.cursor, ahead, doubts) for run in runs for event, ahead, doubts in run.offsets()]
    return ClockComparison(
        {cursor: round(ahead, 3) for cursor, ahead, _ in found},
        {cursor: doubts for cursor, _, doubts in found if doubts},
    )


def _runs(stream: Sequence[EventRecord]) -> list[_Run]:
    """Return the events of a node in their runs."""
    begins = [0]
    for position, (before, event) in enumerate(pairwise(stream), 1):
        if event.type == "node.started" or seconds_of(event) <= seconds_of(before) - CLOCKS_BEAR_S:
            begins.append(position)
    return [_Run(stream[begin:end], end == len(stream)) for begin, end in pairwise([*begins, len(stream)])]


def _elections(runs: Iterable[_Run]) -> dict[int, list[_Sight]]:
    """Return what nodes recorded of each election, by its term, if more than one did."""
    runs = list(runs)
    winners = {event.term: event for run in runs for event in run.events if _has_won(event)}
    asked = {(e.node, e.term): seconds_of(e) for run in runs for e in run.events if e.data.get("now") == "candidate"}
    # A winner with a full or slow disk counts its votes long after they were given.
    slow = {term for term, e in winners.items() if seconds_of(e) - asked.get((e.node, term), INF) > SAME_S}
    found: dict[int, dict[int, _Sight]] = {}
    for run in runs:
        is_wiped = _is_wiped(run, runs)
        for position, event in enumerate(run.events):
            winner, node = winners.get(event.term), node_id_of(event)
            has_voted = winner is not None and node in electors(winner) and _has_vote(run, event, winner, is_wiped)
            if event is winner:
                late = 0.0
            elif event.type != "leader.changed" or (winner is not None and node == node_id_of(winner)):
                continue
            elif event.data.get("to") is None:
                if not has_voted or event.term in slow:
                    continue
                # With its vote it leaves the leader that it had.
                late = 0.0
            else:
                late = LATE_S if has_voted else INF
            found.setdefault(event.term, {}).setdefault(node, _Sight(run, position, seconds_of(event), late))
    return {term: list(sights.values()) for term, sights in sorted(found.items()) if len(sights) > 1}


def _is_wiped(run: _Run, runs: Iterable[_Run]) -> bool:
    """Return whether a run began with an empty data directory when another node connected to that name again."""
    start = run.events[0]
    return start.data.get("after") == "first" and any(
        event.data.get("peer") == start.node and -CLOCKS_BEAR_S < seconds_of(event) - seconds_of(start) < LATE_S
        for other in runs
        for _, event in _reconnections(other)
    )


def _has_vote(run: _Run, change: EventRecord, won: EventRecord, is_wiped: bool) -> bool:
    """Return whether a voter's run includes its vote. Else its `change` of the leader may be of any later time."""
    if change.data.get("from") not in (None, won.node):
        return True
    first = run.events[0]
    return first.term < won.term and not (is_wiped and seconds_of(won) < seconds_of(first))


def _reconnections(run: _Run) -> Iterator[tuple[int, EventRecord]]:
    """Give the connections that followed a broken one, with their positions. Others may follow the node's own start."""
    broken = set[str]()
    for position, event in enumerate(run.events):
        if event.type == "peer.disconnected":
            broken.add(str(event.data.get("peer")))
        elif event.type == "peer.connected" and str(event.data.get("peer")) in broken:
            yield position, event


def _has_won(event: EventRecord) -> bool:
    return event.type == "role.changed" and event.data.get("now") == "leader"


def _compare(elections: dict[int, list[_Sight]], find_time: Callable[[Sequence[_Sight]], float | None]) -> None:
    """Take out the elections whose right time is found, and note which clocks were off then."""
    for term in list(elections):
        right = find_time(elections[term])
        if right is not None:
            _note(elections.pop(term), right)


def _note(sights: Sequence[_Sight], right: float) -> None:
    """Note which clocks were off at an election, and which were not."""
    witnesses = _witnesses(sights)
    for sight in sights:
        ahead = sight.seconds - right
        if abs(ahead) < CLOCKS_BEAR_S:
            # That a node followed late, with a clock that was off by the same time, is unlikely.
            if sight in witnesses or abs(ahead) < SAME_S:
                sight.run.known[sight.position] = 0.0
        elif 0 < ahead < sight.late:
            if sight in witnesses:
                sight.run.unsure[sight.position] = ahead
        elif sight.late < INF:
            sight.run.known[sight.position] = ahead
        elif ahead < 0:
            sight.run.behind[sight.position] = ahead


def _confirm(runs: Sequence[_Run], now: float | None) -> None:
    """Note how far one node's clock was ahead at events that may have been late, if something else shows the same.

    Two elections or two connections may have been late by the same time, but hardly one of each.
    """
    known = [] if now is None else [now]
    known += [run.known[position] for run in runs for position in run.known.keys() - run.doubts.keys()]
    unsure = [ahead for run in runs for ahead in run.unsure.values()]
    delayed = [ahead for run in runs for ahead in run.delayed.values()]
    for run in runs:
        for found, others in ((run.unsure, known + delayed), (run.delayed, known + unsure)):
            for position, ahead in found.items():
                if position not in run.known and any(abs(other - ahead) < SAME_S for other in others):
                    run.known[position] = ahead


def _time_of_most(sights: Sequence[_Sight]) -> float | None:
    """Return when an election was by most clocks; None: no two agree, or as many contradict them."""
    witnesses = _witnesses(sights)

    def agreeing(right: float) -> int:
        near = sum(abs(sight.seconds - right) < CLOCKS_BEAR_S for sight in witnesses)
        late = sum(CLOCKS_BEAR_S <= sight.seconds - right < sight.late for sight in witnesses)
        return near if near > max(1, len(witnesses) - near - late) else 0

    found = ((agreeing(sight.seconds), -sight.late, -sight.seconds) for sight in witnesses)
    votes, _, seconds = max(found, default=(0, 0.0, 0.0))
    return -seconds if votes else None


def _witnesses(sights: Sequence[_Sight]) -> list[_Sight]:
    """Return the sights of nodes that took part, or lost the leader before at the same time.

    Any other node may have followed the winner at any later time, and so may a node that was paused.
    """
    is_first = all(sight.without_leader == INF for sight in sights)
    return [
        sight
        for sight in sights
        if sight.late < INF or ((is_first or 0.0 < sight.without_leader < SAME_S) and not sight.follows_pause)
    ]


def _known_time(sights: Sequence[_Sight]) -> float | None:
    """Return when an election was by the clocks of which other events show how far they were off; None: undecided."""
    shown = [
        [sight.seconds - ahead for ahead in sight.run.around(sight.position)] for sight in sights if sight.late < INF
    ]
    votes = [
        (sum(any(abs(time - other) < CLOCKS_BEAR_S for other in times) for times in shown), time)
        for times in shown
        for time in times
    ]
    most, best = max(votes, default=(0, 0.0))
    is_clear = all(best - time < CLOCKS_BEAR_S for count, time in votes if count == most)
    return best if is_clear and (most > 1 or (len(votes) == 1 and len(shown) > 1)) else None


def _guess(elections: Iterable[Sequence[_Sight]]) -> None:
    """Choose a time for the elections that are left, so that their events are in order."""
    for sights in elections:
        known = []
        for sight in (sight for sight in sights if sight.late < INF):
            # The longer ago its error is known, the more likely the clock was set since.
            shown_at = sight.run.shown_at(sight.position)
            at = sight.position if shown_at is None else min(shown_at, len(sight.run.events) - 1)
            ago = INF if shown_at is None else abs(sight.seconds - seconds_of(sight.run.events[at]))
            known.append((ago, sight.seconds - (0.0 if shown_at is None else sight.run.known[shown_at])))
        if len(known) < 2:
            continue
        _, right = min(known)
        _note(sights, right)
        names = tuple(sorted({sight.run.events[0].node for sight in sights if sight.late < INF}))
        for sight in sights:
            if abs(sight.run.known.get(sight.position, 0.0)) >= CLOCKS_BEAR_S:
                sight.run.doubts[sight.position] = names


class _Contact(NamedTuple):
    """The first leader that a node followed after its start, and when another node connected to it.

    By right clocks, the other node connected between the start and the first leader.
    """

    started: _Sight
    connected: _Sight

    @property
    def apart(self) -> float:
        """How far the other node's clock was ahead of the started node's; 0: both clocks may be right."""
        apart = self.connected.seconds - self.started.seconds
        return 0.0 if -self.started.late - CLOCKS_BEAR_S < apart < CLOCKS_BEAR_S else apart


def _contacts(runs: Iterable[_Run]) -> tuple[list[_Contact], list[_Contact]]:
    """Return the contacts of which both clocks show the same time, then those of which one must be off."""
    starts: dict[tuple[int, str], list[_Sight]] = {}
    connected: dict[tuple[int, str], dict[int, list[_Sight]]] = {}
    dialed: dict[tuple[str, str], list[float]] = {}
    won: dict[int, float] = {}
    begun_in: dict[tuple[int, str], set[_Run]] = {}
    for run in runs:
        begun = seconds_of(run.events[0])
        if run.events[0].type == "node.started":
            begun_in.setdefault((run.events[0].term, run.events[0].node), set()).add(run)
        # Before the first start of a node, no connection to it can have broken.
        has_followed = run.events[0].type != "node.started" or run.events[0].data.get("after") == "first"
        for position, event in enumerate(run.events):
            sight, peer = _Sight(run, position, seconds_of(event), 0.0), str(event.data.get("peer"))
            if event.type == "leader.changed" and event.data.get("to") is not None and not has_followed:
                has_followed = True
                # A node that has campaigned since its start may have waited for any time.
                has_waited = any(earlier.type == "role.changed" for earlier in run.events[:position])
                late = min(INF if has_waited else LATE_S, sight.seconds - begun)
                starts.setdefault((event.term, event.node), []).append(sight._replace(late=late))
            elif event.type == "peer.connected":
                dialed.setdefault((event.node, peer), []).append(sight.seconds)
            elif _has_won(event):
                won[event.term] = sight.seconds
        for position, event in _reconnections(run):
            by_node = connected.setdefault((event.term, str(event.data.get("peer"))), {})
            by_node.setdefault(node_id_of(event), []).append(_Sight(run, position, seconds_of(event), 0.0))
    same, different = list[_Contact](), list[_Contact]()
    for (term, node), started in starts.items():
        # Else a connection may follow another start, after which the node followed no leader of this term.
        are_all = begun_in.get((term, node), set()) <= {sight.run for sight in started}
        for _, sights in sorted(connected.get((term, node), {}).items()):
            pairs = [_Contact(s, c) for s in started for c in sights]
            near = [pair for pair in pairs if not pair.apart]
            same += near
            known = {(sight.run, sight.position) for pair in near for sight in pair}
            # Who followed when the leader was elected had been connected before.
            apart = [s for s in started if (s.run, s.position) not in known and s.position not in s.run.known]
            # What both ends recorded at the same time needs no other start: it followed a cut, or a first start.
            back = dialed.get((node, sights[0].run.events[0].node), [])
            others = [c for c in sights if (c.run, c.position) not in known]
            others = [c for c in others if all(abs(c.seconds - at) >= CLOCKS_BEAR_S for at in back)]
            if are_all and apart and len(apart) == len(others):
                # Each connection follows one of the starts, in their order.
                elected = max((at for earlier, at in won.items() if earlier <= term), default=-INF)
                different += (
                    _Contact(s, c)
                    for s, c in zip(apart, others, strict=True)
                    # Right clocks cannot explain a connection before the election of its term.
                    if c.seconds < elected - CLOCKS_BEAR_S or not c.run.may_have_missed(term, s.seconds)
                )
    return same, different


def _compare_contacts(contacts: Sequence[_Contact]) -> None:
    """Note how far clocks were off in runs without an election, by runs of which that is known."""
    is_new = True
    while is_new:
        is_new = False
        for contact in contacts:
            for one, other, apart in ((*contact, contact.apart), (*contact[::-1], -contact.apart)):
                ahead = one.run.ahead(one.position)
                if ahead is None or other.position in other.run.delayed:
                    continue
                if not other.run.known and not 0 < contact.apart < LATE_S:
                    other.run.known[other.position] = ahead + apart
                    is_new = True
                elif other.position not in other.run.known:
                    # A cut may have delayed the connection.
                    other.run.delayed[other.position] = ahead + apart


def with_right_times(events: Iterable[EventRecord], offsets: Mapping[str, float]) -> list[EventRecord]:
    """Return the events with the times that a right clock would have shown. `offsets`: see `clock_offsets()`."""
    found, before = [], dict[int, float]()
    for event in events:
        node, ahead = node_id_of(event), offsets.get(event.cursor, 0.0)
        until = time_of(event.data.get("alive_until")) if before.get(node) else None
        if until is not None:
            # It was written by the clock of the run before.
            event = replace(event, data=event.data | {"alive_until": rfc3339(until - before[node])})
        found.append(replace(event, ts=rfc3339(seconds_of(event) - ahead)) if ahead else event)
        before[node] = ahead
    return found


class WrongClock(NamedTuple):
    """A node's clock that was `ahead` seconds off, from `begun` to `ended` by a right clock, or for longer.

    `doubts`: the nodes whose clocks differed by that, if no event shows which clock was off.
    """

    node: str
    ahead: float
    begun: float
    ended: float
    is_over: bool = False
    doubts: tuple[str, ...] = ()

    @property
    def text(self) -> str:
        """The text for the user."""
        seconds = abs(self.ahead)
        apart = human_duration(round(seconds, 1 if seconds < 59 else 0))
        side = "ahead of" if self.ahead > 0 else "behind"
        until = f"to {rfc3339(self.ended)}" + ("" if self.is_over else " at least")
        if self.doubts:
            differed = f"the clocks of {name_list(self.doubts)} differed by {apart} from {rfc3339(self.begun)} {until}"
            return f"{differed}, and no event shows which one was wrong"
        return f"the clock of {self.node} was {apart} {side} the others from {rfc3339(self.begun)} {until}"


def wrong_clocks(events: Iterable[EventRecord], clocks: ClockComparison) -> list[WrongClock]:
    """Return the clocks that were off, and when. `events` has those of all nodes in one order."""
    found: list[WrongClock] = []
    latest: dict[int, int] = {}
    """The position in `found` of a wrong clock, by its node's id."""
    for event in events:
        node, ahead = node_id_of(event), clocks.offsets.get(event.cursor, 0.0)
        at, place, doubts = seconds_of(event) - ahead, latest.get(node), clocks.doubts.get(event.cursor, ())
        is_same = place is not None and found[place].doubts == doubts
        if place is not None and is_same and ahead and abs(found[place].ahead - ahead) < CLOCKS_BEAR_S:
            found[place] = found[place]._replace(ended=at)
            continue
        if place is not None:
            found[place] = found[place]._replace(is_over=True)
            del latest[node]
        if ahead:
            latest[node] = len(found)
            found.append(WrongClock(event.node, ahead, at, at, doubts=doubts))
    return found
