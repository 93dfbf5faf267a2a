"""Spreads bulk work over the iterations of the event loop, so that small calls are answered in between."""

import asyncio
import time
from collections import deque
from typing import Final

SLICE_SECONDS: Final = 0.005


class Pacer:
    """Allows an iteration SLICE_SECONDS of bulk work, and one step of the task that has waited longest."""

    def __init__(self) -> None:
        self._ends_at: float | None = None
        self._waiting: deque[asyncio.Future[None]] = deque()

    async def wait(self) -> None:
        """Return when the caller may do its next step."""
        if self._ends_at is None:
            self._begin_slice()
        elif time.perf_counter() >= self._ends_at:
            self._waiting.append(turn := asyncio.get_running_loop().create_future())
            await turn

    def _begin_slice(self) -> None:
        self._ends_at = time.perf_counter() + SLICE_SECONDS
        asyncio.get_running_loop().call_soon(self._next_iteration)

    def _next_iteration(self) -> None:
        self._ends_at = None
        while self._waiting:
            if not (turn := self._waiting.popleft()).cancelled():
                turn.set_result(None)
                self._begin_slice()
                return
