"""Sends the renewals of all streams to the leader in batches. Those that arrive during one request form the next."""

import asyncio
from collections.abc import Awaitable, Callable

from raftnode.wire.client import KEPT_KEYS_MAX, KeepAlive, KeptAlive


class Renewals:
    """The renewals of one store. `call` sends a request to the leader."""

    def __init__(self, call: Callable[[KeepAlive], Awaitable[KeptAlive]]) -> None:
        self._call = call
        self._newest: asyncio.Task[KeptAlive] | None = None
        self._unsent: list[tuple[int, str | None]] = []
        """The leases of the newest batch, until it is sent."""
        self.batches: set[asyncio.Task[KeptAlive]] = set()

    def add(self, lease: int, owner: str | None) -> tuple[asyncio.Task[KeptAlive], int]:
        """Renew a lease. Return its batch, which other callers share, and its position in the answer."""
        if self._newest is None or len(self._unsent) in (0, KEPT_KEYS_MAX):
            # The batch after a full one does not wait for it, so a burst takes one round trip.
            earlier, self._unsent = None if self._unsent else self._newest, []
            self._newest = asyncio.create_task(self._send(self._unsent, earlier))
            self._newest.add_done_callback(self._forget)
            self.batches.add(self._newest)
        self._unsent.append((lease, owner))
        return self._newest, len(self._unsent) - 1

    async def _send(self, leases: list[tuple[int, str | None]], earlier: asyncio.Task[KeptAlive] | None) -> KeptAlive:
        if earlier is not None and not earlier.done():
            await asyncio.wait([earlier])
        if self._unsent is leases:
            self._unsent = []
        return await self._call(KeepAlive(0, [], leases))

    def _forget(self, batch: asyncio.Task[KeptAlive]) -> None:
        self.batches.remove(batch)
        if not batch.cancelled():
            # All its callers may be gone before it fails.
            batch.exception()
