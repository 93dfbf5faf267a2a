"""Starts and stops the programs of one run, and measures them."""

import http.client
import os
import signal
import subprocess
import time
from collections import Counter
from collections.abc import Callable
from pathlib import Path

from raftnode.testing.nodes import watched_group
from tests.benchmarks.costs import processor_time

WAIT_S = 300.0
UNAVAILABLE = (OSError, http.client.HTTPException)
"""The errors of a server that is down or not ready."""


def eventually[T](attempt: Callable[[], T]) -> T:
    """Repeat an attempt until its server answers and its result is true. Return that result."""
    deadline = time.monotonic() + WAIT_S
    while True:
        try:
            if result := attempt():
                return result
            assert time.monotonic() < deadline
        except UNAVAILABLE:
            if time.monotonic() > deadline:
                raise
        time.sleep(0.2)


def options(**values: object) -> list[str]:
    return [f"--{name.replace('_', '-')}={value}" for name, value in values.items()]


class Programs:
    """Programs by name, each with a log in `path`. The figures cover the runs that `stop()` has ended."""

    def __init__(self, path: Path) -> None:
        self.path = path
        self.commands: dict[str, list[str]] = {}
        self.cpu_s = 0.0
        self.peak_mib: Counter[str] = Counter()
        self._processes: dict[str, subprocess.Popen[bytes]] = {}

    def is_running(self, name: str) -> bool:
        return name in self._processes and self._processes[name].poll() is None

    def start(self, *names: str) -> None:
        group = watched_group(os.getpid())
        for name in names:
            with (self.path / f"{name}.log").open("ab") as log:
                self._processes[name] = subprocess.Popen(
                    self.commands[name], stdin=subprocess.DEVNULL, stdout=log, stderr=log, process_group=group
                )

    def stop(self, *names: str, how: int = signal.SIGTERM) -> None:
        for name in filter(self.is_running, names):
            process = self._processes[name]
            peak_kib = int(Path(f"/proc/{process.pid}/status").read_text().partition("VmHWM:")[2].split()[0])
            self.peak_mib[name] = max(self.peak_mib[name], peak_kib // 1024)
            self.cpu_s += processor_time(process.pid)
            process.send_signal(how)
            process.wait(WAIT_S)

    def close(self) -> None:
        self.stop(*self.commands, how=signal.SIGKILL)
