"""Holds back recurring events, because they would overwrite the first events of a long outage.

Events are alike if they have the same type and subject. Alike events form a series, and the first events of a series
are recorded. Of the later ones, only the newest is held, with a count of the others:

    happened   x x x x x x x x x x x x x x x x x x x x x x x
    recorded   x x x x                 x                   x
               allowance               SUMMARY_SECONDS     the end

All held events are recorded together, in their order, and before any other event. So the record stays in the order of
time, and the last event about a subject shows its true state.
"""

from collections.abc import Mapping
from dataclasses import dataclass
from math import inf
from typing import Final, NamedTuple

from raftnode.config.event_types import MEMBER_CHANGES
from raftnode.core.types import NodeRole

EventValue = str | int | float | bool | list[int] | None

ALLOWANCE: Final = 30
"""How many events of a series are recorded in full. `events explain` needs them all to time an outage."""

QUIET_SECONDS: Final = 300.0
"""A series ends after this time without its own events or any held event. No retry pauses for so long."""

SUMMARY_SECONDS: Final = 600.0
"""How often the held events are recorded while their series last."""

NEVER_HELD: Final = frozenset(
    (
        # Changes and the audit trail.
        *MEMBER_CHANGES,
        "level.raised",
        "admin.request",
        "access.denied",
        "tls.reloaded",
        # A later start reads these.
        "node.started",
        "node.stopped",
        "node.failed",
        "snapshot.taken",
        "snapshot.installed",
        "snapshot.saved",
        "storage.scrubbed",
        "storage.past_dropped",
        # Limited to one a minute, from which `doctor` concludes that the node still tries.
        "node.refused",
    )
)

_SUBJECT: Final = ("peer", "member", "to", "now", "code", "state", "cause", "by", "outcome", "file", "name", "host")
"""The fields that distinguish two problems of one type. Terms, times and reasons differ in each repeat."""

_Key = tuple[str, ...]


class Occurrence(NamedTuple):
    """An event before it is recorded. `at` is in seconds since the epoch."""

    type: str
    term: int
    data: Mapping[str, EventValue]
    at: float


@dataclass
class _Series:
    last_at: float
    count: int = 0
    longest_gap: float = 0.0


class Repeats:
    """Decides which events are held. `now` is on a monotonic clock, because the time of day may jump."""

    def __init__(self) -> None:
        self._series: dict[_Key, _Series] = {}
        self.held: dict[_Key, Occurrence] = {}
        """The newest unrecorded event of each series, oldest first."""
        self._held_since = self._last_held_at = -inf

    def hold(self, event: Occurrence, now: float) -> bool:
        """Count an event. Return True if it is held, and False if the caller must record it."""
        if event.type in NEVER_HELD:
            return False
        key = (event.type, *(str(event.data.get(field)) for field in _SUBJECT))
        if self._count(key, now) <= _allowance(event):
            return False
        if not self.held:
            self._held_since = now
        if (earlier := self.held.pop(key, None)) is not None:
            event = event._replace(data={**event.data, "repeated": _omitted(earlier) + 1 + _omitted(event)})
        self.held[key], self._last_held_at = event, now
        return True

    def _count(self, key: _Key, now: float) -> int:
        """Add an event to its series, and return the length of the series."""
        # A lasting fault also has rare symptoms. With a new allowance each time, they would keep filling the record.
        if now - self._last_held_at >= QUIET_SECONDS:
            self._series = {k: s for k, s in self._series.items() if now - s.last_at < QUIET_SECONDS}
        series = self._series.setdefault(key, _Series(now))
        series.longest_gap = max(series.longest_gap, now - series.last_at)
        series.last_at = now
        series.count += 1
        return series.count

    def is_due(self, now: float) -> bool:
        """Return whether the held events have waited for SUMMARY_SECONDS, or all their series seem to have ended."""
        return now - self._held_since >= SUMMARY_SECONDS or all(self._has_paused(key, now) for key in self.held)

    def _has_paused(self, key: _Key, now: float) -> bool:
        """Return whether a series is silent for twice its longest gap. A false alarm doubles that, so few occur."""
        series = self._series.get(key)
        return series is None or now - series.last_at >= min(2 * series.longest_gap, QUIET_SECONDS)

    def release(self) -> list[Occurrence]:
        """Return the held events, oldest first, and forget them."""
        held, self.held = self.held, {}
        return list(held.values())


def _allowance(event: Occurrence) -> int:
    """Return how many events of this series are recorded in full. A failed pre-vote changes nothing: one is enough."""
    roles = {str(event.data.get("was")), str(event.data.get("now"))}
    return 1 if roles == {NodeRole.FOLLOWER.value, NodeRole.PRE_CANDIDATE.value} else ALLOWANCE


def _omitted(event: Occurrence) -> int:
    repeated = event.data.get("repeated")
    return repeated if isinstance(repeated, int) else 0
