"""Makes incidents of the warnings and errors that no other incident has, so that `events explain` hides none.

A new type of event needs no rule here: it is shown with its fields. The same holds for a type from a later version,
whose level is not known.
"""

from bisect import insort
from collections.abc import Iterable, Sequence
from dataclasses import replace
from typing import Final

from raftctl.story.cases import JOIN_S, REPEAT_S
from raftctl.story.incidents import Incident
from raftctl.story.timeline import seconds_of, with_names, with_plain_names
from raftctl.view.damage import Damage, find_damage
from raftnode.config.event_types import EVENT_LEVELS
from raftnode.config.values import rfc3339
from raftnode.wire.client import EventRecord

EFFECTS: Final = frozenset({"member.impaired", "quorum.lost", "node.refused", "node.removed"})
"""Events that follow from other incidents, such as a restart or a removal, and belong to them if they are near."""

STARTS: Final = ("cluster.started", "node.started", "node.restored")
"""Incidents that have no such effects."""


def with_unexplained(incidents: Sequence[Incident], events: Iterable[EventRecord], *, is_blind: bool) -> list[Incident]:
    """Return `incidents`, and those for the other warnings and errors, oldest first. `is_blind`: see `Incident`."""
    events = [with_plain_names(event) for event in with_names(events)]
    known, damaged = list(incidents), [*map(_about_damage, find_damage(events))]
    used = {event.cursor for incident in known + damaged for event in incident.events}
    explainable = EFFECTS | {incident.code for incident in known}
    rest = []
    for event in events:
        if EVENT_LEVELS.get(event.type) == "info" or event.cursor in used:
            continue
        causes = (index for index, incident in enumerate(known) if _explains(incident, event))
        if event.type in explainable and (cause := next(causes, None)) is not None:
            together = list(known[cause].events)
            insort(together, event, key=seconds_of)
            known[cause] = replace(known[cause], events=tuple(together))
        else:
            rest.append(event)
    added = [replace(incident, is_blind=is_blind) for incident in (*damaged, *map(_about_repeats, _repeats(rest)))]
    return sorted(known + added, key=lambda incident: incident.start)


def _explains(incident: Incident, event: EventRecord) -> bool:
    """Return whether an incident already says what an event does, or has it as an effect."""
    is_about = incident.node in (event.node, event.data.get("member"), event.data.get("peer"))
    is_effect = event.type in EFFECTS and incident.code not in STARTS and (is_about or bool(incident.outages))
    if not (is_effect or (is_about and incident.code == event.type)):
        return False
    at = seconds_of(event)
    return incident.start <= rfc3339(at + JOIN_S) and (not incident.is_over or rfc3339(at - JOIN_S) <= incident.end)


def _repeats(events: Iterable[EventRecord]) -> list[list[EventRecord]]:
    """Group the events that a node repeated soon about the same caller, peer or member."""
    groups: dict[tuple[str, ...], list[list[EventRecord]]] = {}
    for event in events:
        about = (str(event.data.get(field)) for field in ("caller", "peer", "member"))
        same = groups.setdefault((event.node, event.type, *about), [])
        if not same or seconds_of(event) - seconds_of(same[-1][-1]) > REPEAT_S:
            same.append([])
        same[-1].append(event)
    return [group for same in groups.values() for group in same]


def _about_repeats(events: Sequence[EventRecord]) -> Incident:
    """Return the incident that shows the fields which all events share, and the others of the last one."""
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
    return _incident(events, f"{text}: {details}" if details else text)


def _about_damage(damage: Damage) -> Incident:
    """Return the incident of a damaged file, which lasts until the file is healed."""
    cause = f"{damage.found.node} had a damaged {damage.kind}"
    events = [damage.found] if damage.end is None else [damage.found, damage.end]
    incident = _incident(events, f"{cause}: {damage.reason}; {damage.outcome}")
    return replace(incident, cause=cause, is_over=damage.end is not None)


def _incident(events: Sequence[EventRecord], text: str) -> Incident:
    """Return an incident that is over. Its code is the type of its first event."""
    first = events[0]
    start, end = rfc3339(seconds_of(first)), rfc3339(seconds_of(events[-1]))
    return Incident(start, end, first.type, first.node, text, "", elections=0, is_over=True, events=tuple(events))
