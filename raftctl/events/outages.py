"""Finds the outages: the gaps between the periods in which a leader could commit."""

from collections.abc import Sequence
from itertools import pairwise

import msgspec

from raftctl.events.fields import INF
from raftctl.events.leaderships import Leadership, Period
from raftctl.events.members import Members
from raftnode.wire.client import EventRecord


class Outage(msgspec.Struct, frozen=True):
    """A time in which writes were impossible.

    Attributes:
        begun: When it began. If `since_unknown`, it may have begun at any earlier time.
        ended: When it ended; infinite if no event shows an end.
        leader: The leader before it.
        term: That leader's term.
        is_stall: Whether that leader went on committing afterwards.
        missing: The leaders before and after it whose events are missing. It may then have lasted longer.
        event: The event that shows its end.
    """

    begun: float
    ended: float
    leader: str
    term: int
    is_stall: bool = False
    missing: tuple[str, ...] = ()
    since_unknown: bool = False
    event: EventRecord | None = None

    @property
    def seconds(self) -> float:
        """How long it lasted."""
        return self.ended - self.begun


def find_outages(leaderships: Sequence[Leadership], members: Members) -> list[Outage]:
    """Return the outages, oldest first.

    The events of a minority prove only the stalls that a leader measured itself, because the other voters may have had
    another leader.
    """
    periods = [(leadership, period) for leadership in leaderships for period in leadership.periods]
    never = Leadership("", 0, INF, has_events=True), Period(INF, INF)
    found = []
    for (before, last), (after, first) in pairwise([*periods, never]):
        is_stall = before is after
        if last.ended == INF or (members.is_minority(last.ended) and not (is_stall and before.has_events)):
            continue
        missing = tuple(sorted({leadership.leader for leadership in (before, after) if not leadership.has_events}))
        begun, ended, is_vague = min(last.ended, first.begun), first.begun, not last.is_end_known
        found.append(Outage(begun, ended, before.leader, before.term, is_stall, missing, is_vague, first.event))
    return found


def blind_times(leaderships: Sequence[Leadership]) -> list[tuple[float, float]]:
    """Return the periods of leaders whose events are missing. Only a leader records that it cannot commit."""
    unrecorded = (leadership for leadership in leaderships if not leadership.has_events)
    return [(period.begun, period.ended) for leadership in unrecorded for period in leadership.periods]
