"""Loads raftnode or raftctl once, and runs each requested command in a fork. See `request()` in site/sitecustomize.py.

python -m tests.support.forks.server PROGRAM    with a listening socket as its standard input
"""

import ctypes
import fcntl
import gc
import importlib
import marshal
import os
import pkgutil
import resource
import runpy
import select
import signal
import socket
import struct
import sys
import threading
import time
import traceback
from contextlib import suppress
from pathlib import Path
from typing import Any, NoReturn

from tests.support.forks.site.sitecustomize import surroundings

PACKAGES = {
    "raftnode": ("raftnode.daemon", "raftnode.gateway", "raftnode.provisioning"),
    "raftctl": ("raftctl.commands", "raftctl.cluster", "raftctl.pki", "raftnode.client"),
}
PR_SET_MM, PR_SET_MM_MAP = 35, 14

libc = ctypes.CDLL(None, use_errno=True)
libc.sbrk.restype = libc.malloc.restype = ctypes.c_size_t


def load(program: str) -> None:
    for name in (f"{program}.main", *(["uvloop"] if program == "raftnode" else [])):
        importlib.import_module(name)
    for package in PACKAGES[program]:
        for module in pkgutil.walk_packages(importlib.import_module(package).__path__, f"{package}."):
            importlib.import_module(module.name)
    # A fork that searched these objects for garbage would copy their pages.
    gc.freeze()


def serve(listener: socket.socket) -> NoReturn:
    signal.signal(signal.SIGCHLD, signal.SIG_IGN)
    own = surroundings()
    while True:
        with listener.accept()[0] as connection:
            if os.fork() == 0:
                signal.signal(signal.SIGCHLD, signal.SIG_DFL)
                supervise(connection, own)


def supervise(connection: socket.socket, own: list[object]) -> NoReturn:
    """Be the parent of one command, and report its exit code."""
    data, files, _, _ = socket.recv_fds(connection, 1 << 20, 64)
    if not data or (wish := marshal.loads(data))["surroundings"] != own:
        os._exit(0)
    if (pid := os.fork()) == 0:
        try:
            take_over(wish, files, connection)
        except OSError:
            # The requester has ended, or this kernel lacks a call. Without an id, it starts the program for real.
            os._exit(1)
        os._exit(run(wish["command"]))
    for file in files:
        os.close(file)
    threading.Thread(target=kill_when_closed, args=(connection, pid)).start()
    try:
        connection.send(b"%d" % os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1]))
    finally:
        os._exit(0)


def kill_when_closed(connection: socket.socket, pid: int) -> None:
    select.select([connection], [], [])
    # The command may already have ended.
    with suppress(ProcessLookupError):
        os.kill(pid, signal.SIGKILL)


def take_over(wish: dict[str, Any], files: list[int], connection: socket.socket) -> None:
    """Give this process what it would have inherited, and then report its id."""
    if wish["stands_in"]:
        os.setsid()
    for kind in ("net", "mnt"):
        if os.readlink(theirs := f"/proc/{wish['pid']}/ns/{kind}") != os.readlink(f"/proc/self/ns/{kind}"):
            with open(theirs, "rb") as namespace:
                os.setns(namespace)
    os.chdir(f"/proc/{wish['pid']}/cwd")
    os.umask(wish["umask"])
    os.environ.clear()
    os.environ.update(wish["environment"])
    time.tzset()
    for number in wish["ignored"]:
        signal.signal(number, signal.SIG_IGN)
    for name in dir(resource):
        if name.startswith("RLIMIT_"):
            resource.setrlimit(getattr(resource, name), resource.prlimit(wish["pid"], getattr(resource, name)))
    show(wish["command"], [f"{name}={value}" for name, value in os.environ.items()])
    connection.send(b"pid %d" % os.getpid())
    connection.close()
    free = max(*files, *wish["descriptors"]) + 1
    copies = [fcntl.fcntl(file, fcntl.F_DUPFD, free) for file in files]
    os.closerange(0, free)
    for copy, number in zip(copies, wish["descriptors"], strict=True):
        os.dup2(copy, number)
        os.close(copy)


def show(command: list[str], environment: list[str]) -> None:
    """Change cmdline and environ in /proc, by which raftctl and the tests recognize a node. See prctl(2)."""
    field = dict(enumerate(Path("/proc/self/stat").read_text().rpartition(")")[2].split(), 3))
    texts = [*stored(command), *stored(environment)]
    code_and_data = [int(field[number]) for number in (26, 27, 45, 46, 47)]
    layout = struct.pack("11QPIi", *code_and_data, libc.sbrk(0), int(field[28]), *texts, 0, 0, -1)
    if libc.prctl(PR_SET_MM, PR_SET_MM_MAP, layout, len(layout), 0):
        raise OSError(ctypes.get_errno(), "cannot change the command line")


def stored(words: list[str]) -> tuple[int, int]:
    """Return the first and the last address of a copy that is never freed."""
    text = b"".join(os.fsencode(word) + b"\0" for word in words)
    start = ctypes.memmove(libc.malloc(len(text)), text, len(text))
    return start, start + len(text)


def run(command: list[str]) -> int:
    """Do what Python does with these words, except for freeing its modules. Return the exit code."""
    sys.executable, sys.orig_argv = command[0], command
    words = command[2:] if command[1] == "-P" else command[1:]
    try:
        if words[0] == "-m":
            sys.argv = words[1:]
            runpy.run_module(words[1], run_name="__main__", alter_sys=True)
        else:
            sys.argv = words
            runpy.run_path(words[0], run_name="__main__")
        return 0
    except SystemExit as end:
        return end.code or 0
    except BaseException:
        traceback.print_exc()
        return 1
    finally:
        sys.stdout.flush()
        sys.stderr.flush()


if __name__ == "__main__":
    # A run may not need this server.
    select.select([0], [], [])
    load(sys.argv[1])
    serve(socket.socket(fileno=0))
