"""The leases of the store, and the keys of each.

A lease is a record apart from the keys, with its owner as the value. Its TTL is in the TTL table under the same name,
so the leader renews and expires it as it does a key. A key's record names its lease; `attached` is the reverse index.
"""

from collections.abc import Iterator
from typing import Final

from raftnode.machine.kv.pages import Pages
from raftnode.machine.kv.record import NAME_END, key_of, name_of, unpack
from raftnode.machine.kv.ttl_table import TtlTable
from raftnode.wire.kv import prefix_end
from raftnode.wire.leases import FOREIGN, lease_key
from raftnode.wire.txn import Cause

ENDING_TTL_MS: Final = 1
"""Marks a lease that has ended with more keys than one entry can delete. The leader expires it until none is left."""


class LeaseTable:
    """The leases by name."""

    __slots__ = ("_times", "attached", "pages")

    def __init__(self, times: TtlTable) -> None:
        self._times = times
        self.pages = Pages()
        self.attached = Pages()
        """An empty record LEASE/KEY for each attached key."""

    def obstacle(self, lease: int, owner: str | None) -> Cause | None:
        """Return why `owner` cannot use a lease, if so. The owner None may use all leases."""
        packed = self.pages.get(name := lease_key(lease))
        if packed is None or self.is_ending(name):
            return Cause.LEASE_NOT_FOUND
        return None if owner is None or unpack(packed).value == owner.encode() else Cause.FOREIGN_LEASE

    def ttl_for(self, lease: int, owner: str | None) -> int:
        """Return the answer to a renewal by `owner`: the TTL in milliseconds, 0 if the lease has ended, or FOREIGN."""
        if cause := self.obstacle(lease, owner):
            return FOREIGN if cause is Cause.FOREIGN_LEASE else 0
        return self._times.find(lease_key(lease))[0]

    def is_ending(self, name: bytes) -> bool:
        """Return whether the lease with this name has ended, and still has keys."""
        return self._times.find(name)[0] == ENDING_TTL_MS

    def attach(self, lease: int, key: bytes) -> None:
        """Note that the record of a key names this lease."""
        self.attached.put(_prefix(lease) + key, attachment(lease, key))

    def detach(self, lease: int, key: bytes) -> None:
        """Undo `attach()`."""
        self.attached.delete(_prefix(lease) + key)

    def keys_of(self, lease: int, start: bytes = b"") -> Iterator[bytes]:
        """Iterate over the keys of a lease from `start` on, in their order."""
        prefix = _prefix(lease)
        return (key_of(entry)[len(prefix) :] for entry in self.attached.between(prefix + start, prefix_end(prefix)))

    def count_keys(self, lease: int, most: int) -> int:
        """Return how many keys a lease has, up to `most`."""
        prefix = _prefix(lease)
        return self.attached.count(prefix, prefix_end(prefix), most)


def attachment(lease: int, key: bytes) -> bytes:
    """Return a record of `LeaseTable.attached`."""
    return name_of(_prefix(lease) + key) + NAME_END


def _prefix(lease: int) -> bytes:
    return b"%d/" % lease
