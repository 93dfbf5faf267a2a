"""The iterators that `list()` and `watch()` return. A watch can wait for a limited time, and can be stopped."""

import math
from abc import abstractmethod
from collections import deque
from collections.abc import AsyncGenerator, Awaitable, Callable, Generator, Iterator
from functools import partial
from itertools import zip_longest
from typing import Any, Final, NamedTuple, Self

from raftnode.client.arguments import Duration, check_seconds
from raftnode.client.deadline import Deadline
from raftnode.client.dispatch.blocking import ThreadEvent, run
from raftnode.client.errors import ClientClosed, NotDone
from raftnode.client.forks import forks
from raftnode.client.keys.paging import Paginator
from raftnode.client.keys.reading import Gap
from raftnode.client.sync import SingleFlight
from raftnode.client.watches.reader import WatchReader
from raftnode.wire.kv import Change, KeyValue

BEGIN_S: Final = 1.0
"""How long a `with` tries to check the revision of a watch. In an outage, the first step does that."""


class Steps[T](Generator[T]):
    """An iterator that can be used like a generator."""

    @abstractmethod
    def __next__(self) -> T: ...

    @abstractmethod
    def close(self) -> None: ...

    def send(self, value: None) -> T:
        """Return the next item."""
        return next(self)

    def throw(self, *error: Any) -> T:
        """End the iteration, and raise the error."""
        self.close()
        return super().throw(*error)


class AsyncSteps[T](AsyncGenerator[T]):
    """An asynchronous iterator that can be used like a generator."""

    @abstractmethod
    async def __anext__(self) -> T: ...

    @abstractmethod
    async def aclose(self) -> None: ...

    async def asend(self, value: None) -> T:
        """Return the next item."""
        return await anext(self)

    async def athrow(self, *error: Any) -> T:
        """End the iteration, and raise the error."""
        await self.aclose()
        return await super().athrow(*error)


class Listing(Steps[KeyValue]):
    """Keys in byte order, as they were at one revision.

    They are read in pages of 1,000. The first key costs at most three pages. From the second key on, the listing reads
    32 MiB ahead of the loop, so pass a `limit` if you need only a few keys. If later keys change during a slow loop, it
    reads all of the rest into memory. A step raises Compacted if it needs a page whose revision is no longer available.

    Threads that share a listing each get a part of the keys.

    A watch that continues after `revision` misses no change of what was listed:

        jobs = client.list("jobs/")
        todo = {item.key: item.value for item in jobs}
        for change in client.watch("jobs/", after=jobs.revision): ...
    """

    def __init__(self, parts: Paginator) -> None:
        self._paginator = parts
        self._reading: SingleFlight[bool] = SingleFlight(ThreadEvent)
        self._forks = forks()
        self._is_closed = False

    @property
    def revision(self) -> int:
        """The revision that the listing shows. If necessary, this reads the first page."""
        while (revision := self._paginator.page.revision) is None:
            self._read(partial(self._paginator.follow, self._paginator.page))
        return revision

    def __next__(self) -> KeyValue:
        while not self._is_closed:
            if self._paginator.is_due:
                self._read(self._paginator.keep_alive)
            page = self._paginator.page
            # A loop, not next(): between next() and the return, an exception from a signal handler would lose a key.
            for item in page.untaken:
                return item
            if page.is_last:
                break
            self._read(partial(self._paginator.follow, page))
        raise StopIteration

    def _read(self, step: Callable[[], Awaitable[bool]]) -> None:
        """Run a step of the paginator. If threads share the listing, one of them reads for all."""
        if self._forks != forks():
            # The thread that did this work exists only in the parent process.
            self._reading, self._forks = SingleFlight(ThreadEvent), forks()
        run(self._reading.do(step, Deadline(math.inf)))

    def close(self) -> None:
        """End the iteration."""
        self._is_closed = True


class _Batch(NamedTuple):
    """Changes and gaps that were received but not returned yet, and the revision that they lead to."""

    events: deque[tuple[Change | Gap, int]]
    """Each with the revision up to which nothing is missing once it was returned."""
    revision: int | None


class ChangeQueue:
    """The changes and gaps of a watch, one by one, over any network."""

    def __init__(self, changes: WatchReader, after: int | None, until: Deadline | None) -> None:
        """The changes begin after revision `after`; None: at the first step. The watch ends at `until`."""
        self.changes = changes
        self._until = until
        self._given = after
        # Replaced in one step: an exception from a signal handler must not come between the changes and the revision.
        self._batch = _Batch(deque(), after)

    @property
    def revision(self) -> int | None:
        """All changes up to this revision were returned; None: the watch has not begun."""
        return self._given if self._batch.events else self._batch.revision

    @property
    def failure(self) -> NotDone | None:
        """Why the watch may lack changes; None: it follows the store."""
        return self.changes.lag or self.changes.failure

    async def begin(self) -> None:
        """Begin now, if the watch has not begun."""
        if self._batch.revision is None:
            self._batch = _Batch(deque(), await self.changes.now())
        elif self.changes.has_unchecked_start:
            # By the first step, the cluster may have passed the revision.
            limit = Deadline(BEGIN_S) if self._until is None else self._until.capped(BEGIN_S)
            try:
                await self.changes.check_start(self._batch.revision, limit)
            except NotDone as error:
                self.changes.failure = error

    @property
    def has_ended(self) -> bool:
        """Whether the watch is over. Raises NotDone if no node answered before it ended."""
        if self.changes.is_stopped:
            return True
        if self._until is None or not self._until.passed:
            return False
        if self.changes.failure is not None:
            raise self.changes.failure
        return True

    def take(self) -> Change | Gap | None:
        """Return the next change or gap that has already arrived, if there is one."""
        events = self._batch.events
        if not events or self.changes.is_stopped:
            return None
        try:
            event, self._given = events.popleft()
        except IndexError:
            # Another thread took the last one.
            return None
        return event

    async def find(self, timeout: float | None = None) -> bool:
        """Wait until there is something to take, for `timeout` seconds at most, or until the watch has ended."""
        deadline = self._until if timeout is None else Deadline(timeout)
        if self._until is not None and deadline is not None:
            deadline = deadline.capped(self._until.remaining())
        while not self._batch.events and not self.changes.is_stopped:
            after = self._batch.revision
            try:
                result = await self.changes.next(after, deadline)
            except ClientClosed:
                if self.changes.is_stopped:
                    break
                raise
            if result is not None:
                events: deque[tuple[Change | Gap, int]] = deque(_with_revisions(result.changes))
                if after is not None and result.lost_before > after:
                    events.appendleft((Gap(after, result.lost_before), result.lost_before))
                self._given = after
                self._batch = _Batch(events, result.through if after is None else max(after, result.through))
                self.changes.staleness.on_applied()
            if deadline is not None and deadline.passed:
                break
        return True


def _with_revisions(changes: list[Change]) -> Iterator[tuple[Change, int]]:
    """Give each change with the revision up to which nothing is missing after it: one revision may have several."""
    for change, following in zip_longest(changes, changes[1:]):
        is_last = following is None or following.revision != change.revision
        yield change, change.revision if is_last else change.revision - 1


class Watcher(Steps[Change | Gap]):
    """Returns changes as they happen, oldest first, and a `Gap` for changes that the nodes no longer have.

        with client.watch("jobs/") as changes:
            for change in changes: ...

    If its node fails, falls silent or falls behind, it continues at another node and misses nothing. Threads that share
    a watch each get a part of the changes.
    """

    def __init__(self, events: ChangeQueue) -> None:
        self._events = events
        self._finding: SingleFlight[bool] = SingleFlight(ThreadEvent)
        self._forks = forks()

    @property
    def revision(self) -> int | None:
        """All changes up to this revision were returned: resume with `watch(after=...)`. None before the start."""
        return self._events.revision

    @property
    def failure(self) -> NotDone | None:
        """Why the watch may be behind, as of its last step; None if it is following the store."""
        return self._events.failure

    def __enter__(self) -> Self:
        """Begin now instead of at the first step of the iteration."""
        run(self._events.begin())
        return self

    def __exit__(self, *_: object) -> None:
        self.stop()

    def __next__(self) -> Change | Gap:
        while (event := self._events.take()) is None:
            if self._events.has_ended:
                raise StopIteration
            self._find(None)
        return event

    def next(self, timeout: Duration | None = None) -> Change | Gap | None:
        """Return the next change or gap, or None if there is none within `timeout` seconds. The watch continues.

        A distant node can delay the return by a few round trips. If `timeout` ends while the client is still
        connecting, the step sets `failure`, and the next step continues.
        """
        if (event := self._events.take()) is None:
            self._find(None if timeout is None else check_seconds("timeout", timeout))
            event = self._events.take()
        return event

    def _find(self, timeout: float | None) -> None:
        """Wait until there is something to take. If threads share the watch, one of them waits for all."""
        if self._forks != forks():
            # The thread that did this work exists only in the parent process.
            self._finding, self._forks = SingleFlight(ThreadEvent), forks()
        deadline = Deadline(math.inf if timeout is None else timeout)
        run(self._finding.do(lambda: self._events.find(timeout), deadline))

    def stop(self) -> None:
        """End the watch and its iteration, from any thread or from a signal handler."""
        self._events.changes.stop()

    def close(self) -> None:
        """End the watch and its iteration."""
        self.stop()
