"""Ranges of keys."""

from typing import Self

import msgspec

from raftnode.gateway.errors import invalid
from raftnode.wire.kv import range_prefix


class Span(msgspec.Struct, frozen=True, gc=False):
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
