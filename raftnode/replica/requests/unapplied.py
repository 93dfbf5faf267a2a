"""Keeps the writes that a leader has proposed and not applied, to predict how many keys a lease will have."""

from collections import Counter, deque
from collections.abc import Sequence
from typing import NamedTuple

from raftnode.core.errors import SerializationError
from raftnode.wire.entries import WriteEntry, decode_entry
from raftnode.wire.kv import decode_command, operations_of
from raftnode.wire.txn import Assign


class _Batch(NamedTuple):
    last_index: int
    entries: Sequence[bytes]
    size_bytes: int


class UnappliedWrites:
    """The data of the clients' entries. It is decoded only when leases expire, so that a write pays nothing for it."""

    def __init__(self) -> None:
        self._batches: deque[_Batch] = deque()
        self._size_bytes = 0

    def add(self, last_index: int, entries: Sequence[bytes], size_bytes: int) -> None:
        """Keep a batch of checked writes that was appended after all others."""
        self._batches.append(_Batch(last_index, entries, size_bytes))
        self._size_bytes += size_bytes

    def release(self, applied_index: int) -> None:
        """Drop the batches that end at or before this index."""
        while self._batches and self._batches[0].last_index <= applied_index:
            self._size_bytes -= self._batches.popleft().size_bytes

    def clear(self) -> None:
        """Drop all batches, because this node no longer leads."""
        self._batches.clear()
        self._size_bytes = 0

    def count_attachments(self, bytes_max: int) -> Counter[int] | None:
        """Return the most keys that these writes attach to each lease, or None if they are too large or unreadable."""
        if self._size_bytes > bytes_max:
            return None
        counts: Counter[int] = Counter()
        try:
            for batch in self._batches:
                for data in batch.entries:
                    counts.update(_assigned_leases(data))
        except SerializationError:
            # The check has decoded each command, but the limit on nesting can depend on the depth of the stack.
            return None
        return counts


def _assigned_leases(data: bytes) -> list[int]:
    """Return the lease of each step that attaches a key, in all branches. Raises SerializationError."""
    entry = decode_entry(data)
    if not isinstance(entry, WriteEntry):
        return []
    steps = operations_of(decode_command(entry.command))
    return [step.lease for step in steps if isinstance(step, Assign) and step.lease]
