"""Finds which nodes were members at a given time, and whether their events are available."""

from collections.abc import Iterable, Sequence
from typing import Final

from msgspec.structs import replace

from raftctl.events.fields import INF, node_id_of, seconds_of, text_of
from raftnode.config.event_types import MEMBER_CHANGES
from raftnode.wire.client import EventRecord

_MEMBER_FIELDS: Final = {
    "leader.changed": ("from", "to"),
    "peer.connected": ("peer",),
    "peer.disconnected": ("peer",),
    "transfer.begun": ("to",),
    "transfer.ended": ("to",),
    "transfer.requested": ("leader",),
} | dict.fromkeys((*MEMBER_CHANGES, "member.impaired", "member.recovered"), ("member",))
"""The fields that name a member, by the type of the event."""

_NODE_FIELDS: Final = _MEMBER_FIELDS | {"node.refused": ("peer",), "peer.refused": ("peer",)}
"""The same, with the fields that may name other nodes."""

_ID_PREFIX: Final = "node "
"""Precedes the id of a node whose name no event has. A name cannot contain a space."""


def with_names(events: Sequence[EventRecord]) -> list[EventRecord]:
    """Return the events with names instead of ids. After a member's removal, the others record only its id."""
    names = {str(node_id_of(event)): event.node for event in events}
    names |= {text_of(event, "id"): text_of(event, "member") for event in events if event.type in MEMBER_CHANGES}
    known = set(names.values())

    def named(event: EventRecord) -> EventRecord:
        values = {field: text_of(event, field) for field in _NODE_FIELDS.get(event.type, ())}
        ids = {field: value for field, value in values.items() if value.isdecimal() and value not in known}
        data = {field: names.get(node_id, _ID_PREFIX + node_id) for field, node_id in ids.items()}
        return replace(event, data=event.data | data) if data else event

    return [named(event) for event in events]


class Members:
    """The members that the events mention. The events must come from `with_names()`."""

    def __init__(self, events: Iterable[EventRecord]) -> None:
        self._names: set[str] = set()
        self._kinds: dict[str, str] = {}
        self._first_event_at: dict[str, float] = {}
        self._changes: dict[str, dict[str, tuple[float, bool]]] = {}
        """For each member and log index: the time of the change, and whether it added or removed the member."""
        for event in events:
            self._take(event)
        self._non_voters = {name for name, kind in self._kinds.items() if kind in ("learner", "observer")}

    def _take(self, event: EventRecord) -> None:
        self._first_event_at.setdefault(event.node, seconds_of(event))
        self._names.add(event.node)
        self._names.update(name for field in _MEMBER_FIELDS.get(event.type, ()) if (name := text_of(event, field)))
        if event.type == "role.changed":
            self._kinds[event.node] = text_of(event, "now")
        elif event.type in MEMBER_CHANGES and event.type != "member.removed":
            self._kinds[text_of(event, "member")] = text_of(event, "kind")
        if event.type in ("member.added", "member.removed"):
            changes = self._changes.setdefault(text_of(event, "member"), {})
            changes.setdefault(text_of(event, "index"), (seconds_of(event), event.type == "member.added"))

    def is_member(self, name: str, at: float) -> bool:
        """Return whether a node was a member at a time."""
        changes = sorted(self._changes.get(name, {}).values())
        if earlier := [is_added for changed_at, is_added in changes if changed_at <= at]:
            return earlier[-1]
        return not (changes and changes[0][1])

    def present(self, at: float) -> set[str]:
        """Return the members whose events reach back to a time."""
        return {name for name, first in self._first_event_at.items() if first <= at and self.is_member(name, at)}

    def missing(self, at: float = INF) -> list[str]:
        """Return the members whose events of that time are missing."""
        names = sorted(name for name in self._names - self.present(at) if self.is_member(name, at))
        # Until its removal is committed, a member appears both by its name and by its id. Count it once.
        return [name for name in names if not name.startswith(_ID_PREFIX)] or names

    def is_minority(self, at: float = INF) -> bool:
        """Return whether the voters with events are no majority. The others may then have worked without them."""
        missing = set(self.missing(at)) - self._non_voters
        return bool(missing) and len(missing) >= len(self.present(at) - self._non_voters)
