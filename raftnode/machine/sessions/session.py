"""One client's session: up to where its writes are closed, and the results of the open ones."""

from typing import Final

RESULT_OVERHEAD_BYTES: Final = 128
"""The approximate overhead of a remembered result, without its bytes."""
SESSION_OVERHEAD_BYTES: Final = 400
"""The approximate memory of an idle session, without the bytes of its last result."""


class Session:
    """One client's open writes. `generation` is how many snapshots were taken before it was last copied.

    `by` is the caller who opened it; empty: one without a name.
    """

    __slots__ = ("acknowledged", "by", "generation", "id", "results")

    def __init__(self, session_id: int, acknowledged: int = 0, generation: int = 0, by: str = "") -> None:
        self.id = session_id
        self.by = by
        self.acknowledged = acknowledged
        self.generation = generation
        self.results: dict[int, bytes] = {}

    @property
    def size_bytes(self) -> int:
        """How many bytes its results hold."""
        return sum(map(len, self.results.values())) + RESULT_OVERHEAD_BYTES * len(self.results)

    def copy(self, generation: int) -> Session:
        """Return an equal session that belongs to `generation`."""
        session = Session(self.id, self.acknowledged, generation, self.by)
        session.results = self.results.copy()
        return session

    def acknowledge(self, sequence: int) -> int:
        """Close the sequences up to `sequence`, and return by how many bytes the session shrank."""
        results = self.results
        # A client may acknowledge any number at once: the cost is bounded by the remembered results.
        is_near = sequence - self.acknowledged <= len(results)
        size = 0
        for s in range(self.acknowledged + 1, sequence + 1) if is_near else [s for s in results if s <= sequence]:
            if (result := results.pop(s, None)) is not None:
                size += len(result) + RESULT_OVERHEAD_BYTES
        self.acknowledged = sequence
        return size
