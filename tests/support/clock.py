"""The clock of the default tests. It advances while all threads of the test wait.

It stops while the process is frozen, or waits for a CPU or a disk. So a timeout expires because no answer comes, never
because the machine is busy. The time of day and the clocks of other programs remain real.
"""

import asyncio
import os
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager

import pytest
import uvloop

from raftnode.core.clock import BOOT_CLOCK
from tests.support.idle_time import TICK_S, cpu_clock

CPU_SHARE = 0.1
"""This share of the CPU time counts too, so that a loop without a pause reaches its deadline."""

_real_sleep, _real_wait, _real_join = time.sleep, threading.Event.wait, threading.Thread.join
_real_call_later, _gettime = uvloop.Loop.call_later, time.clock_gettime


class Clock:
    """Replaces the monotonic clocks, `time.sleep()`, `Event.wait()`, `Thread.join()` and the timers of event loops.

    Other waits, such as `poll()`, take real time and so may return early. The product then checks its deadline again.
    """

    def __init__(self, idle_seconds: Callable[[], float]) -> None:
        self._idle_seconds, self._cpu, self._offset = idle_seconds, cpu_clock(os.getpid()), 0.0
        self.advance(time.monotonic() - self.now())

    def now(self) -> float:
        return self._offset + self._idle_seconds() + CPU_SHARE * _gettime(self._cpu)

    def advance(self, seconds: float) -> None:
        """Jump ahead. A waiting thread notices that when it wakes up."""
        self._offset += seconds

    @contextmanager
    def installed(self) -> Iterator[None]:
        def sleep(seconds):
            for wait_s in self._real_waits(seconds):
                _real_sleep(wait_s)

        def wait(event, timeout=None):
            return any(_real_wait(event, wait_s) for wait_s in self._real_waits(timeout))

        def join(thread, timeout=None):
            for wait_s in self._real_waits(timeout):
                _real_join(thread, wait_s)
                if not thread.is_alive():
                    return

        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(time, "monotonic", self.now)
            patch.setattr(time, "perf_counter", self.now)
            patch.setattr(time, "sleep", sleep)
            patch.setattr(threading.Event, "wait", wait)
            patch.setattr(threading.Thread, "join", join)
            patch.setattr(uvloop, "Loop", _Uvloop)
            # Modules and default arguments hold this partial object, so it is changed in place.
            *_, real = BOOT_CLOCK.__reduce__()
            BOOT_CLOCK.__setstate__((self.now, (), None, None))
            try:
                yield
            finally:
                BOOT_CLOCK.__setstate__(real)

    def _real_waits(self, seconds: float | None) -> Iterator[float | None]:
        """Yield real times to wait, until `seconds` have passed on this clock. None is a wait without a timeout."""
        end = self.now() + (seconds or 0)
        yield seconds
        while (left := end - self.now()) > 0:
            yield max(left, TICK_S)


class _Uvloop(uvloop.Loop):
    """Follows `time.monotonic()`, as asyncio's loop does. uvloop reads the real clock in C."""

    def time(self):
        return time.monotonic()

    def call_later(self, delay, callback, *args, context=None):
        if delay <= 0:
            return super().call_later(delay, callback, *args, context=context)
        return _Timer(self, delay, lambda: callback(*args), context)


class _Timer:
    """A timer of uvloop that sets itself again if it fires early."""

    def __init__(self, loop: asyncio.AbstractEventLoop, delay: float, callback, context) -> None:
        self._loop, self._when = loop, loop.time() + delay
        self._handle = _real_call_later(loop, delay, self._fire, callback, context=context)

    def when(self) -> float:
        return self._when

    def cancel(self) -> None:
        self._handle.cancel()

    def _fire(self, callback) -> None:
        if (left := self._when - self._loop.time()) > 0:
            self._handle = _real_call_later(self._loop, max(left, TICK_S), self._fire, callback)
        else:
            callback()
