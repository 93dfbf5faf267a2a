"""Times a sample of a leader's writes from their proposal to their answer, for `doctor`."""

from collections.abc import Callable
from typing import Final

from raftnode.replica.durability import RecentDurations

APART_SECONDS: Final = 0.05
"""How often a batch is timed at most. Timing each write of a single client would cost it 2%."""


class WriteTimer:
    """Times one batch at a time."""

    def __init__(self, clock: Callable[[], float]) -> None:
        self.recent = RecentDurations(clock)
        self.index = 0
        """The last entry of the timed batch. Call `stop()` when its write is answered."""
        self._clock = clock
        self._began = 0.0

    def proposed(self, first: int, last: int, last_applied: int) -> None:
        """Time these entries, unless an earlier batch is still in the log and not applied."""
        now = self._clock()
        if now >= self._began + APART_SECONDS and not last_applied < self.index < first:
            self.index, self._began = last, now

    def stop(self) -> None:
        """Count the time of the batch."""
        self.recent.add(self._clock() - self._began)
