"""Starts the watches and mirrors of one client."""

import math

from raftnode.client.arguments import Duration, Text, as_bytes, check_integer, check_seconds
from raftnode.client.stats import log_warning
from raftnode.client.store import Store
from raftnode.client.sync import WakeEvent
from raftnode.client.watches.cache import OnChange, WatchCache
from raftnode.client.watches.iterators import ChangeQueue
from raftnode.client.watches.lag import LagMonitor
from raftnode.client.watches.reader import WatchReader


class WatchFactory:
    """Checks the arguments of `watch()` and `mirror()`. All its watches share one `LagMonitor`."""

    def __init__(self, store: Store, event: type[WakeEvent]) -> None:
        self._store = store
        self._event = event
        self._monitor = LagMonitor(store.dispatcher, log_warning)

    def queue(self, prefix: Text, *, after: int | None, timeout: Duration | None, silence: Duration) -> ChangeQueue:
        """Return the changes of keys that begin with `prefix`, one by one."""
        check_integer("after", after, least=0)
        until = None if timeout is None else self._store.deadline(timeout)
        reader = self._reader(prefix, silence)
        reader.has_unchecked_start = after is not None
        return ChangeQueue(reader, after, until)

    def cache(
        self, prefix: Text, *, timeout: Duration | None, silence: Duration, on_change: OnChange | None
    ) -> WatchCache:
        """Return an empty cache for the keys that begin with `prefix`."""
        reader = self._reader(prefix, silence)
        # A mirror shows the lag as its failure. An error would only make it pause.
        reader.behind_s_max = math.inf
        return WatchCache(self._store, reader, timeout=timeout, event=self._event, on_change=on_change)

    def _reader(self, prefix: Text, silence: Duration) -> WatchReader:
        store, silence = self._store, check_seconds("silence", silence)
        return WatchReader(store.dispatcher, self._monitor, as_bytes("prefix", prefix), store.timeout, silence)
