"""Keeps the threads that read a machine apart from the commands that change it."""

import contextlib
import threading
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager

from raftnode.client.errors import NotDone

Acquire = Callable[[Callable[..., bool]], None]
"""Calls the `acquire` method of a lock with a timeout, until that succeeds."""

Changing = Callable[[Acquire], AbstractContextManager[object]]


class _Depth(threading.local):
    """How many `reading()` blocks a thread is in."""

    value = 0


class StateLock:
    """Admits one thread at a time, because even a read may migrate the machine. Reads may be nested."""

    def __init__(self) -> None:
        self._lock = threading.RLock()
        # Locks are not fair. A waiting change holds this one, so that busy readers cannot delay it for ever.
        self._turnstile = threading.RLock()
        self._depth = _Depth()
        self._damage = ""

    @property
    def is_reading(self) -> bool:
        """Whether this thread is in a `reading()` block."""
        return self._depth.value > 0

    @contextlib.contextmanager
    def reading(self) -> Iterator[None]:
        """Keep changes out of the block. Raises NotDone if a change was left half done."""
        depth = self._depth.value
        try:
            self._depth.value = depth + 1
            if not depth:
                with self._turnstile:
                    pass
            with self._lock:
                if self._damage:
                    raise NotDone(self._damage)
                yield
        finally:
            self._depth.value = depth

    @contextlib.contextmanager
    def changing(self, acquire: Acquire) -> Iterator[None]:
        """Keep readers out of the block, and for good if it raises."""
        with self._turnstile:
            acquire(self._lock.acquire)
            try:
                yield
            except BaseException as error:
                self._damage = f"the state may hold half of a command, because the node has failed: {error}"
                raise
            finally:
                self._lock.release()
