"""Reads the fields of an event. They may have any value, because an event can be damaged or from another version."""

from datetime import datetime
from typing import Final

from raftnode.wire import legacy
from raftnode.wire.client import EventRecord

INF: Final = float("inf")


def node_id_of(event: EventRecord) -> int:
    """Return the id of the node that recorded an event."""
    return int(event.cursor.partition(":")[0])


def sequence_of(event: EventRecord) -> int:
    """Return the number of an event among those of its node."""
    return int(event.cursor.partition(":")[2])


def time_of(value: object) -> float | None:
    """Return an RFC 3339 time in seconds since the epoch, or None if it is invalid."""
    try:
        return datetime.fromisoformat(str(value)).timestamp()
    except ValueError, OverflowError:
        return None


def seconds_of(event: EventRecord) -> float:
    """Return the time of an event in seconds since the epoch, or 0 if it is invalid."""
    return time_of(event.ts) or 0.0


def duration_of(event: EventRecord, name: str) -> float | None:
    """Return a field that holds seconds, or None if it is missing or invalid."""
    value = event.data.get(name)
    return float(value) if isinstance(value, int | float) and 0 <= value < 1e9 else None


def backdated(event: EventRecord, name: str) -> float:
    """Return the time of an event minus the seconds in a field, if the event has that field."""
    return seconds_of(event) - (duration_of(event, name) or 0.0)


def text_of(event: EventRecord, name: str) -> str:
    """Return a field as text, which is empty if the field is missing or null."""
    value = event.data.get(name)
    return "" if value is None else str(value)


def is_leaderless(event: EventRecord) -> bool:
    """Return whether an event is the quorum.lost of a node that did not lead. The others may still have a quorum."""
    # `no_writes_seconds` does not decide this, because a leader that has stepped down leaves it out too.
    return event.type == "quorum.lost" and legacy.is_no_leader_reason(text_of(event, "reason"))


def caller_of(event: EventRecord) -> str:
    """Return the name or the host of the client that asked for a change; empty if the event has neither."""
    client = text_of(event, "client")
    return text_of(event, "caller") or client.rpartition(":")[0] or client
