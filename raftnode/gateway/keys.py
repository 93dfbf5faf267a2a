"""Ranges of keys, and the gateway's own keys.

The keys and values of clients are stored as they are. The gateway's own keys begin with OWN, and no client sees them:

    lease/ID     the lease's TTL in seconds, and its owner. The lease ends when this key expires.
    of/ID/KEY    a mark: KEY is attached while both have the same mod_revision, so a later write detaches it
    member/ID    the URL of the gateway beside this node
    compacted    the revision of the last Compact
    transient    the puts whose keys their own transaction has deleted again. etcd shows watches both events.
"""

from typing import Final, NamedTuple, Self

from raftnode.gateway.errors import invalid
from raftnode.wire.gateway import LEASE, MARK, OWN
from raftnode.wire.kv import prefix_end, range_prefix

COMPACTED: Final = OWN + b"compacted"
TRANSIENT: Final = OWN + b"transient"


def lease_key(lease: int) -> bytes:
    """Return the key that stands for a lease."""
    return LEASE + b"%d" % lease


def mark_key(lease: int, key: bytes) -> bytes:
    """Return the key that attaches `key` to a lease."""
    return MARK + b"%d/" % lease + key


class Span(NamedTuple):
    """The keys from `start` up to but not including `end`. An empty `end` is no limit."""

    start: bytes
    end: bytes

    @classmethod
    def of(cls, key: bytes, range_end: bytes = b"") -> Self:
        """Return the keys that a request names. In etcd, no `range_end` means one key, and a zero byte no limit."""
        if not key:
            raise invalid("key is not provided")
        return cls(key, b"" if range_end == b"\0" else range_end or key + b"\0")

    @property
    def is_single(self) -> bool:
        """Whether it has only the key `start`."""
        return self.end == self.start + b"\0"

    @property
    def prefix(self) -> bytes:
        """The longest prefix that all its keys have."""
        return self.start if self.is_single else range_prefix(self.start, self.end)

    def has(self, key: bytes) -> bool:
        """Return whether `key` is one of its keys."""
        return self.start <= key and (not self.end or key < self.end)

    def without_own(self) -> list["Span"]:
        """Return its parts before and after the gateway's own keys."""
        parts = Span(self.start, min(self.end or OWN, OWN)), Span(max(self.start, prefix_end(OWN)), self.end)
        return [part for part in parts if part.has(part.start)]
