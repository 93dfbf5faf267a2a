"""The mapping that `mirror()` returns. It follows the store."""

import math
import weakref
from collections.abc import Callable, ItemsView, Iterator, KeysView, Mapping, ValuesView
from threading import Thread
from typing import Self

from raftnode.client.arguments import Duration, Text, as_bytes, check_integer, check_seconds
from raftnode.client.deadline import TIMEOUT_S, Deadline
from raftnode.client.dispatch.blocking import ThreadEvent, run
from raftnode.client.errors import ClientClosed, ClientError
from raftnode.client.forks import this_process
from raftnode.client.sync import SingleFlight
from raftnode.client.watches.cache import WatchCache


class CacheMapping(Mapping[Text, bytes]):
    """A mapping that reads a `WatchCache`. An iteration goes through the keys as they were when it began."""

    def _cache(self) -> WatchCache:
        raise NotImplementedError

    def _readable_cache(self) -> WatchCache:
        """Return the cache. Raises NotAllowed or ClientClosed if it must not be read."""
        cache = self._cache()
        if cache.denial is not None:
            raise cache.denial.copy()
        return cache

    @property
    def revision(self) -> int:
        """The revision of the store that this copy has."""
        return self._cache().revision

    @property
    def failure(self) -> ClientError | None:
        """Why the copy may be stale, or None if it is following the store."""
        return self._cache().failure

    def snapshot(self) -> tuple[int, dict[bytes, bytes]]:
        """Return a revision and all keys with their values at it."""
        cache = self._readable_cache()
        with cache.lock:
            return cache.revision, cache.items.copy()

    def __getitem__(self, key: Text) -> bytes:
        """Return the value of a key. Raises KeyError, and ValueError for a key that does not begin with the prefix."""
        wanted, cache = as_bytes("key", key), self._readable_cache()
        if not cache.could_have(wanted):
            raise ValueError(f"{key!r} does not begin with the prefix of this mirror")
        # Without the lock, another thread could see one change of a transaction, and then miss the next.
        with cache.lock:
            return cache.items[wanted]

    def __contains__(self, key: object) -> bool:
        cache = self._readable_cache()
        with cache.lock:
            return (key.encode() if isinstance(key, str) else key) in cache.items

    def __iter__(self) -> Iterator[bytes]:
        cache = self._readable_cache()
        with cache.lock:
            return iter(list(cache.items))

    def __len__(self) -> int:
        cache = self._readable_cache()
        with cache.lock:
            return len(cache.items)

    def keys(self) -> KeysView[bytes]:
        """Return all keys, at one revision."""
        return self.snapshot()[1].keys()

    def items(self) -> ItemsView[bytes, bytes]:
        """Return all keys with their values, at one revision."""
        return self.snapshot()[1].items()

    def values(self) -> ValuesView[bytes]:
        """Return all values, at one revision."""
        return self.snapshot()[1].values()


class Mirror(CacheMapping):
    """The keys that begin with a prefix, as a mapping in this process. A thread keeps it up to date.

        flags = client.mirror("flags/")
        if flags.get("flags/new-checkout") == b"on": ...

    Keys include the prefix, and may be given as str; values are bytes. All keys are read at the first use, or at the
    beginning of a `with` block. Keys can change between two lookups; `snapshot()` returns all keys at one revision.

    If no node answers, or only nodes that are behind, the copy stays as it is, and `failure` says why.

    A forked process has its own copy from its first use on. That use reads all keys, and `on_change` then gets the
    changes that the parent had not finished reporting, and one for each key that differs. In an outage, the first use
    waits up to the timeout. The mirror then serves the parent's copy, unless that was denied, and sets `failure`.
    """

    def __init__(self, new_copy: Callable[[], WatchCache]) -> None:
        self._new_cache = new_copy
        self._caches: dict[tuple[int, int], _FollowedCache] = {}
        self._blocks: list[None] = []
        """One item for each `with` that uses this mirror now."""
        # A wrong argument raises an error now, not at the first use.
        followed = self._caches[this_process()] = self._wrap(new_copy())
        if followed.has_callback:
            # The program may never read this mirror.
            followed.cache()

    def _wrap(self, cache: WatchCache) -> _FollowedCache:
        followed = _FollowedCache(cache)
        if not followed.has_callback:
            # The thread must end if the program drops the mirror without closing it.
            weakref.finalize(self, followed.stop).atexit = False
        return followed

    def _cache(self) -> WatchCache:
        return (self._caches.get(this_process()) or self._inherit()).cache()

    def _inherit(self) -> _FollowedCache:
        """Return the cache of this forked process. It continues that of the nearest ancestor that has one."""
        process, cache = this_process(), self._new_cache()
        ancestors = [followed for owner, followed in self._caches.copy().items() if owner != process]
        ancestors[-1].copy_to(cache)
        # Threads that come here at the same time get the same cache.
        return self._caches.setdefault(process, self._wrap(cache))

    def __enter__(self) -> Self:
        cache = self._cache()
        if cache.is_stopped or isinstance(cache.denial, ClientClosed):
            followed = self._caches[this_process()] = self._wrap(self._new_cache())
            followed.cache()
        self._blocks.append(None)
        return self

    def __exit__(self, *_: object) -> None:
        self._blocks.pop()
        if not self._blocks:
            self.close()

    def wait(self, revision: int | None = None, timeout: Duration = TIMEOUT_S) -> bool:
        """Wait until the copy has all changes up to `revision`, for example that of a `put()`; by default, up to now.

        Return False if it does not have them after `timeout` seconds.
        """
        check_integer("revision", revision)
        return run(self._readable_cache().reach(revision, Deadline(check_seconds("timeout", timeout))))

    def close(self) -> None:
        """Stop following the store. The copy can still be read."""
        if (followed := self._caches.get(this_process())) is not None:
            followed.stop()


class _FollowedCache:
    """A cache, and the thread that applies changes to it after all keys were read."""

    def __init__(self, cache: WatchCache) -> None:
        self.has_callback = cache.on_change is not None
        self._cache = cache
        self._loading: SingleFlight[bool] = SingleFlight(ThreadEvent)
        self._has_begun = False
        self._is_followed = False

    def copy_to(self, child: WatchCache) -> None:
        child.inherit(self._cache)

    def cache(self) -> WatchCache:
        """Return the cache, after all keys were read or an outage has left it with the inherited keys."""
        if not self._has_begun:
            # Each page that is read has its own deadline, and threads that wait get the same error.
            run(self._loading.do(self._begin, Deadline(math.inf)))
        return self._cache

    async def _begin(self) -> bool:
        if not self._has_begun:
            await self._cache.load_or_keep_inherited()
            Thread(target=self._follow, name="raftnode-mirror", daemon=True).start()
            self._has_begun = True
        return True

    def _follow(self) -> None:
        with self._cache.lock:
            # If a signal handler used the mirror during the first read, there are two such threads.
            if self._is_followed:
                return
            self._is_followed = True
        run(self._cache.follow())

    def stop(self) -> None:
        self._cache.stop()
