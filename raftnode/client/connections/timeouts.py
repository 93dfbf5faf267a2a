"""Time limits for the calls in an event loop."""

import asyncio
import math
import time
from collections.abc import Callable, Mapping
from typing import Any, Final

from raftnode.client.deadline import Deadline

TICK_S: Final = 0.001
"""The least time between two searches for late calls."""

BUSY_S: Final = 0.01
"""If a timer is this late, its loop is busy, and first gets one more turn to read the answers that have arrived."""


class Timeouts:
    """Fails futures at their deadlines, with one timer for all. A timer for each costs a fifth of a call's time.

    `error` makes the exception for a deadline that has passed. Before that, `on_late` may finish the late
    futures, or extend their deadlines.
    """

    def __init__(
        self,
        loop: asyncio.AbstractEventLoop,
        error: Callable[[Deadline], Exception],
        on_late: Callable[[Mapping[asyncio.Future[Any], Deadline]], None] = lambda _: None,
    ) -> None:
        self._on_late = on_late
        self._loop = loop
        self._error = error
        self._deadlines: dict[asyncio.Future[Any], Deadline] = {}
        self._timer: asyncio.TimerHandle | None = None
        self._timer_at = math.inf

    def __len__(self) -> int:
        return len(self._deadlines)

    def add(self, future: asyncio.Future[Any], deadline: Deadline) -> None:
        """Fail the future at the deadline, unless it is done by then."""
        self._deadlines[future] = deadline
        if deadline.at < self._timer_at:
            self._set_timer(deadline.at)

    def discard(self, future: asyncio.Future[Any]) -> None:
        """Forget a future before its deadline."""
        self._deadlines.pop(future, None)

    def expire_all(self) -> None:
        """Fail every future now, and stop the timer."""
        self._expire(math.inf)

    def close(self) -> None:
        """Fail every future now, and drop `on_late`, which forms a reference cycle with the owner."""
        self.expire_all()
        self._on_late = lambda _: None

    def _expire(self, until: float) -> None:
        # Not until now: if the loop was blocked, it must first read the answers that arrived in that time.
        late = {future: deadline for future, deadline in self._deadlines.items() if deadline.at <= until}
        self._on_late(late)
        for future, deadline in late.items():
            if deadline.at > until:
                continue
            del self._deadlines[future]
            if not future.done():
                future.set_exception(self._error(deadline))
        first = min((deadline.at for deadline in self._deadlines.values()), default=math.inf)
        self._set_timer(max(first, time.monotonic() + TICK_S))

    def _set_timer(self, at: float) -> None:
        if self._timer is not None:
            self._timer.cancel()
        self._timer_at = at
        self._timer = None if at == math.inf else self._loop.call_later(at - time.monotonic(), self._on_timer, at)

    def _on_timer(self, at: float) -> None:
        if time.monotonic() - at < BUSY_S:
            self._expire(at)
        else:
            self._timer = self._loop.call_later(TICK_S, self._expire, at)
