"""Puts the events of several nodes into one order.

The order comes from the clocks, but they differ between nodes. So facts that follow from Raft come first: a term begins
with a candidate; a node follows a leader after its election, takes over after it was asked to, and learns of a change
of the members after the leader that committed it.
"""

from collections import Counter, deque
from collections.abc import Hashable, Iterable, Iterator, Mapping, Sequence

from raftctl.events.fields import INF, node_id_of, seconds_of
from raftnode.config.event_types import MEMBER_CHANGES
from raftnode.wire.client import EventRecord


def in_order(
    streams: Iterable[Sequence[EventRecord]], offsets: Mapping[int, float], future: float = INF
) -> Iterator[EventRecord]:
    """Yield the events of all `streams` in one order. Each stream has the events of one node.

    The order within a stream is kept, even if its clock was wrong. `offsets` comes from `clock_offsets()`.
    An event that is dated after `future` comes as early as possible, because it would hold back the rest of its stream.
    """
    waiting = [deque(stream) for stream in streams if stream]
    to_come = Counter(proof for stream in waiting for event in stream for proof in _proves(event))
    proved: set[Hashable] = set()
    times = [_time(stream[0], offsets, future) for stream in waiting]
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
            times[index] = _time(waiting[index][0], offsets, future)
        else:
            del waiting[index], times[index]


def _time(event: EventRecord, offsets: Mapping[int, float], future: float) -> tuple[bool, float, int]:
    """Return an event's place by a right clock. At equal times, the lower node id comes first."""
    seconds = seconds_of(event) - offsets.get(node_id_of(event), 0.0)
    return seconds <= future, seconds, node_id_of(event)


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
