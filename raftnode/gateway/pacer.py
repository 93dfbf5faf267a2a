"""Spreads bulk work over the iterations of the event loop, so that small calls are answered in between.

Reading the mirror, sending responses and feeding watches have a pacer each. With a shared one, a response that holds
memory would queue again behind all waiting reads, which doubled its time.
"""

import asyncio
import time
from collections import OrderedDict
from itertools import islice
from typing import Final

SLICE_SECONDS: Final = 0.005
WOKEN_AT_ONCE: Final = 100


class Pacer:
    """Gives each iteration a slice of time for new bulk work, and one for the tasks that have waited longest."""

    def __init__(self) -> None:
        self._ends_at: float | None = None
        self._waiting: OrderedDict[object, asyncio.Future[bool]] = OrderedDict()

    async def wait(self) -> None:
        """Return when the caller may do its next step."""
        if self._ends_at is None:
            self._begin_slice()
        elif not self._has_time():
            await self._queue(object())

    async def _queue(self, place: object) -> None:
        try:
            while True:
                is_first = self._waiting[place] = asyncio.get_running_loop().create_future()
                if await is_first:
                    self._ends_at = time.perf_counter() + SLICE_SECONDS
                    return
                if self._has_time():
                    return
        finally:
            del self._waiting[place]

    def _has_time(self) -> bool:
        return self._ends_at is not None and time.perf_counter() < self._ends_at

    def _begin_slice(self) -> None:
        self._ends_at = time.perf_counter() + SLICE_SECONDS
        asyncio.get_running_loop().call_soon(self._next_iteration)

    def _next_iteration(self) -> None:
        self._ends_at = None
        for at, woken in enumerate(islice(self._waiting.values(), WOKEN_AT_ONCE)):
            if not woken.cancelled():
                woken.set_result(at == 0)
        if self._waiting:
            self._begin_slice()
