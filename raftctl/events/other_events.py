"""Makes incidents of damaged files and of the remaining warnings and errors, so that `events explain` hides none.

A new type of event needs no rule here: it is shown with its fields. The same holds for a type from a later version,
whose level is not known.
"""

from collections.abc import Iterable, Sequence
from typing import Final

from raftctl.events.damage import Damage, find_damage
from raftctl.events.fields import INF, seconds_of, text_of
from raftctl.events.incident import Incident
from raftnode.cli_common.text import name_list
from raftnode.config.event_types import EVENT_LEVELS
from raftnode.wire.client import EventRecord
from raftnode.wire.hello import REJECT_REMOVED

REPEAT_S: Final = 90.0
"""Warnings within this time share a line. Nodes repeat a warning once a minute."""


def find_warnings(events: Sequence[EventRecord], known: Iterable[Incident]) -> list[Incident]:
    """Return incidents for the warnings and errors that are in no `known` incident."""
    damaged = [_about_damage(damage) for damage in find_damage(events)]
    used = {event.cursor for incident in (*known, *damaged) for event in incident.events}
    rest = (event for event in events if EVENT_LEVELS.get(event.type) != "info" and event.cursor not in used)
    return damaged + [_about_repeats(repeats) for repeats in _repeats(rest)]


def _repeats(events: Iterable[EventRecord]) -> list[list[EventRecord]]:
    """Group the events that a node repeated soon about the same caller, peer or member."""
    groups: dict[tuple[str, ...], list[list[EventRecord]]] = {}
    for event in events:
        # All members refuse a node for the same reason.
        source = text_of(event, "code") if event.type == "node.refused" else event.node
        about = (text_of(event, field) for field in ("caller", "peer", "member"))
        same = groups.setdefault((source, event.type, *about), [])
        if not same or seconds_of(event) - seconds_of(same[-1][-1]) > REPEAT_S:
            same.append([])
        same[-1].append(event)
    return [group for same in groups.values() for group in same]


def _about_repeats(events: list[EventRecord]) -> Incident:
    """Return the incident of a repeated event. Its code is the type of the event."""
    last = events[-1]
    incident = Incident(last.type, last.node, _describe(events), seconds_of(events[0]), seconds_of(last), events)
    if last.type == "node.refused":
        incident.node, refusers = text_of(last, "peer"), name_list(sorted({event.node for event in events}))
        incident.summary = f"{refusers} refused {incident.node}: {text_of(last, 'reason')}"
        incident.cause = f"{incident.node} was refused"
    incident.is_symptom = last.type in ("node.removed", "events.not_saved") or last.data.get("code") == REJECT_REMOVED
    return incident


def _describe(events: Sequence[EventRecord]) -> str:
    """Return the fields that all events share, and the other fields of the last one."""
    last = events[-1]
    shared = [name for name, value in last.data.items() if all(event.data.get(name) == value for event in events)]
    same = " ".join(f"{name}={last.data[name]}" for name in shared)
    other = " ".join(f"{name}={value}" for name, value in last.data.items() if name not in shared)
    details = "; ".join(part for part in (same, other and f"the last one: {other}") if part)
    text = f"{last.node} recorded {last.type}"
    if last.type not in EVENT_LEVELS:
        text += " (unknown to this raftctl)"
    if len(events) > 1:
        text += f", {len(events)} times"
    return f"{text}: {details}" if details else text


def _about_damage(damage: Damage) -> Incident:
    """Return the incident of a damaged file, which lasts until the file is healed."""
    found, end = damage.found, damage.end
    cause = f"{found.node} had a damaged {damage.kind}"
    ended, events = (INF, [found]) if end is None else (seconds_of(end), [found, end])
    summary = f"{cause}: {damage.reason}; {damage.outcome}"
    return Incident(found.type, found.node, summary, seconds_of(found), ended, events, cause)
