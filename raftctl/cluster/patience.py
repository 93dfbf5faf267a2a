"""Decides how long a command waits for work that takes longer on a large cluster.

Without --timeout, the wait goes on while the work advances: the command's default limit counts from the last progress.
With --timeout, the limit is fixed. The deadline never moves closer, so a node that reports nothing gets the full limit.
"""

import time
from collections.abc import Hashable

from raftnode.client.deadline import Deadline


class Patience(Deadline):
    """A deadline that passes `idle_s` after the last progress, or after its creation if it `is_fixed`.

    A command gets it from `ctx.patience()`.
    """

    __slots__ = ("_best", "idle_s", "is_fixed")

    def __init__(self, idle_s: float, *, is_fixed: bool) -> None:
        super().__init__(idle_s)
        self.idle_s = idle_s
        self.is_fixed = is_fixed
        self._best: dict[Hashable, int] = {}
        """The highest value of each measure so far."""

    def observe(self, measure: Hashable, value: int) -> None:
        """Note the value of a measure that grows with the work, such as the bytes sent. Pass a lag as `-lag`.

        Only a measure's first value and a new maximum are progress, so work that keeps starting over runs out of time.
        """
        if measure in self._best and value <= self._best[measure]:
            return
        self._best[measure] = value
        self.allow(self.idle_s)

    def allow(self, seconds: float) -> None:
        """Leave at least `seconds` from now, unless the limit is fixed. Call it once for a phase without a measure."""
        later_s = time.monotonic() + seconds - self.at
        if later_s > 0 and not self.is_fixed:
            self.at += later_s
            self.seconds += later_s
