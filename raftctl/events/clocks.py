"""Corrects the times of events by the present error of each node's clock. Earlier errors are unknown."""

from collections.abc import Iterable, Mapping
from statistics import median_low
from typing import Final

from msgspec.structs import replace

from raftctl.events.fields import node_id_of, seconds_of, time_of
from raftnode.config.values import rfc3339
from raftnode.wire.client import EventRecord

CLOCK_TOLERANCE_S: Final = 1.0
"""Clocks that differ by less than this are not corrected."""


def clock_offsets(ahead: Mapping[int, float]) -> dict[int, float]:
    """Return how far each wrong clock is ahead of the median clock. `ahead` has the measurements, by node id."""
    median = median_low(ahead.values()) if ahead else 0.0
    return {node: seconds - median for node, seconds in ahead.items() if abs(seconds - median) >= CLOCK_TOLERANCE_S}


def with_right_times(events: Iterable[EventRecord], offsets: Mapping[int, float]) -> list[EventRecord]:
    """Return the events with the times that the median clock would have shown."""
    return [_shifted(event, -offset) if (offset := offsets.get(node_id_of(event))) else event for event in events]


def _shifted(event: EventRecord, seconds: float) -> EventRecord:
    alive_until = time_of(event.data.get("alive_until"))
    data = event.data if alive_until is None else event.data | {"alive_until": rfc3339(alive_until + seconds)}
    return replace(event, ts=rfc3339(seconds_of(event) + seconds), data=data)
