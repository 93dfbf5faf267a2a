"""Reports the node's state to systemd (sd_notify(3)), if systemd started it with Type=notify or notify-reload."""

import asyncio
import os
import time
from collections.abc import Callable, Mapping
from typing import Final

from raftnode.config.system import notify
from raftnode.daemon.log import LogWriter

STATUS_SECONDS: Final = 5.0
"""How old the line in `systemctl status` may be."""


class Supervisor:
    """Sends messages to systemd, if it started this process."""

    def __init__(self, log: LogWriter, environment: Mapping[str, str] = os.environ) -> None:
        self._log = log
        self._environment = environment
        is_watched = environment.get("WATCHDOG_PID", str(os.getpid())) == str(os.getpid())
        watchdog_us = environment.get("WATCHDOG_USEC", "")
        self._watchdog_s = int(watchdog_us) / 1e6 if is_watched and watchdog_us.isdecimal() else 0.0
        self._problem = ""
        """Why the last message was lost; empty: it was not."""

    def tell(self, *lines: str) -> None:
        """Send these assignments, such as "READY=1". They are lost if systemd is far behind or frozen."""
        try:
            notify(*lines, environment=self._environment)
        except OSError as error:
            if str(error) != self._problem:
                self._log.line("warn", "systemd.not_told", told=list(lines), reason=error.strerror or str(error))
            self._problem = str(error)
        else:
            self._problem = ""

    def reloading(self) -> None:
        """Report that the settings are being read again. Call `tell("READY=1")` afterwards."""
        self.tell("RELOADING=1", f"MONOTONIC_USEC={time.monotonic_ns() // 1000}")

    async def keep_informed(self, describe: Callable[[], str]) -> None:
        """Report regularly that the node is ready, and its state, until cancelled.

        The event loop sends the watchdog messages, so systemd kills and restarts a node that hangs.
        """
        if not self._environment.get("NOTIFY_SOCKET"):
            return
        while True:
            # Send READY each time, because the first message may be lost.
            self.tell("READY=1", "WATCHDOG=1", f"STATUS={describe()}")
            await asyncio.sleep(min(STATUS_SECONDS, self._watchdog_s / 2 or STATUS_SECONDS))
