"""Runs the servers of server.py for one process of pytest, and starts nodes and gateways as their forks."""

import itertools
import os
import select
import signal
import socket
import subprocess
import sys
import tempfile
import weakref
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import Self

import pytest

from raftnode.testing.nodes import start_module as start_really
from tests.support.forks.site.sitecustomize import SERVERS, VARIABLE, request

SITE = str(Path(__file__).with_name("site"))

_turns = itertools.cycle(range(SERVERS["raftnode"]))


class Fork:
    """A process of a server, with the methods of `subprocess.Popen` that tests use."""

    def __init__(self, connection: socket.socket, pid: int) -> None:
        self._connection, self.pid = connection, pid
        weakref.finalize(self, connection.close)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.wait()

    def poll(self, timeout: float | None = 0) -> int | None:
        waiting = select.poll()
        waiting.register(self._connection, select.POLLIN)
        has_ended = waiting.poll(None if timeout is None else 1000 * timeout)
        # The code stays in the socket, for later calls and other threads.
        return int(self._connection.recv(16, socket.MSG_PEEK)) if has_ended else None

    returncode = property(poll)

    def wait(self, timeout: float | None = None) -> int:
        if (code := self.poll(timeout)) is None:
            raise subprocess.TimeoutExpired(f"process {self.pid}", timeout)
        return code

    def send_signal(self, number: int) -> None:
        if self.poll() is None:
            # It may have ended just now.
            with suppress(ProcessLookupError):
                os.kill(self.pid, number)

    def terminate(self) -> None:
        self.send_signal(signal.SIGTERM)

    def kill(self) -> None:
        self.send_signal(signal.SIGKILL)


def start_module(*arguments: str, log: Path, stdin: int = subprocess.DEVNULL) -> Fork | subprocess.Popen[bytes]:
    """Like that of `raftnode.testing.nodes`. Within `forking()`, raftnode is a fork unless the server refuses."""
    if VARIABLE in os.environ and arguments[0] == "raftnode" and stdin == subprocess.DEVNULL:
        server = f"{os.environ[VARIABLE].partition(':')[2]}/raftnode-{next(_turns)}"
        with open(os.devnull) as nothing, log.open("ab") as output:
            files = {0: nothing.fileno(), 1: output.fileno(), 2: output.fileno()}
            if started := request(server, [sys.executable, "-P", "-m", *arguments], files, stands_in=False):
                return Fork(*started)
    return start_really(*arguments, log=log, stdin=stdin)


def fork_variables() -> dict[str, str]:
    """Return variables for a test that gives its programs an environment of their own, and only waits for them."""
    if VARIABLE not in os.environ:
        return {}
    return {"PYTHONPATH": SITE, VARIABLE: "0:" + os.environ[VARIABLE].partition(":")[2]}


@contextmanager
def running_servers() -> Iterator[str]:
    """Give the directory with the servers' sockets, which only this user may enter."""
    with tempfile.TemporaryDirectory(prefix="raft-forks-") as directory, ExitStack() as stack:
        with pytest.MonkeyPatch.context() as patch:
            patch.setenv("PYTHONPATH", SITE, prepend=os.pathsep)
            for program, count in SERVERS.items():
                for number in range(count):
                    with socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET) as listener:
                        listener.bind(f"{directory}/{program}-{number}")
                        listener.listen()
                        log = Path(directory, "log")
                        server = start_really("tests.support.forks.server", program, log=log, stdin=listener.fileno())
                    stack.enter_context(server)
                    stack.callback(server.kill)
        yield directory
        assert log.read_text() == "", "without its server, a program starts for real, and no test notices"


@contextmanager
def forking(directory: str) -> Iterator[None]:
    """Use the servers in this directory."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("PYTHONPATH", SITE, prepend=os.pathsep)
        patch.setenv(VARIABLE, f"{os.getpid()}:{directory}")
        yield
