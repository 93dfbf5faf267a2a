"""Keeps a mutant among its own processes. It may take any process for a node, or leave a node running."""

import os
import re
import signal
from contextlib import suppress
from pathlib import Path

OWNER = "RAFT_TEST_MUTANT"
"""The variable by which the processes of one mutant are known, also after their parent has ended."""


def confine(owner: str) -> None:
    """Mark the processes that this one starts from now on, and deny it signals to any others."""
    os.environ[OWNER] = owner
    kill, send = os.kill, getattr(signal, "pidfd_send_signal", None)

    def check(pid: int) -> None:
        # A signal cannot harm a process that has ended.
        if _variables(pid) and not _is_marked(pid, owner) and not _is_descendant(pid):
            raise PermissionError(f"process {pid} does not belong to this mutant")

    def checked_kill(pid: int, number: int) -> None:
        check(abs(pid) or os.getpgrp())
        kill(pid, number)

    def checked_send(descriptor: int, number: int) -> None:
        check(_number_in(f"/proc/self/fdinfo/{descriptor}", "Pid"))
        send(descriptor, number)

    os.kill = checked_kill
    if send is not None:
        signal.pidfd_send_signal = checked_send


def end_processes(owner: str) -> None:
    """Kill the processes that are left of a mutant."""
    for pid in map(int, filter(str.isdigit, os.listdir("/proc"))):
        with suppress(PermissionError, ProcessLookupError):
            if _is_marked(pid, owner):
                os.kill(pid, signal.SIGKILL)


def _is_marked(pid: int, owner: str) -> bool:
    return os.fsencode(f"{OWNER}={owner}") in _variables(pid)


def _is_descendant(pid: int) -> bool:
    while pid not in (0, os.getpid()):
        pid = _number_in(f"/proc/{pid}/status", "PPid")
    return pid != 0


def _variables(pid: int) -> list[bytes]:
    """Return the environment with which a process began. Raises PermissionError for one of another user."""
    return _read(f"/proc/{pid}/environ").split(b"\0")[:-1]


def _number_in(path: str, field: str) -> int:
    found = re.search(rb"^%s:\s*(\d+)" % field.encode(), _read(path), re.MULTILINE)
    return int(found[1]) if found else 0


def _read(path: str) -> bytes:
    """Return a file of /proc; nothing if its process has ended."""
    try:
        return Path(path).read_bytes()
    except FileNotFoundError, ProcessLookupError:
        return b""
