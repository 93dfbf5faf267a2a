"""A rate limit that all processes of a service share.

    export RAFTCTL_ENDPOINTS=10.0.0.1:7001,10.0.0.2:7001,10.0.0.3:7001
    export RAFTCTL_CREDENTIALS=pki/rate_limit   # with TLS
    python rate_limit.py           run it in two terminals: together they are allowed 5 requests per second

A middleware answers 429 if `await limiter.allow(address)` is false.

If the cluster does not answer within `patience` seconds, the request is allowed and a warning is logged, because an
outage of the cluster must not become one of the service. Time is divided into fixed windows. Around the end of a
window, a caller can therefore make up to twice the limit in a short time. The processes' clocks must agree.
"""

import asyncio
import logging
import random
import time
from typing import Self

from raftnode.client import AsyncClient, NotDone, OutcomeUnknown

logger = logging.getLogger(__name__)


class RateLimiter:
    """Allows each caller `limit` requests in `seconds`. Limiters with different names count separately."""

    def __init__(self, client: AsyncClient, name: str, limit: int, seconds: int, patience: float = 0.5) -> None:
        self._client = client
        self._prefix = f"limits/{name}/"
        self._limit = limit
        self._seconds = seconds
        self._patience = patience

    async def __aenter__(self) -> Self:
        self._cleaner = asyncio.create_task(self._remove_old_counters())
        return self

    async def __aexit__(self, *_: object) -> None:
        self._cleaner.cancel()

    async def allow(self, caller: str) -> bool:
        """Count a request, and return whether it is within the limit."""
        try:
            return await self._client.incr(self._window() + caller, timeout=self._patience) <= self._limit
        except (NotDone, OutcomeUnknown) as error:
            logger.warning("allowed without a limit: %s", error)
            return True

    def _window(self, ago: int = 0) -> str:
        """Return how the counters' keys begin in this window, or in an earlier one. They sort by time."""
        return f"{self._prefix}{(int(time.time()) // self._seconds - ago) * self._seconds}/"

    async def _remove_old_counters(self) -> None:
        """Keep this window's counters, and those of the one before for processes whose clock is behind."""
        while True:
            # Every process does this. Because the pause is random, the first one mostly leaves nothing to the others.
            await asyncio.sleep(self._seconds * random.uniform(1, 2))
            end = self._window(ago=1).encode()
            try:
                while old := [c.key async for c in self._client.list(self._prefix, limit=100) if c.key < end]:
                    await asyncio.gather(*map(self._client.delete, old))
            except (NotDone, OutcomeUnknown) as error:
                logger.warning("old counters are removed later: %s", error)


async def main() -> None:
    async with (
        AsyncClient.from_environment() as client,
        RateLimiter(client, "demo", limit=5, seconds=1) as limiter,
    ):
        while True:
            print(time.strftime("%X"), "allowed" if await limiter.allow("alice") else "refused", flush=True)
            await asyncio.sleep(0.05)


if __name__ == "__main__":
    asyncio.run(main())
