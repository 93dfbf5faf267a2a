"""Recognizes the retry of a write whose entry is still on its way to a quorum.

A session would apply a second entry only once, too. But on a slow link, each copy would delay all later writes, and the
client would give up before its latest copy is committed.
"""

from collections import OrderedDict
from typing import Final

WRITE_BYTES_MIN: Final = 256
"""A shorter command is not tracked, because a second entry costs less than tracking every write."""

type WriteId = tuple[int, int, str]
"""(session, sequence, caller)."""


class ProposedWrites:
    """The log indexes of the writes that this leader has proposed in its term."""

    def __init__(self) -> None:
        self._indexes: OrderedDict[WriteId, int] = OrderedDict()

    def add(self, writes: dict[WriteId, int], first_index: int, applied_index: int) -> None:
        """Remember writes by their positions in a batch that begins at `first_index`, and forget the applied ones."""
        indexes = self._indexes
        while indexes and next(iter(indexes.values())) <= applied_index:
            indexes.popitem(last=False)
        for write, position in writes.items():
            indexes[write] = first_index + position

    def index_of(self, write: WriteId) -> int:
        """Return the index of a write's entry, which may be applied already; 0: unknown."""
        return self._indexes.get(write, 0)

    def clear(self) -> None:
        """Forget all: this node no longer leads."""
        self._indexes.clear()
