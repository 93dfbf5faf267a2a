"""Detects whether this process did not run at all, or was only busy or waiting for its disk."""

import os
import threading
import time
from collections import deque
from types import TracebackType
from typing import Final, Self

from raftnode.core.clock import BOOT_CLOCK

WAKE_INTERVAL_SECONDS: Final = 0.25
"""How often the thread wakes up."""

PAUSE_SECONDS_MIN: Final = 0.5
"""A wake-up that is this late is remembered."""

BEATS_KEPT: Final = 240
"""For how many wake-ups the waits for a processor are remembered: at least a minute."""

SCHEDULER_COUNTERS: Final = "/proc/thread-self/schedstat"
"""Its second number is how many nanoseconds the thread has waited for a processor."""


def _waited(path: str) -> float | None:
    """Return for how many seconds a thread has waited for a processor; None: the system does not say now."""
    try:
        with open(path, "rb", buffering=0) as counters:
            return int(counters.read().split()[1]) / 1e9
    except OSError:
        return None


class PauseMonitor:
    """A thread that wakes up regularly. If it is late and no processor time was used, the process did not run.

    On a busy machine, the process misses many short times instead. The system counts these, and each wake-up notes the
    count. Use it in a `with` statement, in the node's thread.
    """

    def __init__(self) -> None:
        self._beat = BOOT_CLOCK(), time.process_time()
        self._latest = (0.0, 0.0)
        """When the latest pause began and ended."""
        self._waits: deque[tuple[float, float]] = deque(maxlen=BEATS_KEPT)
        """The time of each recent wake-up, and `_waited()` then."""
        self._counters = SCHEDULER_COUNTERS
        self._over = threading.Event()

    def __enter__(self) -> Self:
        self._counters = os.path.realpath(SCHEDULER_COUNTERS)
        threading.Thread(target=self._run, daemon=True, name="standstill").start()
        return self

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, at: TracebackType | None) -> None:
        self._over.set()

    def seconds_since(self, moment: float) -> float:
        """Return for how many seconds, at least, this process did not run after `moment` of BOOT_CLOCK."""
        # Keep this order, because the thread writes `_latest` before `_beat`.
        missing = self._missing()
        began, ended = self._latest
        return max(0.0, min(missing, BOOT_CLOCK() - moment), ended - max(began, moment), self._waited_since(moment))

    def _waited_since(self, moment: float) -> float:
        """Return how long the node has waited for a processor since the first wake-up after `moment`."""
        # Copy it, because the thread appends to it.
        before = next((waited for at, waited in self._waits.copy() if at >= moment), None)
        waited = _waited(self._counters)
        return 0.0 if before is None or waited is None else waited - before

    def _missing(self) -> float:
        """Return how late the thread's next wake-up is, without the processor time that was used."""
        at, used = self._beat
        return BOOT_CLOCK() - at - WAKE_INTERVAL_SECONDS - (time.process_time() - used)

    def _run(self) -> None:
        while not self._over.wait(WAKE_INTERVAL_SECONDS):
            self.beat()

    def beat(self) -> None:
        """Note a wake-up. The thread calls this."""
        missing, now = self._missing(), BOOT_CLOCK()
        if missing >= PAUSE_SECONDS_MIN:
            self._latest = now - missing, now
        self._beat = now, time.process_time()
        if (waited := _waited(self._counters)) is not None:
            self._waits.append((now, waited))
