"""What `list()`, `watch()` and `mirror()` return for asyncio."""

import asyncio
import math
import weakref
from collections.abc import Callable
from functools import partial
from typing import Self

from raftnode.client.arguments import Duration, check_integer, check_seconds
from raftnode.client.deadline import TIMEOUT_S, Deadline
from raftnode.client.dispatch.lanes import LoopEvent
from raftnode.client.errors import NotDone
from raftnode.client.forks import forks
from raftnode.client.keys.paging import Paginator
from raftnode.client.keys.reading import Gap
from raftnode.client.sync import SingleFlight
from raftnode.client.watches.cache import WatchCache
from raftnode.client.watches.iterators import AsyncSteps, ChangeQueue
from raftnode.client.watches.mirror import CacheMapping
from raftnode.wire.kv import Change, KeyValue


class AsyncListing(AsyncSteps[KeyValue]):
    """`Listing` for `async for`. Tasks that share a listing each get a part of the keys."""

    def __init__(self, parts: Paginator) -> None:
        self._paginator = parts
        self._reading: SingleFlight[bool] = SingleFlight(LoopEvent)
        self._is_closed = False

    @property
    def revision(self) -> int:
        """The revision that the listing shows. Raises RuntimeError before the iteration has begun."""
        if (revision := self._paginator.page.revision) is None:
            raise RuntimeError("the revision is known after the first step of the iteration")
        return revision

    async def __anext__(self) -> KeyValue:
        while not self._is_closed:
            if self._paginator.is_due:
                await self._reading.do(self._paginator.keep_alive, Deadline(math.inf))
            page = self._paginator.page
            for item in page.untaken:
                return item
            if page.is_last:
                break
            await self._reading.do(partial(self._paginator.follow, page), Deadline(math.inf))
        raise StopAsyncIteration

    async def aclose(self) -> None:
        """End the iteration."""
        self._is_closed = True


class AsyncWatcher(AsyncSteps[Change | Gap]):
    """`Watcher` for `async for`. A step that is cancelled, as by `asyncio.wait_for()`, loses no change.

    Tasks that share a watch each get a part of the changes.
    """

    def __init__(self, events: ChangeQueue) -> None:
        self._events = events
        self._finding: asyncio.Task[bool] | None = None
        weakref.finalize(self, events.changes.stop).atexit = False

    @property
    def revision(self) -> int | None:
        """All changes up to this revision were returned: resume with `watch(after=...)`. None before the start."""
        return self._events.revision

    @property
    def failure(self) -> NotDone | None:
        """Why the watch may be behind, as of its last step; None if it is following the store."""
        return self._events.failure

    async def __aenter__(self) -> Self:
        """Begin now instead of at the first step of the iteration."""
        await self._events.begin()
        return self

    async def __aexit__(self, *_: object) -> None:
        self.stop()

    async def __anext__(self) -> Change | Gap:
        while (event := self._events.take()) is None:
            if self._events.has_ended:
                raise StopAsyncIteration
            await self._find(None)
        return event

    async def next(self, timeout: Duration | None = None) -> Change | Gap | None:
        """Return the next change or gap, or None if there is none within `timeout` seconds. The watch continues."""
        if (event := self._events.take()) is None:
            await self._find(None if timeout is None else check_seconds("timeout", timeout))
            event = self._events.take()
        return event

    async def _find(self, timeout: float | None) -> None:
        """Wait until there is something to take. If the caller gives up, the search goes on for its next step."""
        finding = self._finding
        if finding is None or finding.cancelled():
            finding = self._finding = asyncio.create_task(self._events.find())
            # If no step is left to raise the task's exception, this prevents a warning from asyncio.
            finding.add_done_callback(lambda task: task.cancelled() or task.exception())
        done, _ = await asyncio.wait({finding}, timeout=timeout)
        if done:
            if self._finding is finding:
                self._finding = None
            finding.result()

    def stop(self) -> None:
        """End the watch and its iteration, from any task, thread or signal handler."""
        self._events.changes.stop()

    async def aclose(self) -> None:
        """End the watch and its iteration."""
        self.stop()


class AsyncMirror(CacheMapping):
    """The keys that begin with a prefix, as a mapping in this process. A task keeps it up to date.

        async with client.mirror("flags/") as flags:
            if flags.get("flags/new-checkout") == b"on": ...

    Keys include the prefix, and may be given as str; values are bytes. All keys are read at the beginning of the block.
    The mapping only changes while the caller awaits something.

    If no node answers, or only nodes that are behind, the copy stays as it is, and `failure` says why.
    """

    def __init__(self, new_copy: Callable[[], WatchCache]) -> None:
        self._new_cache = new_copy
        # A wrong argument raises an error now, not at the beginning of the block.
        self._source = new_copy()
        self._task: asyncio.Task[None] | None = None
        self._blocks = 0
        """How many `async with` use this mirror now."""
        self._forks = forks()

    def _cache(self) -> WatchCache:
        if self._task is None or self._forks != forks():
            raise RuntimeError("a mirror is read inside its block: async with client.mirror(...) as copy")
        return self._source

    async def __aenter__(self) -> Self:
        if self._source.is_stopped:
            self._source = self._new_cache()
        await self._source.load()
        if self._task is None or self._task.done() or self._forks != forks():
            self._task, self._forks = asyncio.create_task(self._source.follow()), forks()
            self._blocks = 0
        self._blocks += 1
        return self

    async def __aexit__(self, *_: object) -> None:
        self._blocks -= 1
        if self._blocks <= 0:
            await self.aclose()

    async def wait(self, revision: int | None = None, timeout: Duration = TIMEOUT_S) -> bool:
        """Wait until the copy has all changes up to `revision`, for example that of a `put()`; by default, up to now.

        Return False if it does not have them after `timeout` seconds.
        """
        check_integer("revision", revision)
        return await self._readable_cache().reach(revision, Deadline(check_seconds("timeout", timeout)))

    async def aclose(self) -> None:
        """Stop following the store. The copy can still be read."""
        self._source.stop()
        # `on_change` runs in that task, and may close the mirror.
        if self._task is not None and self._task is not asyncio.current_task():
            self._task.cancel()
            await asyncio.wait({self._task})
