"""Numbers the writes of a session, so that a write is applied once even if it is sent again (thesis 6.3)."""

from itertools import count
from threading import RLock
from typing import Final

from raftnode.wire.client import Acknowledge, Write
from raftnode.wire.kv import holds_value, may_return_value

WRITES_AHEAD_MAX: Final = 1024
"""How far a session's writes may be ahead of the oldest write without an answer."""


class WriteSession:
    """Numbers the writes of one session. Threads may share it."""

    def __init__(self, number: int) -> None:
        self.number = number
        # `next()` is a single step for other threads and for signal handlers, so no number is used twice.
        self._numbers = count(1)
        self._acknowledged = 0
        """All writes up to this one have ended."""
        self._ended: set[int] = set()
        """The writes after it that have ended."""
        self._last_value = self._forgotten = 0
        """The last write whose result may hold a value, and up to which write the nodes have forgotten the results."""
        self._lock = RLock()
        self._is_counting = False

    def begin(self, command: bytes, client: str = "") -> Write | None:
        """Return the next write, open until `end()`; None: it would be too far ahead of the oldest open one."""
        write = Write(0, self.number, next(self._numbers), self._acknowledged, command, client)
        if write.sequence - write.acknowledged > WRITES_AHEAD_MAX:
            self.end(write)
            return None
        return write

    def applied(self, write: Write, result: bytes) -> None:
        """Note the result of a write, which the nodes remember until it is acknowledged."""
        self._forgotten = write.acknowledged
        if holds_value(result):
            self._last_value = max(self._last_value, write.sequence)

    def unanswered(self, write: Write) -> None:
        """Note a write that may have been applied, although its caller has no result."""
        if may_return_value(write.command):
            self._last_value = max(self._last_value, write.sequence)

    def last_request(self) -> Acknowledge | None:
        """Return the request that makes the nodes forget the values in results, once; None: they have none."""
        sequence, self._last_value = self._last_value, 0
        return Acknowledge(0, self.number, sequence) if sequence > self._forgotten else None

    def end(self, write: Write) -> None:
        """Note that this write needs no more answers. Later writes then acknowledge it."""
        self._ended.add(write.sequence)
        with self._lock:
            if self._is_counting:
                # This is a signal handler that interrupted the loop below. The next `end()` counts its write.
                return
            try:
                self._is_counting = True
                while self._acknowledged + 1 in self._ended:
                    self._acknowledged += 1
                    self._ended.discard(self._acknowledged)
            finally:
                self._is_counting = False
