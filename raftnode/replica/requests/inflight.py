"""Counts what a leader has proposed and not finished, so that flow control can limit it."""

from collections import deque


class Inflight:
    """A sum over batches of log entries, such as their bytes. A batch counts until its last entry is released.

    The sum does not depend on waiting clients, because an entry stays in the log when its client gives up.
    """

    def __init__(self) -> None:
        self._batches: deque[tuple[int, int]] = deque()
        self.total = 0

    def add(self, last_index: int, amount: int) -> None:
        """Count a batch that was appended after all others."""
        self._batches.append((last_index, amount))
        self.total += amount

    def release(self, index: int) -> None:
        """Stop counting the batches that end at or before `index`."""
        while self._batches and self._batches[0][0] <= index:
            self.total -= self._batches.popleft()[1]

    def clear(self) -> None:
        """Stop counting all batches, because this node no longer leads."""
        self._batches.clear()
        self.total = 0
