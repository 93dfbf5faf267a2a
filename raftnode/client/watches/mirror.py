"""The mapping that `mirror()` returns. It follows the store."""

from __future__ import annotations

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


class CopiedMapping(Mapping[Text, bytes]):
    """A mapping that reads a `WatchCache`. An iteration goes through the keys as they were when it began."""

    def _copy(self) -> WatchCache:
        raise NotImplementedError

    def _readable_copy(self) -> WatchCache:
        """Return the copy. Raises NotAllowed or ClientClosed if it must not be read."""
        copy = self._copy()
        if copy.denial is not None:
            raise copy.denial.copy()
        return copy

    @property
    def revision(self) -> int:
        """The revision of the store that this copy has."""
        return self._copy().revision

    @property
    def failure(self) -> ClientError | None:
        """Why the copy cannot follow the store now, and may be behind; None: it follows."""
        return self._copy().failure

    def snapshot(self) -> tuple[int, dict[bytes, bytes]]:
        """Return a revision and all keys with their values at it."""
        copy = self._readable_copy()
        with copy.lock:
            return copy.revision, copy.items.copy()

    def __getitem__(self, key: Text) -> bytes:
        """Return the value of a key. Raises KeyError, and ValueError for a key that does not begin with the prefix."""
        wanted, copy = as_bytes("key", key), self._readable_copy()
        if not copy.could_have(wanted):
            raise ValueError(f"{key!r} does not begin with the prefix of this mirror")
        # Without the lock, another thread could see one change of a transaction, and then miss the next.
        with copy.lock:
            return copy.items[wanted]

    def __contains__(self, key: object) -> bool:
        copy = self._readable_copy()
        with copy.lock:
            return (key.encode() if isinstance(key, str) else key) in copy.items

    def __iter__(self) -> Iterator[bytes]:
        copy = self._readable_copy()
        with copy.lock:
            return iter(list(copy.items))

    def __len__(self) -> int:
        copy = self._readable_copy()
        with copy.lock:
            return len(copy.items)

    def keys(self) -> KeysView[bytes]:
        """Return all keys, at one revision."""
        return self.snapshot()[1].keys()

    def items(self) -> ItemsView[bytes, bytes]:
        """Return all keys with their values, at one revision."""
        return self.snapshot()[1].items()

    def values(self) -> ValuesView[bytes]:
        """Return all values, at one revision."""
        return self.snapshot()[1].values()


class Mirror(CopiedMapping):
    """The keys that begin with a prefix, as a mapping in this process. A thread keeps it up to date.

        flags = client.mirror("flags/")
        if flags.get("flags/new-checkout") == b"on": ...

    Keys include the prefix, and may be given as str; values are bytes. All keys are read at the first use, or at the
    beginning of a `with` block. Keys can change between two lookups; `snapshot()` returns all keys at one revision.

    If no node answers, or only nodes that are behind, the copy stays as it is, and `failure` says why. A forked process
    has its own copy from its first use on.
    """

    def __init__(self, new_copy: Callable[[], WatchCache]) -> None:
        self._new_copy = new_copy
        self._copies: dict[tuple[int, int], _Followed] = {}
        self._blocks: list[None] = []
        """One item for each `with` that uses this mirror now."""
        # A wrong argument raises an error now, not at the first use.
        followed = self._begin()
        if followed.has_callback:
            # The program may never read this mirror.
            followed.copy()

    def _begin(self) -> _Followed:
        """Make a new copy for this process, and return it."""
        followed = self._copies[this_process()] = _Followed(self._new_copy())
        if not followed.has_callback:
            # The thread must end if the program drops the mirror without closing it.
            weakref.finalize(self, followed.stop).atexit = False
        return followed

    def _copy(self) -> WatchCache:
        return (self._copies.get(this_process()) or self._begin()).copy()

    def __enter__(self) -> Self:
        copy = self._copy()
        if copy.is_stopped or isinstance(copy.denial, ClientClosed):
            self._begin().copy()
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
        return run(self._readable_copy().reach(revision, Deadline(check_seconds("timeout", timeout))))

    def close(self) -> None:
        """Stop following the store. The copy can still be read."""
        if (followed := self._copies.get(this_process())) is not None:
            followed.stop()


class _Followed:
    """A copy, and the thread that applies changes to it after all keys were read."""

    def __init__(self, copy: WatchCache) -> None:
        self.has_callback = copy.on_change is not None
        self._copy = copy
        self._loading: SingleFlight[bool] = SingleFlight(ThreadEvent)
        self._has_begun = False
        self._is_followed = False

    def copy(self) -> WatchCache:
        """Return the copy, after all keys were read."""
        if not self._has_begun:
            # Each part that is read has its own deadline, and threads that wait get the same error.
            run(self._loading.do(self._begin, Deadline(math.inf)))
        return self._copy

    async def _begin(self) -> bool:
        if not self._has_begun:
            await self._copy.load()
            Thread(target=self._follow, name="raftnode-mirror", daemon=True).start()
            self._has_begun = True
        return True

    def _follow(self) -> None:
        with self._copy.lock:
            # If a signal handler used the mirror during the first read, there are two such threads.
            if self._is_followed:
                return
            self._is_followed = True
        run(self._copy.follow())

    def stop(self) -> None:
        self._copy.stop()
