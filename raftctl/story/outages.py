"""Computes from the events of all nodes when writes were impossible.

Entries can be committed while a leader has its majority. The events show when each leader could commit, and the times
in between are outages:

    n1   ready ------------- last majority   steps down (no_writes_seconds)
    n2                                           ready -----------------------
    outage                   |-------------------|

Events of earlier releases do not say when a leader lost its majority. Then the next leader's events count, or the
leader's own pause.
"""

import re
from collections.abc import Collection, Iterable, Iterator, Sequence
from dataclasses import dataclass, field, replace
from datetime import datetime
from typing import Final, NamedTuple

from raftctl.story.timeline import node_id_of, number_of
from raftnode.config.event_types import MEMBER_CHANGES
from raftnode.wire.client import EventRecord
from raftnode.wire.codes import RoleCause, electors, role_cause, role_details

INF: Final = float("inf")

_STALLS: Final = {"writes.resumed": "after_seconds", "node.paused": "seconds", "storage.slow": "fsync_seconds"}
"""Events after a time in which a leader could commit nothing, with the field that says how long it was."""

STALLED_S: Final = 1.0
"""How soon after a pause a leader of an earlier release stepped down because of it."""

LOOK_S: Final = 0.3
"""How much earlier than its last commit a leader may report that it could not commit."""

SAVED_S: Final = 0.4
"""How old a working leader's `alive_until` may be: it saves its last contact with a majority every 0.3 s."""

_SILENCE: Final = re.compile(r" for ([0-9.]+) s")


@dataclass(frozen=True)
class Outage:
    """A time in which writes were impossible.

    Attributes:
        begun: When it began, in seconds since the epoch.
        ended: When it ended; infinity: no event shows that it has ended.
        term: The term of the leader that ended it; 0: the leader stayed, or it has not ended.
        node: The leader when it ended, or the leader before it if it has not ended.
        missing: The nodes whose events are missing and could show that it lasted longer, or that it has ended.
        since_unknown: Whether no event shows when it began. `begun` is then any time at which writes were impossible.
        event: The event that shows its end; None: it has not ended, or the next outage follows at once.
    """

    begun: float
    ended: float
    term: int = 0
    node: str = ""
    missing: tuple[str, ...] = ()
    since_unknown: bool = False
    event: EventRecord | None = None

    @property
    def at_least(self) -> bool:
        """Whether it may have lasted longer."""
        return bool(self.missing)

    @property
    def seconds(self) -> float:
        """How long it lasted."""
        return self.ended - self.begun


def joined(outages: Iterable[Outage], seconds_max: float = INF) -> list[Outage]:
    """Return the outages, oldest first. One of at most `seconds_max` becomes part of the next one if they touch."""
    found: list[Outage] = []
    for outage in outages:
        last = found[-1] if found and found[-1].ended >= outage.begun else None
        if last is None or last.seconds > seconds_max or last.since_unknown or outage.since_unknown:
            found.append(outage)
        else:
            found[-1] = replace(outage, begun=last.begun, missing=tuple(sorted({*last.missing, *outage.missing})))
    return found


@dataclass(eq=False)
class _Reign:
    """The time in which one leader could commit entries. `since` may be before all events."""

    node: str
    since: float
    term: int = 0
    ready: EventRecord | None = None
    until: float = INF
    is_sure: bool = False
    """Whether the leader's own events show until when it could commit."""
    bound: float = INF
    """The latest possible end, according to the next leader."""
    is_measured: bool = False
    """Whether `bound` is when another node last heard from this one."""
    is_bounded: bool = False
    """Whether `bound` is when the voters of the next leader were last in contact with this one."""
    changed_at: float = -INF
    """When it last committed a change of the members."""
    heard_until: float = -INF
    """When a node that followed it last heard from it."""
    replaced_at: float = INF
    """When another node became the leader."""
    stalls: list[tuple[float, float, EventRecord]] = field(default_factory=list)
    full_since: float = INF
    hands_over_since: float = INF
    stops_since: float = INF
    """Since when its leader has been stopping, and has taken no writes."""
    powerless_since: float = INF
    """Since when it has led without a majority that can store entries, if that still lasts."""
    has_stepped_down: bool = False
    killed_at: float = INF
    """When its process ended, if it had led without a majority until then."""


class Outages:
    """Takes all events in one order, with the time of each by a right clock."""

    def __init__(self) -> None:
        self._reigns: list[_Reign] = []
        self._open: dict[str, _Reign] = {}
        self._latest: list[_Reign] = []
        """The reigns that have begun since another node was elected."""
        self._have_led: set[str] = set()
        self._last_reigns: dict[str, _Reign] = {}
        self._heard: set[str] = set()
        self._elected: set[str] = set()
        """The nodes that were elected, but have not committed anything yet."""
        self._paused: dict[str, tuple[float, float]] = {}
        """A node's latest pause."""
        self._follows: dict[str, str] = {}
        """The leader of each node that knows one."""
        self._left: dict[str, tuple[str, float]] = {}
        """The leader that a node followed last, and when the node last heard from it."""
        self._contacts: dict[str, tuple[str, float]] = {}
        """The same, also for nodes that were killed or paused then."""
        self._seekers: set[str] = set()
        """The voters that have no contact with a majority."""
        self._names: dict[int, str] = {}
        self._electors: dict[str, set[int]] = {}
        """The voters for a node that has not committed anything yet."""
        self._impaired: dict[str, float] = {}
        """The members that cannot store entries, and since when."""
        self._followed: dict[str, list[tuple[float, float, EventRecord]]] = {}
        """The times in which any node followed each leader, with the first event of each."""
        self._begun: dict[str, tuple[float, EventRecord]] = {}
        """For each node that knows a leader: since when it follows the leader."""
        self._voters: dict[str, float] = {}
        """The voters whose events are known, and since when."""
        self._campaigns: dict[str, float] = {}
        """When a majority let a node ask for votes, because it knew no leader either."""
        self._stopping: dict[str, float] = {}
        """When a node's present process began to stop."""

    def take(self, event: EventRecord, at: float, ended: float = INF) -> None:
        """Take an event. `ended`: for a start, when the last process ended according to the others."""
        node, data = event.node, event.data
        self._heard.add(node)
        self._voters.setdefault(node, at)
        self._names[node_id_of(event)] = node
        if event.type in MEMBER_CHANGES and node in self._open:
            self._open[node].changed_at = at
        if (since := stopping_since(event, at)) is not None:
            self._stopping.setdefault(node, since)
            if node in self._open:
                self._open[node].stops_since = self._stopping[node]
        match event.type:
            case "leader.ready":
                self._succeed(event, at)
            case "role.changed" if data.get("now") in ("learner", "observer"):
                self._voters[node] = INF
            case "role.changed" if data.get("now") == "candidate":
                self._campaigns[node] = at
            case "role.changed" if data.get("now") == "leader":
                self._elected.add(node)
                self._electors[node] = electors(event)
            case "role.changed" if data.get("was") == "leader":
                self._step_down(event, at)
            case "node.stopped" | "node.failed":
                self._elected.discard(node)
                self._close(
                    node, min(at, self._open[node].hands_over_since) if node in self._open else at, is_sure=True
                )
                self._lose_contact(node, at)
            case "node.started":
                self._restart(event, at, ended)
            case "leader.changed":
                self._follow(event, at)
            case "quorum.lost" if node not in self._open and node in self._left:
                self._seekers.add(node)
            case "quorum.lost" if node in self._open:
                self._lose_majority(self._open[node], event, at)
            case "quorum.recovered":
                self._seekers.discard(node)
                if node in self._open:
                    self._open[node].powerless_since = INF
            case "member.impaired":
                self._impaired.setdefault(str(data.get("member")), at)
            case "member.recovered" | "member.removed":
                self._impaired.pop(str(data.get("member")), None)
            case "transfer.begun" if node in self._open:
                self._open[node].hands_over_since = at
            case "transfer.ended" if data.get("by") == "shutdown":
                # A leader that is being stopped takes no more writes, whether another one takes over or not.
                pass
            case "transfer.ended" if node in self._open and self._open[node].hands_over_since < at:
                reign = self._open[node]
                reign.stalls.append((reign.hands_over_since, at, event))
                reign.hands_over_since = INF
            case "storage.full":
                self._impaired.setdefault(node, at)
                if node in self._open:
                    # The leader may still commit with the others' disks. Its own events show until when it did.
                    self._open[node].full_since = at
            case "storage.recovered":
                self._impaired.pop(node, None)
                if node in self._open:
                    self._open[node].full_since = INF
            case stall if stall in _STALLS:
                self._stall(event, at)

    def _reign(self, node: str, since: float = -INF, term: int = 0) -> _Reign:
        """Return the reign of a node that leads now."""
        if node not in self._open:
            self._open[node] = reign = _Reign(node, since, term, stops_since=self._stopping.get(node, INF))
            self._reigns.append(reign)
            self._latest.append(reign)
            self._have_led.add(node)
            self._last_reigns[node] = reign
        return self._open[node]

    def _follow(self, event: EventRecord, at: float) -> None:
        """Use the others' events about a leader whose own events are missing, or begin later."""
        before, leader = event.data.get("from"), event.data.get("to")
        self._leave(event.node, at - (number_of(event, "silent_seconds") or 0.0))
        if leader is not None:
            self._follows[event.node], self._begun[event.node] = str(leader), (at, event)
        if before is not None:
            followed, heard_at = str(before), at - (number_of(event, "silent_seconds") or 0.0)
            self._left[event.node] = followed, heard_at
            is_late = self._is_read_late(event.node, followed, heard_at)
            self._contacts[event.node] = followed, self._paused[event.node][0] if is_late else heard_at
            if followed not in self._have_led and followed not in self._elected:
                self._reign(followed)
            self._hear(event, followed, at)
        if leader is not None:
            was_apart = event.node in self._seekers
            self._seekers.discard(event.node)
            known = self._open.get(str(leader))
            # After a pause, a node may read the messages of a leader that has been replaced.
            is_replaced = any(reign.term > event.term for reign in self._latest)
            if str(leader) not in self._heard and (known is None or known.bound < INF) and not is_replaced:
                # If this leader had an earlier reign, another leader has ended it.
                self._open.pop(str(leader), None)
                left, heard_at = self._left.get(event.node, (event.node, at))
                if was_apart or left == event.node or self._paused_until(event.node) >= heard_at:
                    # The node was away itself, so it does not show how long the others had no leader.
                    ended = [min(reign.until, reign.bound) for reign in self._reigns[-1:]]
                    self._end_others(at, left, None)
                    self._reign(str(leader), min([at, *ended]), event.term)
                else:
                    self._end_others(at, left, heard_at)
                    self._reign(str(leader), at, event.term)

    def _hear(self, event: EventRecord, leader: str, at: float) -> None:
        """Note until when a node heard from a leader. A node that was cut off alone lost it earlier than the others."""
        silent, reign = number_of(event, "silent_seconds"), self._last_reigns.get(leader)
        if silent is None or reign is None or self._is_read_late(event.node, leader, at - silent):
            return
        if reign.since <= at - silent <= reign.replaced_at:
            reign.heard_until = max(reign.heard_until, at - silent)
            if reign.is_measured:
                reign.bound = max(reign.bound, reign.heard_until)

    def _succeed(self, event: EventRecord, at: float) -> None:
        """Begin the reign of a new leader. The previous reign has ended, but its own events may show this later."""
        node = event.node
        self._elected.discard(node)
        self._close(node, at, is_sure=False)
        silent, (before, _) = number_of(event, "after_seconds"), self._left.get(node, ("", 0.0))
        if silent is not None and self._is_read_late(node, before, at - silent):
            silent = None
        self._end_others(at, before, None if silent is None else at - silent, node)
        self._reign(node, at, event.term).ready = event

    def _end_others(self, at: float, before: str, heard_at: float | None, winner: str = "") -> None:
        """Note that another node leads since `at`. The leader `before` was heard until `heard_at`; None: unknown."""
        latest, self._latest = self._latest, []
        for reign in latest:
            if not reign.is_sure:
                reign.is_measured = heard_at is not None and before == reign.node
                reign.bound = max(heard_at, reign.heard_until) if heard_at is not None and reign.is_measured else at
                reign.replaced_at = at
                if reign.is_measured or not winner:
                    continue
                reached_at = self._last_contact(reign.node, winner)
                if reached_at is not None:
                    reign.bound, reign.is_bounded = reached_at, True
                elif reign.node not in self._heard:
                    reign.bound = self._campaigns.get(winner, at)

    def _last_contact(self, leader: str, winner: str) -> float | None:
        """Return when the next leader's voters last heard from the previous leader; None: not known of all of them.

        Every majority includes one of them, so nothing was committed without them.
        """
        voters = [self._names.get(voter, "") for voter in self._electors.get(winner, ())]
        known = [self._contacts.get(voter, ("", 0.0)) for voter in voters]
        return max((at for _, at in known), default=None) if all(whose == leader for whose, _ in known) else None

    def _lose_contact(self, node: str, at: float) -> None:
        """Note until when a node followed a leader before it stopped running."""
        if node in self._follows:
            self._contacts[node] = self._follows[node], at
            self._leave(node, at)

    def _leave(self, node: str, at: float) -> None:
        """Note until when a node followed its leader, if it knew any."""
        if (leader := self._follows.pop(node, None)) is not None:
            since, event = self._begun[node]
            self._followed.setdefault(leader, []).append((since, at, event))

    def _paused_until(self, node: str) -> float:
        """Return when a node's latest pause ended."""
        return self._paused.get(node, (-INF, -INF))[1]

    def _is_read_late(self, node: str, leader: str, heard_at: float) -> bool:
        """Whether a leader's message may have arrived during a pause of the node that read it at `heard_at`."""
        until, reign = self._paused_until(node), self._last_reigns.get(leader)
        is_elected_later = reign is not None and reign.ready is not None and reign.since > until
        return until >= heard_at - STALLED_S and not is_elected_later

    def _lose_majority(self, reign: _Reign, event: EventRecord, at: float) -> None:
        """Add the report of a leader that goes on leading. Earlier releases do not say since when it cannot commit."""
        if (seconds := number_of(event, "no_writes_seconds")) is not None:
            reign.powerless_since = max(reign.since, at - seconds)
        elif at - self._paused_until(reign.node) >= STALLED_S:
            # Just after its own pause, a leader has heard from no member, whether it has a majority or not.
            reign.powerless_since = max([reign.since, *self._impaired.values()] if self._impaired else [at])

    def _step_down(self, event: EventRecord, at: float) -> None:
        node = event.node
        if node in self._elected:
            self._elected.discard(node)
            self._have_led.add(node)
            return
        reign = self._reign(node)
        reign.has_stepped_down = True
        silent = number_of(event, "no_writes_seconds")
        if silent is None:
            # This is an earlier release, which recorded a long pause just before.
            known = _SILENCE.search(role_details(event)) if role_cause(event) == RoleCause.CHECK_QUORUM else None
            silent = float(known[1]) if known else 0.0
            stalled = [begun for begun, ended, _ in reign.stalls if at - ended < STALLED_S]
            self._close(
                node, min([at - silent, reign.full_since, reign.hands_over_since, reign.bound, *stalled]), is_sure=True
            )
        else:
            # A leader's events come later than its last commit.
            until, exact = at - silent, min(reign.full_since, reign.hands_over_since)
            self._close(node, exact if 0 <= exact - until < LOOK_S else until, is_sure=True)

    def _restart(self, event: EventRecord, at: float, ended: float) -> None:
        """Add the start of a node. If it was killed, the event may show until when it worked."""
        self._elected.discard(event.node)
        self._left.pop(event.node, None)
        self._stopping.pop(event.node, None)
        self._seekers.discard(event.node)
        until, now = time_of(event.data.get("alive_until")), time_of(event.ts)
        if (until is None or now is None) and ended >= at:
            self._leave(event.node, at)
            self._close(event.node, at, is_sure=False)
        else:
            until = ended if until is None or now is None else at - max(0.0, now - until)
            self._lose_contact(event.node, until)
            reign = self._open.get(event.node)
            if reign is not None and ended < min(at, reign.replaced_at):
                was_heard = until + 2 * LOOK_S < ended <= reign.heard_until + LOOK_S
                if was_heard or reign.powerless_since + LOOK_S < ended:
                    reign.killed_at = ended
            if reign is not None and reign.is_measured and 0 <= reign.bound - until < SAVED_S:
                # The node stored that time just before it was killed, and the next leader has heard from it later.
                until = reign.bound
            elif reign is not None and reign.is_measured:
                # The node may have run for longer than the others heard from it.
                until = min(until, reign.bound)
            self._close(event.node, until if reign is None else max(until, reign.changed_at), is_sure=True)

    def _close(self, node: str, until: float, *, is_sure: bool) -> None:
        reign = self._open.pop(node, None)
        if reign is not None:
            reign.until, reign.is_sure = until, is_sure

    def _stall(self, event: EventRecord, at: float) -> None:
        seconds = number_of(event, _STALLS[event.type])
        if event.type == "node.paused":
            self._paused[event.node] = at - (seconds or 0.0), at
        leads = event.node in self._open or event.type == "writes.resumed" or event.data.get("leads") is True
        if seconds is not None and leads:
            reign = self._reign(event.node)
            reign.stalls.append((at - seconds, at, event))
            if event.type == "writes.resumed":
                reign.powerless_since = INF

    def found(self, missing: Sequence[str] = ()) -> list[Outage]:
        """Return all outages, oldest first. `missing`: the members whose events are missing."""
        for reign in self._reigns:
            if reign.node not in self._heard:
                reign.stalls += self._alone(reign, {reign.node, *missing})
        outages: list[Outage] = []
        last: _Piece | None = None
        for piece in sorted((p for reign in self._reigns for p in self._pieces(reign)), key=lambda piece: piece.since):
            if last is not None and piece.since > last.until:
                outages.append(self._between(last, piece, missing))
            if last is None or piece.until >= last.until:
                last = piece
        if last is not None and last.until < INF:
            outages.append(self._between(last, None, missing))
        # A handover that does not bring writes back is only the beginning of the next outage.
        return joined(outages, LOOK_S)

    def _alone(self, reign: _Reign, missing: Collection[str]) -> Iterator[tuple[float, float, EventRecord]]:
        """Return when no node with known events followed a leader whose own events are missing.

        The leader stayed if too few nodes were left to elect another one, but without a majority it could not commit.
        """
        times = [*self._followed.get(reign.node, [])]
        times += [
            (*self._begun[node][:1], INF, self._begun[node][1])
            for node, led in self._follows.items()
            if led == reign.node
        ]
        known = reign.since
        for since, until, event in sorted(times, key=lambda time: time[:2]):
            voters = sum(at <= known for at in self._voters.values())
            if reign.since < known < since < min(reign.until, reign.bound) and len(missing) < voters:
                yield known, since, event
            known = max(known, until)

    def _between(self, last: "_Piece", next: "_Piece | None", missing: Sequence[str]) -> Outage:
        reign = last.reign
        is_vague = last.ends_reign and not (reign.is_sure or reign.is_measured)
        is_missing = is_vague and reign.node not in self._heard
        is_unknown = is_vague and not reign.is_bounded and not (is_missing and next is None)
        # The others know only when they last heard from a leader. It may have taken no writes before, with a full disk.
        is_untold = last.ends_reign and reign.node not in self._heard
        absent = tuple(sorted({reign.node, *missing})) if is_untold else ()
        if next is None:
            return Outage(last.until, INF, 0, reign.node, tuple(missing), is_unknown)
        term = next.reign.term if next.event is next.reign.ready and next.since != next.reign.killed_at else 0
        return Outage(last.until, next.since, term, next.reign.node, absent, is_unknown, event=next.event)

    def _pieces(self, reign: _Reign) -> Iterator["_Piece"]:
        """Return the parts of a reign in which its leader could commit.

        Its first entry counts even if it was the only one, so that the outages before and after keep their own causes.
        For the same reason, an outage is divided when a leader without a majority is killed.
        """
        pieces = list(self._working(reign))
        if reign.ready is not None and not pieces:
            yield _Piece(reign.since, reign.since, reign, reign.ready, ends_reign=True)
        yield from pieces
        if reign.killed_at < INF:
            yield _Piece(reign.killed_at, reign.killed_at, reign, None, ends_reign=True)

    def _working(self, reign: _Reign) -> Iterator["_Piece"]:
        """Return the parts of a reign that lasted for some time."""
        end = reign.until if reign.is_sure else min(reign.until, reign.bound, reign.hands_over_since)
        end = min(end, reign.stops_since)
        if end == INF and reign.node not in self._heard and reign.node not in self._follows.values():
            # This is only what the others know: other missing nodes may still follow the leader.
            end = max((at for leader, at in self._contacts.values() if leader == reign.node), default=INF)
        is_powerless = reign.powerless_since < end and not reign.has_stepped_down
        end = reign.powerless_since if is_powerless else end
        since, event = reign.since, reign.ready
        for begun, ended, stall in sorted(reign.stalls, key=lambda stall: stall[:2]):
            if since < begun < end:
                yield _Piece(since, begun, reign, event, ends_reign=False)
            elif since < end <= begun:
                break
            if ended > since:
                since, event = ended, stall
        if since < end or (is_powerless and since == end):
            yield _Piece(since, end, reign, event, ends_reign=not is_powerless)
        elif event is not None and event.type == "writes.resumed" and since < end + LOOK_S:
            # It had its majority for a moment, so what follows has another cause.
            yield _Piece(since, since, reign, event, ends_reign=not is_powerless)


class _Piece(NamedTuple):
    """A part of a reign, and the event that it began with."""

    since: float
    until: float
    reign: _Reign
    event: EventRecord | None
    ends_reign: bool


def stopping_since(event: EventRecord, at: float) -> float | None:
    """Return when a leader began to stop, and so to refuse writes; None: the event is not about that."""
    if event.type == "leader.stopping":
        return at - (number_of(event, "seconds") or 0.0)
    return at if event.type == "transfer.begun" and event.data.get("by") == "shutdown" else None


def time_of(value: object) -> float | None:
    try:
        return datetime.fromisoformat(str(value)).timestamp()
    except (ValueError, OverflowError):
        return None
