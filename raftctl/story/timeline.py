"""Puts the events of several nodes into one order.

The order comes from the clocks, but they differ between nodes. So facts that follow from Raft come first: a term begins
with a candidate; a node follows a leader after its election, takes over after it was asked to, and learns of a change
of the members after the leader that committed it. clocks.py finds how far clocks were off.
"""

import re
from collections import Counter, deque
from collections.abc import Hashable, Iterable, Iterator, Mapping, Sequence
from datetime import datetime
from itertools import pairwise
from typing import Final

from msgspec.structs import replace

from raftnode.config.event_types import MEMBER_CHANGES
from raftnode.wire.client import EventRecord

CLOCKS_BEAR_S: Final = 1.0
"""Clocks that differ by less than this are not corrected."""

LATE_S: Final = 2.0
"""For how long after a cut or a pause a node may still read messages that were sent before."""

RECONNECTS_S: Final = 0.25
"""No process is started again so quickly, so a peer that is connected again within this time ran all the time."""


def number_of(event: EventRecord, name: str) -> float | None:
    """Return a field that must be a number of seconds; None if it is not."""
    value = event.data.get(name)
    return float(value) if isinstance(value, int | float) and 0 <= value < 1e9 else None


def node_id_of(event: EventRecord) -> int:
    """Return the id of the node that recorded an event."""
    return int(event.cursor.partition(":")[0])


def sequence_of(event: EventRecord) -> int:
    """Return the number of an event among those of its node."""
    return int(event.cursor.partition(":")[2])


def seconds_of(event: EventRecord) -> float:
    """Return when an event happened by its node's clock, in seconds since the epoch; 0 if that is not a time."""
    try:
        return datetime.fromisoformat(event.ts).timestamp()
    except (ValueError, OverflowError):
        return 0.0


_MEMBERS: Final = {
    "leader.changed": ("from", "to"),
    "peer.connected": ("peer",),
    "peer.disconnected": ("peer",),
    "transfer.begun": ("to",),
    "transfer.ended": ("to",),
    "transfer.requested": ("leader",),
} | dict.fromkeys((*MEMBER_CHANGES, "member.impaired", "member.recovered"), ("member",))
"""The fields that name a member, by the type of the event."""
_NODES: Final = _MEMBERS | {"node.refused": ("peer",), "peer.refused": ("peer",)}
"""The same for nodes that may not be members."""

_WITHOUT_VOTE: Final = ("learner", "observer")

_EARLIER: Final = "\x1f"
"""Stands between the name and the id of a member if a later member has the same name."""
_EARLIER_ID: Final = re.compile(f"{_EARLIER}[0-9]+")


def with_names(events: Iterable[EventRecord]) -> list[EventRecord]:
    """Return the events with names instead of ids: after a member was removed, the others record only its id.

    A machine that joins again is a new member with the same name. The earlier member then gets a name with its id, so
    that they are told apart. `without_id()` returns the name for people.
    """
    events = list(events)
    names = dict[str, str]()
    for event in events:
        for name, node_id in _identities(event):
            names.setdefault(node_id, name)
    ids = dict[str, list[str]]()
    for node_id, name in names.items():
        ids.setdefault(name, []).append(node_id)
    current = {name: same[0] for name, same in ids.items()}
    successors = {node_id: later for same in ids.values() for node_id, later in pairwise(same)}
    removals = set[tuple[int, str]]()
    """The ids of the nodes that have recorded a removal, each with the id of the removed member."""

    def name_of(value: str, by: int, node_id: str) -> str:
        """Return the name of a node that node `by` calls `value`. `node_id`: its id, if the event has that too."""
        is_id = value.isdecimal() and value not in ids
        if names.get(node_id) != value:
            node_id = value if is_id else current.get(value, "")
            if not is_id and (by, node_id) in removals:
                # A leader may report the next member of this name before it records that it was added.
                node_id = successors.get(node_id, node_id)
        if node_id not in names:
            return f"node {value}" if is_id else value
        name = names[node_id]
        return name if node_id == ids[name][-1] else f"{name}{_EARLIER}{node_id}"

    for position, event in enumerate(events):
        for name, node_id in _identities(event):
            # Other nodes may record a change of the earlier member late.
            if names[node_id] == name and ids[name].index(node_id) > ids[name].index(current[name]):
                current[name] = node_id
        changed = str(event.data.get("id")) if event.type in MEMBER_CHANGES else ""
        fields = {field: event.data.get(field) for field in _NODES.get(event.type, ())}
        by = node_id_of(event)
        data = {field: name_of(value, by, changed) for field, value in fields.items() if isinstance(value, str)}
        node = name_of(event.node, by, str(by))
        if event.type == "member.removed":
            removals.add((by, changed))
        if node != event.node or any(fields[field] != name for field, name in data.items()):
            events[position] = replace(event, node=node, data=event.data | data)
    return events


def _identities(event: EventRecord) -> Iterator[tuple[str, str]]:
    """Give the names of the nodes whose ids an event shows, with these ids."""
    yield event.node, str(node_id_of(event))
    if event.type in MEMBER_CHANGES:
        yield str(event.data.get("member")), str(event.data.get("id"))


def without_id(text: str) -> str:
    """Return a name or a text from `with_names()` without the ids of earlier members."""
    return _EARLIER_ID.sub("", text)


def with_plain_names(event: EventRecord) -> EventRecord:
    """Return an event from `with_names()` for people and programs."""
    data = {name: without_id(value) if isinstance(value, str) else value for name, value in event.data.items()}
    return replace(event, node=without_id(event.node), data=data)


def without_late_leaders(events: Sequence[EventRecord]) -> list[EventRecord]:
    """Return the events without a node's short return to a lost leader, just before the next leader.

    After a cut, the network delivers old heartbeats. They count only if the sender's events show that it still led,
    if it asked a node to take over afterwards, or if a node that had not lost it heard from it afterwards.
    """
    leaders: dict[str, object] = {}
    changes: dict[str, list[tuple[EventRecord, bool]]] = {}
    for event in events:
        if event.type == "leader.changed":
            leader = leaders[event.node] = event.data.get("to")
            changes.setdefault(event.node, []).append((event, leaders.get(str(leader)) == leader))
    led_until = {(str(e.data.get("leader")), e.term): seconds_of(e) for e in events if e.type == "transfer.requested"}
    for own in changes.values():
        followed = set[tuple[str, int]]()
        for (begin, _), (end, _) in pairwise(own):
            reign = str(begin.data.get("to")), begin.term
            if reign not in followed and "silent_seconds" in end.data:
                led_until[reign] = max(led_until.get(reign, 0.0), _heard_at(end))
            followed.add(reign)
    for own in changes.values():
        for index, ((lost, _), (back, leads), (end, _)) in enumerate(zip(own, own[1:], own[2:], strict=False)):
            found = next((event for event, _ in own[index + 2 : index + 4] if event.data.get("to")), back)
            heard_s = _heard_at(end) - seconds_of(back)
            is_return = (lost.data.get("from"), lost.term) == (back.data.get("to"), back.term)
            is_old = not leads and led_until.get((str(back.data.get("to")), back.term), 0.0) < seconds_of(back)
            if is_return and is_old and heard_s < LATE_S and found.term > back.term:
                events = list(_without_return(events, back, found))
    return list(events)


def _heard_at(change: EventRecord) -> float:
    """Return when a node last heard from the leader that it had until this change."""
    return seconds_of(change) - (number_of(change, "silent_seconds") or 0.0)


def _without_return(events: Iterable[EventRecord], back: EventRecord, found: EventRecord) -> Iterator[EventRecord]:
    """Give the events as if a node had had no leader from the event `back` until the event `found`."""
    for event in events:
        if event.node != back.node or sequence_of(event) < sequence_of(back) or event.term > found.term:
            yield event
        elif event.cursor == found.cursor:
            yield replace(event, data={"from": None, "to": event.data["to"]})
        elif event.type == "leader.ready":
            yield replace(event, data={})
        elif sequence_of(event) > sequence_of(found) or event.type not in ("leader.changed", "quorum.recovered"):
            yield event


def missing_nodes(events: Iterable[EventRecord]) -> list[str]:
    """Return the members that others mention, but whose own events are missing."""
    members, heard, removed = set[str](), set[str](), set[str]()
    for event in events:
        heard.add(event.node)
        members.update(name for field in _MEMBERS.get(event.type, ()) if isinstance(name := event.data.get(field), str))
        if event.type == "member.removed":
            removed.add(str(event.data.get("member")))
        elif event.type == "member.added":
            removed.discard(str(event.data.get("member")))
    return sorted(members - heard - removed)


def reconnections(events: Iterable[EventRecord]) -> set[str]:
    """Return the cursors of the ends of connections that do not show that the peer was away.

    A node that has loaded new certificates closes its connections itself, and they are made again at once.
    """
    found, reloaded, closed = set[str](), dict[str, float](), dict[tuple[str, str], EventRecord]()
    for event in events:
        if event.type == "tls.reloaded":
            reloaded[event.node] = seconds_of(event)
        elif event.type == "peer.disconnected":
            closed[event.node, str(event.data.get("peer"))] = event
            if event.node in reloaded and seconds_of(event) - reloaded[event.node] < RECONNECTS_S:
                found.add(event.cursor)
        elif event.type == "peer.connected":
            end = closed.pop((event.node, str(event.data.get("peer"))), None)
            if end is not None and seconds_of(event) - seconds_of(end) < RECONNECTS_S:
                found.add(end.cursor)
    return found


def added_times(events: Sequence[EventRecord]) -> dict[str, float]:
    """Return when each member was added. A leader may report a new member as down before it records that."""
    return {str(e.data.get("member")): seconds_of(e) for e in reversed(events) if e.type == "member.added"}


def is_minority(events: Sequence[EventRecord]) -> bool:
    """Return whether the voters with events are no majority, so that they do not know what the cluster did."""
    is_voter = dict[str, bool]()
    for event in events:
        if event.type == "role.changed":
            is_voter[event.node] = event.data.get("now") not in _WITHOUT_VOTE
        elif event.type in MEMBER_CHANGES:
            is_voter[str(event.data.get("member"))] = event.data.get("kind") not in _WITHOUT_VOTE
    missing = sum(is_voter.get(node, True) for node in missing_nodes(events))
    return missing > 0 and missing >= sum(is_voter.get(node, True) for node in {event.node for event in events})


def in_order(streams: Iterable[Sequence[EventRecord]], offsets: Mapping[str, float]) -> Iterator[EventRecord]:
    """Give the events of all `streams` in one order. Each stream has the events of one node.

    The order within a stream is kept, even if its clock was wrong. `offsets` has how far clocks were ahead, by the
    cursor of the event; see `clock_offsets()`.
    """
    waiting = [deque(stream) for stream in streams if stream]
    to_come = Counter(proof for stream in waiting for event in stream for proof in _proves(event))
    proved: set[Hashable] = set()
    times = [_time(stream[0], offsets) for stream in waiting]
    while waiting:
        ready = [
            index
            for index, stream in enumerate(waiting)
            if not any(proof in to_come and proof not in proved for proof in _needs(stream[0]))
        ]
        # If events wait for each other, they are damaged or from two clusters, and only the clocks decide.
        index = min(ready or range(len(waiting)), key=times.__getitem__)
        event = waiting[index].popleft()
        proved.update(_proves(event))
        yield event
        if waiting[index]:
            times[index] = _time(waiting[index][0], offsets)
        else:
            del waiting[index], times[index]


def _time(event: EventRecord, offsets: Mapping[str, float]) -> tuple[float, int]:
    """Return an event's time by a right clock. At equal times, the lower node id comes first."""
    return seconds_of(event) - offsets.get(event.cursor, 0.0), node_id_of(event)


def _proves(event: EventRecord) -> list[Hashable]:
    """Return the facts that other nodes can know only after this event."""
    data = event.data
    match event.type:
        case "role.changed" if data.get("now") == "candidate":
            return [("term", event.term)]
        case "leader.changed" if data.get("to") == event.node:
            return [("leader", event.term)]
        case "transfer.begun":
            return [("transfer", event.term, str(data.get("to")))]
        case change if change in MEMBER_CHANGES and "client" in data:
            return [("change", str(data.get("index")), str(data.get("id")))]
    return []


def _needs(event: EventRecord) -> list[Hashable]:
    """Return the facts that must have been established before this event."""
    data = event.data
    match event.type:
        case "role.changed" if data.get("now") == "candidate":
            return []
        case "leader.changed" if data.get("to") not in (None, event.node):
            return [("leader", event.term)]
        case "transfer.requested":
            return [("term", event.term), ("transfer", event.term, event.node)]
        case change if change in MEMBER_CHANGES and "client" not in data:
            return [("change", str(data.get("index")), str(data.get("id")))]
    return [("term", event.term)]
