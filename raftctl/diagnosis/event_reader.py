"""Reads the events that the checks and a member's screen need: the newest of each type.

Events are chosen by type and position. A time can only add events, so a wrong clock never hides the newest ones.
"""

from collections import Counter
from collections.abc import Mapping, Sequence
from typing import Final

from raftctl.cluster.connection import Cluster
from raftctl.cluster.view import Member, View
from raftctl.diagnosis.event_checks import FLAPPING_S
from raftctl.events.fields import seconds_of
from raftnode.config.event_types import OTHER_TYPES
from raftnode.wire.client import EventRecord, EventsResult, GetEvents

PAGE_S: Final = 2.0

FEW: Final = 30
MANY: Final = 2000

NEEDED: Final = {
    OTHER_TYPES: FEW,
    "storage.damaged": MANY,
    "storage.healed": MANY,
    "member.added": MANY,
    "member.removed": MANY,
}
"""How many events of each type are always read. If a new check needs old events, add their type."""

COUNTED: Final = ("node", "role", "leader", "quorum", "writes", "transfer", "member", "peer", "storage")
"""The subjects of the events that show elections, their causes, and refusals. The checks need all recent ones."""

RECENT_S: Final = 2 * FLAPPING_S
"""Includes the time before the elections that count, which may show their cause."""


class EventReader:
    """Keeps a bounded number of each member's events, so that a live screen asks only for the new ones."""

    def __init__(self) -> None:
        self._histories: dict[tuple[int, str], _History] = {}
        self.unread: dict[str, str] = {}
        """The members whose newest events the last `read()` did not reach, with the reason."""

    def read(self, cluster: Cluster, view: View, ahead: Mapping[int, float] | None = None) -> list[list[EventRecord]]:
        """Return the events of each member that has given its status, as far as it answers.

        `ahead` has how far the nodes' clocks are ahead of ours, by node id.
        """
        members: dict[str, Member] = {m.route: m for m in view.members if m.status}
        keys = {m.route: (m.id, m.status.instance_id) for m in view.members if m.status}
        self._histories = {key: self._histories.get(key) or _History() for key in keys.values()}
        histories: dict[str, _History] = {address: self._histories[key] for address, key in keys.items()}
        for address, history in histories.items():
            history.begin(cluster.now + (ahead or {}).get(members[address].id, 0.0))
        self.unread = {}
        waiting = list(histories)
        while waiting:
            found = cluster.ask(waiting, lambda address: histories[address].request(), cluster.deadline.capped(PAGE_S))
            asked, waiting = waiting, []
            for address in asked:
                if address in found.failed:
                    self.unread[members[address].name] = found.failed[address].message
                elif address not in found.answers:
                    self.unread[members[address].name] = found.reasons.get(address, "no answer in time")
                elif histories[address].take(found.answers[address]):
                    waiting.append(address)
        return [history.events for history in histories.values()]


class _History:
    """The events of one node that were read so far."""

    def __init__(self) -> None:
        self.events: list[EventRecord] = []
        self._cursor = ""
        self._counts = NEEDED
        self._now = 0.0
        self._has_omissions = False

    def begin(self, now: float) -> None:
        """Begin a reading at the time `now` of the node's clock, and drop the events that are no longer needed."""
        self._now, self._has_omissions = now, False
        self._counts = _needed(self.events, now)
        left = Counter(event.type for event in self.events)
        kept = []
        for event in self.events:
            if left[event.type] <= self._counts.get(event.type, FEW):
                kept.append(event)
            left[event.type] -= 1
        self.events = kept

    def request(self) -> GetEvents:
        """Return the request for the next page."""
        return GetEvents(0, self._cursor, newest=self._counts)

    def take(self, answer: EventsResult) -> bool:
        """Store a page. Return whether there is more to read."""
        self.events += answer.events
        self._has_omissions |= bool(answer.omitted_until)
        # A page also ends where events are missing, so only an unchanged cursor is the end.
        if answer.cursor != self._cursor:
            self._cursor = answer.cursor
            return True
        counts = self._counts | _needed(self.events, self._now)
        if not self._has_omissions or counts == self._counts:
            return False
        self.events, self._cursor, self._counts = [], "", counts
        return True


def _needed(events: Sequence[EventRecord], now: float) -> dict[str, int]:
    """Return how many events of each type the checks need, given the newest ones."""
    counts = dict(NEEDED)
    recent = Counter(event.type for event in events if seconds_of(event) >= now - RECENT_S)
    for type, count in recent.items():
        if count >= FEW and type.partition(".")[0] in COUNTED:
            counts[type] = MANY
    total = Counter(event.type for event in events)
    if total["storage.damaged"] and total["node.started"] >= FEW:
        # The first start after the damage may date its end.
        counts["node.started"] = MANY
    return counts
