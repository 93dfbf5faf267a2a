"""Measures for how long all threads of a process have waited.

The measuring is done by a second process, which runs this file. A thread would disturb the tests that count threads,
file descriptors or memory, and would not survive a fork.
"""

import mmap
import os
import select
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager

TICK_S = 0.01
"""How often the threads are sampled."""

TICK_S_MAX = 0.03
"""A longer tick means that the whole machine has stalled, so the rest of it does not count."""


def cpu_clock(pid: int) -> int:
    """Return the id of a process's CPU-time clock, as clock_getcpuclockid(3) does on Linux."""
    return ~pid << 3 | 2


@contextmanager
def idle_seconds() -> Iterator[Callable[[], float]]:
    """Yield a function that returns the idle time of this process."""
    with tempfile.TemporaryFile() as file:
        file.truncate(8)
        total = _shared_float(file.fileno())
        command = [sys.executable, "-IS", __file__, str(os.getpid())]
        # In a separate process group, Ctrl-C does not stop the time while fixtures clean up.
        with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=file, process_group=0) as sampler:
            try:
                yield lambda: total[0]
            finally:
                sampler.kill()


def _shared_float(descriptor: int) -> memoryview:
    return memoryview(mmap.mmap(descriptor, 8)).cast("d")


def _is_asleep(pid: int, thread: str) -> bool:
    """Return False if the thread runs, is stopped, waits for a CPU or a disk, or has just ended."""
    try:
        with open(f"/proc/{pid}/task/{thread}/stat", "rb", buffering=0) as stat:
            return stat.read(100).rpartition(b") ")[2].startswith(b"S")
    except FileNotFoundError, ProcessLookupError:
        return False


def _sample(pid: int) -> None:
    """Add up the idle time in the file behind standard output, until standard input is closed."""
    total = _shared_float(sys.stdout.fileno())

    def off_cpu() -> float:
        return time.monotonic() - time.clock_gettime(cpu_clock(pid))

    now = off_cpu()
    while not select.select([sys.stdin], [], [], TICK_S)[0]:
        before, now = now, off_cpu()
        if now > before and all(_is_asleep(pid, thread) for thread in os.listdir(f"/proc/{pid}/task")):
            total[0] += min(now - before, TICK_S_MAX)


if __name__ == "__main__":
    _sample(int(sys.argv[1]))
