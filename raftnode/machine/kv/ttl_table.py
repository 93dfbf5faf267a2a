"""How long keys live: the part of it that every node knows.

A key with a short time to live ends when the leader writes that it has ended. Only the leader's memory has the time.
A long time would begin again with each new leader and never end, so it ends by the cluster clock: a number of
milliseconds that the leader advances in the log, at least once a minute.

    written or renewed ---- TTL ----+---- a minute ----+
                                                       deadline on the cluster clock

The clock may be behind by the minute that the leader has not written yet.
"""

import struct
from typing import Final

from raftnode.machine.kv.pages import Pages
from raftnode.machine.kv.record import NAME_END, name_of
from raftnode.wire.kv import CLOCK_STEP_MS_MAX, SHORT_TTL_MS_MAX
from raftnode.wire.slots import Origin

_NUMBERS: Final = struct.Struct("<QQ")


def pack_time(key: bytes, ttl_ms: int, deadline: int, origin: int) -> bytes:
    """Return a record of `TtlTable.pages`: the name of a key, its `Origin`, its TTL and its deadline."""
    return name_of(key) + NAME_END + origin.to_bytes() + _NUMBERS.pack(ttl_ms, deadline)


def unpack_time(packed: bytes) -> tuple[int, int]:
    """Return the TTL and the deadline in a record of `TtlTable.pages`."""
    return _NUMBERS.unpack_from(packed, -_NUMBERS.size)


def unpack_origin(packed: bytes) -> int:
    """Return the `Origin` in a record of `TtlTable.pages`."""
    return packed[-_NUMBERS.size - 1]


class TtlTable:
    """The keys and leases with a time to live (TTL). Each has a deadline on the cluster clock; 0 for a short TTL."""

    __slots__ = ("clock_ms", "count", "pages", "started")

    def __init__(self, clock_ms: int = 0, pages: Pages | None = None) -> None:
        self.clock_ms = clock_ms
        self.pages = Pages() if pages is None else pages
        """In pages, so that a snapshot need not copy them all at once."""
        self.count = len(self.pages)
        """How many keys have a TTL. Other writes only look whether this is 0."""
        self.started: list[bytes] | None = None
        """The keys whose TTL has begun or ended lately, for the leader; None: this node does not lead."""

    def find(self, key: bytes) -> tuple[int, int]:
        """Return a key's TTL (0: it lives until it is deleted) and its deadline (0: only the leader knows it)."""
        packed = self.pages.get(key) if self.count else None
        return (0, 0) if packed is None else unpack_time(packed)

    def origin(self, key: bytes) -> int:
        """Return the `Origin` of a key. It may be UNKNOWN on some nodes only, so no command may depend on it."""
        packed = self.pages.get(key)
        return Origin.ORDINARY if packed is None else unpack_origin(packed)

    def set(self, key: bytes, ttl_ms: int, origin: int = Origin.ORDINARY) -> None:
        """Let a key live for so long from now on; 0: until it is deleted. A key that has a TTL keeps its origin."""
        if not ttl_ms:
            self.forget(key)
            return
        if (packed := self.pages.get(key)) is None:
            self.count += 1
        else:
            origin = unpack_origin(packed)
        deadline = self.clock_ms + ttl_ms + CLOCK_STEP_MS_MAX if ttl_ms > SHORT_TTL_MS_MAX else 0
        self.pages.put(key, pack_time(key, ttl_ms, deadline, origin))
        if self.started is not None:
            self.started.append(key)

    def restart(self, key: bytes) -> None:
        """Let the TTL of a key begin again, if it has one."""
        if (ttl_ms := self.find(key)[0]) > SHORT_TTL_MS_MAX:
            self.set(key, ttl_ms)
        elif ttl_ms and self.started is not None:
            self.started.append(key)

    def forget(self, key: bytes) -> None:
        """Let a key live until it is deleted, or forget a deleted key."""
        if self.find(key)[0]:
            self.pages.delete(key)
            self.count -= 1
            if self.started is not None:
                self.started.append(key)

    def is_before_deadline(self, key: bytes) -> bool:
        """Return whether a key with a long TTL must live on."""
        return self.find(key)[1] > self.clock_ms

    def advance(self, ms: int) -> None:
        """Advance the cluster clock, by CLOCK_STEP_MS_MAX at most. It never goes back."""
        self.clock_ms += min(max(ms, 0), CLOCK_STEP_MS_MAX)
