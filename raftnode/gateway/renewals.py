"""Sends the renewals of all streams to the leader in batches. Those that arrive during one request form the next.

Most renewals need no log entry, so they work while nothing commits. The leader names the others, such as those of long
leases. They go into a second series of batches, and later renewals pass them, also within one stream.
"""

import asyncio
from collections import deque
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable
from typing import Final, NamedTuple

from raftnode.gateway.errors import too_many_requests
from raftnode.gateway.messages import LeaseKeepAliveRequest
from raftnode.wire.client import KEPT_KEYS_MAX, KeepAlive, KeptAlive
from raftnode.wire.leases import NEEDS_LOG

PENDING_MAX: Final = 4096
"""A stream reads no further requests while this many wait for their responses."""
IN_ORDER_S: Final = 0.25
"""How long a stream waits for a log entry to keep its responses in order."""
LATE_MAX: Final = 100_000
"""A stream fails if so many of its renewals wait longer. Go's client repeats each of them twice a second."""


class Renewal(NamedTuple):
    """One renewal, and its position in a batch that other streams share."""

    lease: int
    batch: asyncio.Task[Answer]
    position: int

    @property
    def has_succeeded(self) -> bool:
        return self.batch.done() and self.batch.exception() is None


class Answer(NamedTuple):
    """The leader's answer to a batch, and the second tries of the renewals that need the log, by position."""

    kept: KeptAlive
    logged: dict[int, Renewal]
    arrived_at: float


class Renewals:
    """A series of batches. `call` sends a request to the leader, and `logged` takes the renewals that need the log."""

    def __init__(self, call: Callable[[KeepAlive], Awaitable[KeptAlive]], logged: Renewals | None = None) -> None:
        self._call, self._logged = call, logged
        self._newest: asyncio.Task[Answer] | None = None
        self._unsent: list[tuple[int, str | None]] = []
        """The leases of the newest batch, until it is sent."""
        self._batches: set[asyncio.Task[Answer]] = set()

    def add(self, lease: int, owner: str | None) -> Renewal:
        """Renew a lease."""
        if self._newest is None or len(self._unsent) in (0, KEPT_KEYS_MAX):
            # The batch after a full one does not wait for it, so a burst takes one round trip.
            earlier, self._unsent = None if self._unsent else self._newest, []
            self._newest = asyncio.create_task(self._send(self._unsent, earlier))
            self._newest.add_done_callback(self._forget)
            self._batches.add(self._newest)
        self._unsent.append((lease, owner))
        return Renewal(lease, self._newest, len(self._unsent) - 1)

    async def drain(self) -> None:
        """Wait until the present batches have ended."""
        await asyncio.gather(*self._batches, return_exceptions=True)
        if self._logged is not None:
            await self._logged.drain()

    async def _send(self, leases: list[tuple[int, str | None]], earlier: asyncio.Task[Answer] | None) -> Answer:
        if earlier is not None:
            await _wait(earlier)
        if self._unsent is leases:
            self._unsent = []
        kept, logged = await self._call(KeepAlive(0, [], leases, without_log=self._logged is not None)), {}
        if self._logged is not None and NEEDS_LOG in kept.ttls_ms:
            logged = {at: self._logged.add(*leases[at]) for at, ttl in enumerate(kept.ttls_ms) if ttl == NEEDS_LOG}
        return Answer(kept, logged, asyncio.get_running_loop().time())

    def _forget(self, batch: asyncio.Task[Answer]) -> None:
        self._batches.remove(batch)
        if not batch.cancelled():
            # All its callers may be gone before it fails.
            batch.exception()


class RenewalStream:
    """The renewals of one call."""

    def __init__(self, renewals: Renewals, owner: str | None) -> None:
        self._renewals, self._owner = renewals, owner
        self._pending: asyncio.Queue[Renewal | None] = asyncio.Queue(PENDING_MAX)
        """None only wakes `finished()`."""
        self._late: deque[Renewal] = deque()
        self._has_short_leases = False
        self._error: Exception | None = None

    async def finished(self, requests: AsyncIterator[LeaseKeepAliveRequest]) -> AsyncGenerator[Renewal]:
        """Yield each renewal when its batch has ended. Raises ClientError and EtcdError."""
        reader = asyncio.create_task(self._read(requests))
        try:
            while not (self._pending.empty() and reader.done()):
                if self._late and (late := self._pop_late(is_open=not reader.done())):
                    yield late
                elif (sent := await self._pending.get()) and (answered := await self._in_time(sent)):
                    yield answered
        finally:
            reader.cancel()
        if self._error is not None:
            raise self._error
        for renewal in self._late:
            await _wait(renewal.batch)
            yield renewal

    async def _read(self, requests: AsyncIterator[LeaseKeepAliveRequest]) -> None:
        try:
            async for request in requests:
                await self._pending.put(self._renewals.add(request.ID, self._owner))
        except Exception as error:
            self._error = error
        self._wake()

    def _wake(self, _: object = None) -> None:
        if self._pending.empty():
            self._pending.put_nowait(None)

    async def _in_time(self, renewal: Renewal) -> Renewal | None:
        """Return a renewal when it is answered. If its log entry is slow or refused, set it aside instead."""
        await _wait(renewal.batch)
        answer = renewal.batch.result()
        if (logged := answer.logged.get(renewal.position)) is None:
            self._has_short_leases = True
            return renewal
        if (left_s := answer.arrived_at + IN_ORDER_S - asyncio.get_running_loop().time()) > 0:
            await _wait(logged.batch, left_s)
        if logged.has_succeeded:
            return logged
        if len(self._late) >= LATE_MAX:
            raise too_many_requests()
        self._late.append(logged)
        logged.batch.add_done_callback(self._wake)
        return None

    def _pop_late(self, *, is_open: bool) -> Renewal | None:
        """Return the oldest late renewal if it is due. A failure ends the stream, so it comes after all others."""
        while self._late and self._late[0].batch.done():
            if self._late[0].has_succeeded:
                return self._late.popleft()
            if not (is_open and self._has_short_leases):
                return self._late.popleft() if self._pending.empty() else None
            # Other leases depend on this stream, and a client repeats a renewal that gets no response.
            self._late.popleft()
        return None


async def _wait(batch: asyncio.Task[Answer], timeout: float | None = None) -> None:
    # `shield()` would log a traceback if the caller ends before the batch fails.
    if not batch.done():
        await asyncio.wait([batch], timeout=timeout)
