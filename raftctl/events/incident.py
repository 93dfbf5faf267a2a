"""An incident, and its text."""

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from typing import Final

from raftctl.events.fields import INF, seconds_of
from raftctl.events.outages import Outage
from raftctl.output.text import human_duration
from raftnode.cli_common.text import name_list
from raftnode.config.values import rfc3339
from raftnode.wire.client import EventRecord

NEAR_S: Final = 5.0
"""How long nodes may need to notice a fault or its end. Times that are closer than this count as overlapping."""


@dataclass(eq=False)
class Incident:
    """Something that an operator should know, with the events that show it.

    Attributes:
        code: The kind of incident: see INCIDENTS in raftnode(8).
        node: The node that it is about; empty for the whole cluster.
        summary: What happened, without the effects.
        begun: When it began, in seconds since the epoch. That may be before its first event.
        ended: When it ended; infinite if no event shows an end.
        cause: The cause without figures, so that equal causes can be counted; empty if it is unknown.
        away_seconds: How long the node did not run or was cut off; 0 if that is unknown.
        winners: The leaders that were elected because of it.
        unplanned_at: The times of those elections that no handover explains.
        is_symptom: Whether it may be only the effect of another incident, such as a leader's report of a silent member.
        is_blind: Whether missing events may hide an outage.
    """

    code: str
    node: str
    summary: str
    begun: float
    ended: float
    events: list[EventRecord]
    cause: str = ""
    away_seconds: float = 0.0
    winners: list[str] = field(default_factory=list)
    unplanned_at: tuple[float, ...] = ()
    outages: list[Outage] = field(default_factory=list)
    is_symptom: bool = False
    is_blind: bool = False

    @property
    def start(self) -> str:
        """When it began, as RFC 3339."""
        return rfc3339(self.begun)

    @property
    def end(self) -> str:
        """When it ended, as RFC 3339. If it has not ended, this is the time of its last event."""
        return rfc3339(max([self.begun, *([self.ended] if self.is_over else map(seconds_of, self.events))]))

    @property
    def is_over(self) -> bool:
        """Whether an event shows its end."""
        return self.ended < INF

    @property
    def text(self) -> str:
        """What happened, with the effects."""
        return self.describe()

    def describe(self, present: str = "") -> str:
        """Return the text. If no event shows an end, `present` says what is known instead."""
        clauses = [self.summary]
        if len(self.winners) == 1:
            clauses.append(f"{self.winners[0]} became the leader")
        elif self.winners:
            clauses.append(f"{len(self.winners)} elections, the last won by {self.winners[-1]}")
        if self.outages:
            clauses.append(describe_outages(self.outages))
        if not self.is_over:
            clauses.append(present or "this may still be ongoing")
        elif self.away_seconds and self.node:
            clauses.append(f"{self.node} was unavailable for {lasting(self.away_seconds)}")
        return "; ".join(clauses)

    def overlaps(self, begun: float, ended: float, slack: float = 0.0) -> bool:
        """Return whether it overlaps a period, or misses it by at most `slack` seconds."""
        return self.begun - slack <= ended and begun <= self.ended + slack

    def absorb(self, other: Incident) -> None:
        """Take over the events and effects of another incident, and extend to its times."""
        self.begun, self.ended = min(self.begun, other.begun), max(self.ended, other.ended)
        self.events += other.events
        self.winners += other.winners
        self.unplanned_at += other.unplanned_at
        self.outages += other.outages


def describe_outages(outages: Sequence[Outage], clock: Callable[[str], str] = str) -> str:
    """Return for how long writes were impossible. `clock` formats a time from `rfc3339()`."""
    missing = sorted({node for outage in outages for node in outage.missing})
    why = f" (the events of {name_list(missing)} are missing)" if missing else ""
    last = max(outages, key=lambda outage: outage.ended)
    if last.ended == INF:
        return f"no writes since {clock(rfc3339(last.begun))}{why}"
    if any(outage.since_unknown for outage in outages):
        return f"no writes from an unknown time until {clock(rfc3339(last.ended))}{why}"
    bound = "at least " if missing else ""
    total = " in total" if len(outages) > 1 else ""
    return f"no writes for {bound}{lasting(sum(outage.seconds for outage in outages))}{total}{why}"


def lasting(seconds: float) -> str:
    """Return a duration as text."""
    return f"{max(seconds * 1000, 1):.0f}ms" if seconds < 0.1 else human_duration(seconds)
