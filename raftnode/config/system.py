"""Services of the operating system that both programs use: directory locks, the machine's id, and systemd."""

import fcntl
import os
import socket
import time
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from typing import Final

LOCK_TIMEOUT_S: Final = 10.0
"""Commands hold this lock briefly. After this time, the holder is stuck or is not one of ours."""
LOCK_POLL_S: Final = 0.005


@contextmanager
def locked_directory(path: str, wait_s: float | None = None) -> Iterator[None]:
    """Lock a directory during the block. Waits `wait_s` or LOCK_TIMEOUT_S for other processes. Raises OSError.

    The lock is on the directory itself, so it leaves no file behind.
    """
    wait_s = LOCK_TIMEOUT_S if wait_s is None else wait_s
    descriptor = os.open(path, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        until = time.monotonic() + wait_s
        while not _lock(descriptor):
            if time.monotonic() > until:
                raise TimeoutError(f"another process has locked {path} for {wait_s:g} s")
            time.sleep(LOCK_POLL_S)
        yield
    finally:
        os.close(descriptor)


def _lock(descriptor: int) -> bool:
    try:
        fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        return False
    return True


_BOOT_ID: Final = "/proc/sys/kernel/random/boot_id"


def machine_id() -> str:
    """Return an id that all processes on one kernel share until its next boot; empty if the system has none."""
    try:
        with open(_BOOT_ID, encoding="ascii") as file:
            return file.read().strip()
    except OSError:
        return ""


def notify(*lines: str, environment: Mapping[str, str] = os.environ) -> None:
    """Send lines such as "READY=1" if systemd started this process (sd_notify(3)). Never waits. Raises OSError."""
    address = environment.get("NOTIFY_SOCKET", "")
    if not address:
        return
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM | socket.SOCK_NONBLOCK) as endpoint:
        endpoint.sendto("\n".join(lines).encode(), f"\0{address[1:]}" if address[0] == "@" else address)
