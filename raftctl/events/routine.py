"""Decides which events a terminal folds: small steps, and news that another node has already reported."""

from collections import deque
from typing import Final

from raftnode.config.event_types import EVENT_LEVELS, MEMBER_CHANGES
from raftnode.wire.client import EventRecord

ROUTINE: Final = frozenset(
    {"peer.connected", "peer.disconnected", "transfer.requested", "snapshot.taken", "snapshot.sent"}
)
"""The types that are always routine. If a broken connection matters, the leader records member.impaired."""

CAMPAIGNING: Final = ("pre_candidate", "candidate")

CHANGES_MAX: Final = 1000
"""How many changes of the cluster are remembered."""


class Routine:
    """Tells routine events from news. Warnings, errors and events of unknown types are always news."""

    def __init__(self) -> None:
        self._leader: tuple[object, int] | None = None
        """The last leader that was news, with its term; the name is None after its loss."""
        self._changes: deque[tuple[object, ...]] = deque(maxlen=CHANGES_MAX)

    def covers(self, event: EventRecord) -> bool:
        """Return whether an event is routine. Call it once for each event, oldest first."""
        data = event.data
        if EVENT_LEVELS.get(event.type, "info") != "info":
            return False
        match event.type:
            case "role.changed" if data.get("now") == "leader":
                return self._knows_leader(event.node, event.term)
            case "role.changed":
                was, now = data.get("was"), data.get("now")
                return now in CAMPAIGNING or (was in CAMPAIGNING and now == "follower")
            case "leader.changed" if data.get("to") is not None:
                return self._knows_leader(data["to"], event.term)
            case "leader.changed":
                return self._knows_loss(data.get("from"), event.term)
            case "transfer.ended":
                return data.get("outcome") == "done"
            case "storage.scrubbed":
                return not data.get("damaged")
            case kind if kind in (*MEMBER_CHANGES, "level.raised") and "index" in data:
                return self._knows_change((kind, data["index"], data.get("id")))
        return event.type in ROUTINE

    def _knows_leader(self, name: object, term: int) -> bool:
        known, self._leader = self._leader, (name, term)
        return known == self._leader

    def _knows_loss(self, name: object, term: int) -> bool:
        if self._leader is not None and self._leader[0] != name:
            return True
        self._leader = (None, term)
        return False

    def _knows_change(self, change: tuple[object, ...]) -> bool:
        if change in self._changes:
            return True
        self._changes.append(change)
        return False
