"""Corrects the times of events by the present error of each node's clock.

Earlier errors are unknown, with one exception: an event in the future was recorded before a clock was set back.
"""

from collections.abc import Iterable, Mapping
from typing import Final

from msgspec.structs import replace

from raftctl.events.fields import node_id_of, seconds_of, time_of
from raftnode.config.values import rfc3339
from raftnode.wire.client import EventRecord

CLOCK_TOLERANCE_S: Final = 1.0
"""Clocks that differ by less than this are not corrected."""


def median_ahead(ahead: Mapping[int, float]) -> float:
    """Return how far the median clock is ahead of this machine's. `ahead` has the measurements, by node id."""
    return sorted(ahead.values())[(len(ahead) - 1) // 2] if ahead else 0.0


def clock_offsets(ahead: Mapping[int, float]) -> dict[int, float]:
    """Return how far each wrong clock is ahead of the median clock. `ahead` has the measurements, by node id."""
    median = median_ahead(ahead)
    return {node: seconds - median for node, seconds in ahead.items() if abs(seconds - median) >= CLOCK_TOLERANCE_S}


def with_right_times(events: Iterable[EventRecord], offsets: Mapping[int, float]) -> list[EventRecord]:
    """Return the events with the times that the median clock would have shown."""
    return [_shifted(event, -offset) if (offset := offsets.get(node_id_of(event))) else event for event in events]


def without_future(events: Iterable[EventRecord], future: float, earliest: str = "") -> list[EventRecord]:
    """Give each event that is dated after `future` the earliest time that it can have: that of the preceding event.

    `events` come from `in_order()` and `with_right_times()`. An event without a predecessor gets the time `earliest`,
    or keeps its own if that is empty.
    """
    found = []
    for event in events:
        if seconds_of(event) <= future:
            earliest = event.ts
        elif earliest:
            event = replace(event, ts=earliest)
        if (time_of(event.data.get("alive_until")) or 0.0) > future:
            event = replace(event, data={name: value for name, value in event.data.items() if name != "alive_until"})
        found.append(event)
    return found


def _shifted(event: EventRecord, seconds: float) -> EventRecord:
    alive_until = time_of(event.data.get("alive_until"))
    data = event.data if alive_until is None else event.data | {"alive_until": rfc3339(alive_until + seconds)}
    return replace(event, ts=rfc3339(seconds_of(event) + seconds), data=data)
