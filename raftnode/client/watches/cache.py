"""Caches the keys that begin with a prefix: reads them, then follows their changes, over any network."""

import logging
from collections import deque
from collections.abc import Awaitable, Callable
from threading import RLock
from typing import Final

from raftnode.client.arguments import Duration, check_callback, check_seconds
from raftnode.client.backoff import Backoff
from raftnode.client.deadline import Deadline
from raftnode.client.errors import ClientClosed, ClientError, NotAllowed, NotDone
from raftnode.client.forks import this_process, this_thread, was_forked_by
from raftnode.client.keys import paging
from raftnode.client.keys.reading import SILENCE_S
from raftnode.client.stats import LOGGER
from raftnode.client.store import Store
from raftnode.client.sync import WakeEvent
from raftnode.client.watches.lag import LAG_S
from raftnode.client.watches.reader import WatchReader
from raftnode.wire import kv
from raftnode.wire.progress import CURRENT_S

RELOAD_BACKOFF_S: Final = (0.05, 2.0)
"""How long to wait before all keys are read again: the first time, and at most."""

REVISION_POLL_S: Final = 1.0
"""How often to look for a revision that is not written yet."""

OnChange = Callable[[kv.Change], object]


class WatchCache:
    """The keys as they were at `revision`.

    Keys can change while the pages are read. So after each page, the changes since the last one are applied:

        page 1 at revision 7   page 2 at revision 12
        a b c d e              f g h              then the changes after revision 7 of the keys a to h

    However many keys there are, the node only has to remember the changes that happen while one page is read.
    """

    def __init__(
        self,
        store: Store,
        changes: WatchReader,
        *,
        timeout: Duration | None,
        event: type[WakeEvent],
        on_change: OnChange | None,
    ) -> None:
        """The cache is empty until `load()`. `timeout` is for each page that it reads.

        `follow()` calls `on_change` for each change after the first read, and awaits its result if it can.
        """
        if timeout is not None:
            check_seconds("timeout", timeout)
        if on_change is not None:
            check_callback("on_change", on_change, may_await=not store.blocks)
        self.items: dict[bytes, bytes] = {}
        self.revision = -1
        """-1: nothing was read yet."""
        self.lock = RLock()
        """Held while `items` and `revision` change."""
        self._store = store
        self._timeout = timeout
        self._changes = changes
        self._event = event
        self._waiting: list[WakeEvent] = []
        self._failure: ClientError | None = None
        self._denial: NotAllowed | None = None
        """Only a successful read ends a denial. An outage does not."""
        self.on_change = on_change
        self._unreported: deque[kv.Change] = deque()
        """The changes that were applied, by any caller, and for which `on_change` has not returned yet."""
        self._reporting_thread: tuple[int, int] | None = None
        """The thread that is inside `on_change` with the first of those changes."""
        self._applying: kv.ChangesResult | None = None
        """The changes that `items` may have only in part. A forked child completes them."""
        self._is_inherited = False
        """Whether the keys come from the parent process, and `load()` has not succeeded since."""

    def inherit(self, parent: WatchCache) -> None:
        """Begin with the keys and the unreported changes of the cache that a fork has left in this process.

        The fork may have stopped the parent's threads at any line, so its lock may stay held forever.
        """
        self.items, self.revision = parent.items.copy(), parent.revision
        self._is_inherited = parent.revision >= 0
        self._denial = parent._denial
        unreported = parent._unreported.copy()
        if parent._reporting_thread is not None and was_forked_by(parent._reporting_thread):
            # That call of `on_change` survived the fork. Repeating it would fork again.
            unreported.popleft()
        # Later changes belong to an unfinished `_take()` or `load()`, which this cache repeats.
        self._unreported.extend(change for change in unreported if change.revision <= self.revision)
        if parent._applying is not None:
            self._take(parent._applying)

    @property
    def failure(self) -> ClientError | None:
        """Why the cache does not follow the changes now; None: it does."""
        if self._changes.is_stopped:
            return self.denial or ClientClosed("this mirror was closed")
        if self._failure is None or (isinstance(self._failure, NotDone) and self._changes.is_waiting):
            return self._denial or self._changes.lag or self._overdue()
        return self._failure

    def _overdue(self) -> NotDone | None:
        """Return a failure if the cache has been unconfirmed for longer than a move to another node takes."""
        seconds = self._changes.staleness.seconds
        if seconds < CURRENT_S + LAG_S + SILENCE_S:
            return None
        cause = "on_change has not returned" if self._reporting_thread else "no node has confirmed that it is current"
        return NotDone(f"this mirror may be {seconds:.0f} s old: {cause}")

    @property
    def denial(self) -> ClientError | None:
        """Why the cache must not be read: the client was closed, or may no longer read these keys."""
        return self._failure if isinstance(self._failure, ClientClosed) else self._denial

    def _note_failure(self, error: ClientError) -> None:
        if isinstance(error, NotAllowed):
            self._denial = error
        self._changes.staleness.on_trouble(str(error))
        self._failure = error

    async def load_or_keep_inherited(self) -> None:
        """Read all keys. In an outage, an inherited cache sets `failure` instead, and `follow()` tries again."""
        try:
            await self.load()
        except ClientError as error:
            self._note_failure(error)
            if not (self._is_inherited and isinstance(error, NotDone)):
                raise

    async def load(self) -> bool:
        """Read all keys, and return True. Until that is done, the cache stays as it was."""
        backoff = Backoff(*RELOAD_BACKOFF_S)
        inherited_revision = self.revision if self._is_inherited else None
        while (found := await self._read_all()) is None:
            # Keys change faster than they can be read: reading again at once would make it worse.
            await self._store.dispatcher.network.sleep(backoff.next_delay())
        items, revision = found
        with self.lock:
            # A signal handler may have loaded it while this call was interrupted.
            # An inherited revision is higher than the store's if the cluster was formed again under the same id.
            if revision > self.revision or self.revision == inherited_revision:
                if self.on_change is not None and self.revision >= 0:
                    self._unreported.extend(_differences(self.items, items, revision))
                self.items, self.revision = items, revision
            self._is_inherited = False
            self._changes.staleness.confirm()
            self._denial = self._failure = None
        return True

    async def _read_all(self) -> tuple[dict[bytes, bytes], int] | None:
        """Return all keys at one revision, and the revision; None: the node forgot changes before they were read."""
        items: dict[bytes, bytes] = {}
        start, through = b"", -1
        while True:
            query = kv.List(self._changes.prefix, start, paging.PAGE_KEYS)
            last = await self._store.read(query, kv.ListResult, self._timeout)
            page = last.items
            items.update((item.key, item.value) for item in page)
            if through < 0:
                through = last.revision
            while through < last.revision:
                result = await self._read_changes(through, None)
                if result.lost_before > through:
                    return None
                for change in result.changes:
                    if not last.more or change.key <= page[-1].key:
                        _apply(items, change)
                through = max(through, result.through)
            if not last.more:
                return items, through
            start = page[-1].key + b"\0"

    async def _read_changes(self, after: int, timeout: float | None) -> kv.ChangesResult:
        return await self._store.read(kv.Changes(self._changes.prefix, after), kv.ChangesResult, timeout)

    async def follow(self) -> None:
        """Apply all changes until `stop()`, or until the client is closed.

        After an error, the cache stays as it is, `failure` has the error, and another try follows.
        """
        backoff = Backoff(*RELOAD_BACKOFF_S)
        process = this_process()
        await self._report(process)
        while self._runs_in(process) and not isinstance(self._failure, ClientClosed):
            try:
                if self._is_inherited or not await self._take_next():
                    await self.load()
                self._denial = self._failure = None
                backoff.reset()
            except ClientError as error:
                if self._changes.is_stopped:
                    # The error only says that the cache was stopped. It can still be read.
                    break
                self._note_failure(error)
                await self._store.dispatcher.network.sleep(backoff.next_delay())
            except BaseException:
                self._failure = self._failure or ClientError("an internal error stopped the mirror")
                raise
            finally:
                while self._waiting:
                    self._waiting.pop().release()
            await self._report(process)

    def _runs_in(self, process: tuple[int, int]) -> bool:
        """Return False after `stop()`, and in a child that `on_change` has forked, which gets its own cache."""
        return not self.is_stopped and process == this_process()

    async def _take_next(self) -> bool:
        result = await self._changes.next(self.revision)
        assert result is not None, "it waits for as long as it takes"
        continues = self._take(result)
        self._changes.staleness.on_applied()
        return continues

    async def _report(self, process: tuple[int, int]) -> None:
        """Call `on_change` for the changes that were applied. Log its exceptions, so that the cache continues."""
        while self.on_change is not None and self._unreported and self._runs_in(process):
            change = self._unreported[0]
            self._reporting_thread = this_thread()
            try:
                if isinstance(result := self.on_change(change), Awaitable):
                    await result
            except Exception:
                logging.getLogger(LOGGER).exception("on_change of a mirror failed for the key %r", change.key)
            self._reporting_thread = None
            self._unreported.popleft()

    def _take(self, result: kv.ChangesResult) -> bool:
        """Apply changes that continue this cache. Return False if the node no longer knows some of them."""
        with self.lock:
            if result.lost_before > self.revision:
                return False
            self._applying = result
            for change in result.changes:
                # Another caller may have applied the first of them.
                if change.revision > self.revision:
                    _apply(self.items, change)
                    if self.on_change is not None:
                        self._unreported.append(change)
            self.revision = max(self.revision, result.through)
            self._applying = None
        return True

    async def reach(self, revision: int | None, deadline: Deadline) -> bool:
        """Wait until the cache has all changes up to a revision, or up to now. Return False at the deadline."""
        if revision is None:
            try:
                revision = await self._changes.now(deadline)
            except NotDone:
                return False
        while self.revision < revision and not deadline.passed and self.denial is None:
            event = self._event()
            self._waiting.append(event)
            before = self.revision
            try:
                # If only other keys change, `follow()` learns the new revision only now and then.
                self._take(await self._read_changes(before, deadline.remaining()))
            except NotDone:
                return self.revision >= revision
            if self.revision == before:
                # The store has not reached the revision yet.
                await event.wait(deadline.capped(REVISION_POLL_S))
        return self.revision >= revision

    @property
    def is_stopped(self) -> bool:
        """Whether `stop()` was called."""
        return self._changes.is_stopped

    def could_have(self, key: bytes) -> bool:
        """Return whether a key begins with the prefix of this cache."""
        return key.startswith(self._changes.prefix)

    def stop(self) -> None:
        """End `follow()`, from any thread."""
        self._changes.stop()


def _differences(old: dict[bytes, bytes], new: dict[bytes, bytes], revision: int) -> list[kv.Change]:
    """Return the changes that turn `old` into `new`, in the order of their keys."""
    keys = sorted(key for key in old.keys() | new.keys() if old.get(key) != new.get(key))
    return [kv.Change(revision, key, new.get(key)) for key in keys]


def _apply(items: dict[bytes, bytes], change: kv.Change) -> None:
    if change.value is None:
        items.pop(change.key, None)
    else:
        items[change.key] = change.value
