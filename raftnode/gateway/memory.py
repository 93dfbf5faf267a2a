"""Bounds the memory of responses. A response waits for room before it is encoded, and keeps it until it is sent.

Until then it only refers to the mirror's keys and values. The response of a read is dropped while it waits, because it
can be built again. Small responses need no room, and medium ones have their own, so neither waits behind a large one.
"""

import asyncio
from collections.abc import Awaitable, Callable
from weakref import WeakValueDictionary

from raftnode.gateway import limits
from raftnode.gateway.messages import Message, RangeResponse, TxnResponse
from raftnode.gateway.pacer import Pacer
from raftnode.gateway.sizes import size_of


class Budget:
    """A semaphore for bytes. The owners that wait take turns. An unused budget has room for any size."""

    def __init__(self, capacity: int) -> None:
        self.used = self.waiting = 0
        self._capacity = capacity
        self._queues: WeakValueDictionary[object, asyncio.Lock] = WeakValueDictionary()
        self._first = asyncio.Lock()
        self._released = asyncio.Event()

    def try_acquire(self, size: int) -> bool:
        """Take these bytes if that needs no wait."""
        if self.waiting or not self._fits(size):
            return False
        self.used += size
        return True

    async def acquire(self, size: int, owner: object = None) -> None:
        """Take these bytes as soon as they fit."""
        self.waiting += 1
        try:
            async with self._queues.setdefault(owner, asyncio.Lock()), self._first:
                while not self._fits(size):
                    self._released.clear()
                    await self._released.wait()
                self.used += size
        finally:
            self.waiting -= 1

    def release(self, size: int) -> None:
        """Give bytes back."""
        self.used -= size
        self._released.set()

    def _fits(self, size: int) -> bool:
        return not self.used or self.used + size <= self._capacity


class Memory:
    """The bytes of requests and responses that all connections hold."""

    def __init__(self) -> None:
        self.requests = 0
        self.medium, self.large = Budget(limits.UNSENT_MEDIUM_BYTES_MAX), Budget(limits.UNSENT_LARGE_BYTES_MAX)
        self.pacer = Pacer()
        """Paces the encoding and writing of these responses."""

    @property
    def responses(self) -> int:
        """The bytes of the responses that are being sent."""
        return self.medium.used + self.large.used

    @property
    def waiting(self) -> int:
        """How many responses wait for room."""
        return self.medium.waiting + self.large.waiting


class Reservation:
    """The room for one response at a time. `size` is 0 for a small response."""

    def __init__(self, memory: Memory, owner: object) -> None:
        self.size = 0
        self._memory, self._owner = memory, owner

    async def answer(self, handle: Callable[[], Awaitable[Message]]) -> Message:
        """Return the response of `handle` when it has room. If a read had to wait, call `handle` again."""
        while not self._try_reserve(size := size_of(response := await handle())):
            if not _is_read(response):
                await self._reserve(size)
                break
            del response
            # With a margin, a range that keeps growing does not wait again each time.
            await self._reserve(size + size // 8)
        return response

    async def cover(self, response: Message) -> None:
        """Wait until a response has room."""
        if not self._try_reserve(size := size_of(response)):
            await self._reserve(size)

    def release(self) -> None:
        """Give the room back."""
        if self.size:
            self._budget(self.size).release(self.size)
            self.size = 0

    def _try_reserve(self, size: int) -> bool:
        if size > limits.SMALL_MESSAGE_BYTES and size > self.size:
            self.release()
            if not self._budget(size).try_acquire(size):
                return False
            self.size = size
        return True

    async def _reserve(self, size: int) -> None:
        await self._budget(size).acquire(size, self._owner)
        self.size = size

    def _budget(self, size: int) -> Budget:
        return self._memory.medium if size <= limits.MEDIUM_RESPONSE_BYTES else self._memory.large


def _is_read(response: Message | None) -> bool:
    """Return whether a response shows that its call has written nothing."""
    if isinstance(response, TxnResponse):
        return all(_is_read(each.response_range or each.response_txn) for each in response.responses)
    return isinstance(response, RangeResponse)
