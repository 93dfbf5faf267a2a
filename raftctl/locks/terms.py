"""The options of raftctl lock and raftctl elect, after they were checked."""

from typing import NamedTuple


class Terms(NamedTuple):
    """How to hold a lock. Times are in seconds."""

    key: bytes
    value: bytes
    ttl: float
    grace: float
    wait: float
    hold: float
    slots: int
    busy_exit: int | None
    is_election: bool
    """Whether this host stays a candidate until it is stopped."""
