"""Ends the streams that have sent `hasleader` when the cluster has no leader. All other streams wait, as in etcd."""

import asyncio
from collections.abc import AsyncIterator

from raftnode.gateway.errors import no_leader


class Outage:
    """Whether the cluster has no leader, as far as this gateway can tell."""

    def __init__(self) -> None:
        self.has_begun = False
        self._waits: set[asyncio.Task[object]] = set()

    def update(self, has_begun: bool) -> None:
        """Begin or end the outage."""
        self.has_begun = has_begun
        while has_begun and self._waits:
            self._waits.pop().cancel()

    async def interrupting[T](self, responses: AsyncIterator[T]) -> T | None:
        """Return a stream's next response, or None after the last one. Raises EtcdError as soon as an outage begins."""
        if self.has_begun:
            raise no_leader()
        # This is what `asyncio.timeout()` does, which costs too much for each renewal.
        task = asyncio.current_task()
        assert task is not None
        self._waits.add(task)
        try:
            return await anext(responses, None)
        except asyncio.CancelledError:
            if task not in self._waits and not task.uncancel():
                raise no_leader() from None
            raise
        finally:
            self._waits.discard(task)
