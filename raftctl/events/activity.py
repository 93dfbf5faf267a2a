"""Finds what each node did, from its own events: it led, followed, had no leader, or was absent."""

import enum
from collections.abc import Iterable, Iterator, Sequence
from itertools import pairwise
from typing import NamedTuple

from raftctl.events.fields import INF, backdated, seconds_of, text_of, time_of
from raftnode.wire.client import EventRecord


class Activity(enum.StrEnum):
    """What a node does. The value is its sign in the timeline."""

    LEADS = "L"
    FOLLOWS = "-"
    LEADERLESS = "?"
    ABSENT = "."
    UNKNOWN = " "


class Span(NamedTuple):
    """What a node did from `begun` until its next span. `term` is the term of its leader, or 0 without a leader."""

    begun: float
    activity: Activity
    term: int = 0


class Crash(NamedTuple):
    """The end of a process that recorded no stop. Unless `is_dated`, `at` is only the time of its last event."""

    at: float
    is_dated: bool


def find_crashes(events: Iterable[EventRecord]) -> dict[str, Crash]:
    """Return when the previous process of a node ended, by the cursor of each node.started event.

    A busy node saves the time (`alive_until`). An idle node writes nothing, but its peers record the lost connection.
    """
    crashes: dict[str, Crash] = {}
    last_event_at: dict[str, float] = {}
    disconnected_at: dict[str, dict[str, float]] = {}
    for event in events:
        at = seconds_of(event)
        if event.type == "peer.disconnected":
            disconnected_at.setdefault(text_of(event, "peer"), {})[event.node] = at
        elif event.type == "peer.connected":
            disconnected_at.get(text_of(event, "peer"), {}).pop(event.node, None)
        elif event.type == "node.started":
            last = last_event_at.get(event.node, at)
            times = [time_of(event.data.get("alive_until")), *disconnected_at.pop(event.node, {}).values()]
            dates = [time for time in times if time is not None and time >= last]
            crashes[event.cursor] = Crash(min(max(dates, default=last), at), bool(dates))
        last_event_at[event.node] = at
    return crashes


def find_activities(events: Sequence[EventRecord]) -> dict[str, list[Span]]:
    """Return the spans of each node that has events, oldest first."""
    found: dict[str, list[Span]] = {}
    crashes = find_crashes(events)
    for event in events:
        spans, at = found.setdefault(event.node, []), seconds_of(event)
        match event.type:
            case "node.started":
                if spans and spans[-1].activity is not Activity.ABSENT:
                    crash = crashes[event.cursor]
                    # If the time of the crash is unknown, the node may have followed its leader until this start.
                    unknown = Span(crash.at, Activity.UNKNOWN, spans[-1].term)
                    _append(spans, Span(crash.at, Activity.ABSENT) if crash.is_dated else unknown)
                _append(spans, Span(at, Activity.LEADERLESS))
            case "node.stopped" | "node.failed":
                _append(spans, Span(at, Activity.ABSENT))
            case "node.paused" if spans:
                resumed = spans[-1]._replace(begun=at)
                _append(spans, Span(backdated(event, "seconds"), Activity.ABSENT))
                _append(spans, resumed)
            case "leader.changed":
                _append(spans, Span(backdated(event, "silent_seconds"), Activity.LEADERLESS))
                if leader := text_of(event, "to"):
                    _append(spans, Span(at, Activity.LEADS if leader == event.node else Activity.FOLLOWS, event.term))
    return found


def _append(spans: list[Span], span: Span) -> None:
    """Append a span. A backdated span begins no earlier than the last one."""
    if spans and spans[-1].begun >= span.begun:
        span = span._replace(begun=spans.pop().begun)
    spans.append(span)


def with_ends(spans: Sequence[Span]) -> Iterator[tuple[Span, float]]:
    """Yield each span with its end."""
    return ((span, later.begun) for span, later in pairwise([*spans, Span(INF, Activity.UNKNOWN)]))
