"""Finds the leader of each term, and the periods in which it could commit.

A leader records these periods itself:

    leader.ready       writes.resumed (after_seconds)      role.changed (no_writes_seconds)
    |==========|.......|=========================|.........|

If its events are missing, the periods in which another node followed it are an upper bound, because a leader cannot
commit alone.
"""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from typing import Final, NamedTuple

from raftctl.events.activity import Activity, find_activities, with_ends
from raftctl.events.fields import INF, backdated, seconds_of, text_of, time_of
from raftnode.wire.client import EventRecord

ALIVE_LAG_S: Final = 0.4
"""How far a leader's `alive_until` may lag behind its last commit, because it is saved only a few times a second."""

ROUNDING_S: Final = 0.01
"""Times and durations are rounded, so a period may seem to end this long before it begins."""


class Period(NamedTuple):
    """A period in which a leader could commit. If its end is not known, `ended` is the latest possible end."""

    begun: float
    ended: float
    is_end_known: bool = True
    event: EventRecord | None = None
    """The leader's event that shows the beginning."""


@dataclass(eq=False)
class Leadership:
    """One term with a leader. The events are the leader's own."""

    leader: str
    term: int
    elected_at: float
    has_events: bool = False
    """Whether the leader's own events include its election."""
    periods: list[Period] = field(default_factory=list)
    followed: list[Period] = field(default_factory=list)
    """The periods in which other nodes followed the leader."""
    transfer: EventRecord | None = None
    """The transfer.begun event of a transfer that has not failed."""
    end: EventRecord | None = None
    """The event that ends the leadership: a new role, a stop, or the start after a crash."""
    quorum_lost: EventRecord | None = None
    """The quorum.lost event, unless the leader has regained its majority."""
    stopping_since: float = INF

    @property
    def transfer_by(self) -> str:
        """Why the leader began to hand over, such as "operator" or "shutdown"; empty if it did not."""
        return text_of(self.transfer, "by") if self.transfer else ""

    def take(self, event: EventRecord) -> None:
        """Take the leader's next event."""
        match event.type:
            case "leader.ready":
                self.periods.append(Period(seconds_of(event), INF, event=event))
            case "writes.resumed":
                self.quorum_lost = None
                self._interrupt(backdated(event, "after_seconds"), event)
            case "node.paused":
                self._interrupt(backdated(event, "seconds"), event)
            case "quorum.lost":
                self.quorum_lost = event
            case "quorum.recovered":
                self.quorum_lost = None
            case "leader.stopping":
                self.stopping_since = min(self.stopping_since, backdated(event, "seconds"))
            case "transfer.begun":
                self.transfer = event
                if self.transfer_by == "shutdown":
                    self.stopping_since = min(self.stopping_since, seconds_of(event))
            case "transfer.ended" if self.transfer and event.data.get("outcome") == "failed":
                self._interrupt(seconds_of(self.transfer), event)
                self.transfer = None
            case "role.changed" if event.data.get("was") == "leader":
                self.end = event
            case "node.stopped" | "node.failed" | "node.started":
                self.end = event

    def _interrupt(self, since: float, event: EventRecord) -> None:
        """Note that the leader could not commit from `since` until this event."""
        if self.periods:
            self.periods = [*_cut(self.periods, since), Period(seconds_of(event), INF, event=event)]

    def finish(self) -> None:
        """End the last period, after all events were taken."""
        if not self.has_events:
            self.periods = _union(self.followed)
        transfer_at = INF if self.transfer is None else seconds_of(self.transfer)
        stalled_at = INF if self.quorum_lost is None else backdated(self.quorum_lost, "no_writes_seconds")
        self.periods = _cut(self.periods, min(stalled_at, self.stopping_since, transfer_at))
        if self.end is not None:
            self.periods = _cut(self.periods, *self._last_commit(self.end))

    def _last_commit(self, end: EventRecord) -> tuple[float, bool]:
        """Return until when the leader could commit, and whether that is known or only an upper bound."""
        at, heard = seconds_of(end), max(self.followed, key=lambda period: period.ended, default=None)
        if end.type == "role.changed":
            # The first builds of 0.1.0 did not record this field.
            return backdated(end, "no_writes_seconds"), "no_writes_seconds" in end.data
        if (alive_until := time_of(end.data.get("alive_until"))) is not None:
            return max(alive_until, min(alive_until + ALIVE_LAG_S, heard.ended if heard else 0.0)), True
        if heard and heard.ended < at:
            return heard.ended, heard.is_end_known
        return at, end.type != "node.started"


def find_leaderships(events: Sequence[EventRecord]) -> list[Leadership]:
    """Return the leaderships in the order of their terms."""
    by_term: dict[int, Leadership] = {}
    current: dict[str, Leadership] = {}
    for event in events:
        leader = text_of(event, "to") if event.type == "leader.changed" else ""
        # leader.ready has its successor's term if a leader commits and steps down in one turn. Prefer its election.
        if event.type == "leader.ready" and (event.node not in current or current[event.node].end):
            leader = event.node
        if leader:
            leadership = by_term.setdefault(event.term, Leadership(leader, event.term, seconds_of(event)))
            if leader == event.node:
                leadership.has_events, current[leader] = True, leadership
        if (own := current.get(event.node)) and own.end is None:
            own.take(event)
    for node, spans in find_activities(events).items():
        for span, ended in with_ends(spans):
            if span.term in by_term and by_term[span.term].leader != node:
                by_term[span.term].followed.append(Period(span.begun, ended, span.activity is not Activity.UNKNOWN))
    found = [by_term[term] for term in sorted(by_term)]
    replaced_at = INF
    for leadership in reversed(found):
        leadership.finish()
        leadership.periods = _cut(leadership.periods, replaced_at, is_known=False)
        replaced_at = min(replaced_at, leadership.elected_at)
    return found


def _cut(periods: Iterable[Period], at: float, is_known: bool = True) -> list[Period]:
    """Return the parts of the periods that lie before a time."""
    begun = (period for period in periods if period.begun <= at + ROUNDING_S)
    return [p if p.ended <= at else p._replace(ended=max(at, p.begun), is_end_known=is_known) for p in begun]


def _union(periods: Iterable[Period]) -> list[Period]:
    """Return the periods oldest first, with overlapping ones joined."""
    found: list[Period] = []
    for period in sorted(periods, key=lambda period: period.begun):
        if not found or found[-1].ended < period.begun:
            found.append(period)
        elif found[-1].ended < period.ended:
            found[-1] = period._replace(begun=found[-1].begun)
    return found
