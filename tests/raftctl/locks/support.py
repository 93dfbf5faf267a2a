"""Helpers for the tests of `lock` and `elect` against scripted nodes."""

import subprocess
from collections.abc import Iterator
from contextlib import contextmanager

import pytest

from raftnode.wire import client as wire
from raftnode.wire import kv
from raftnode.wire.slots import rivals
from tests.raftctl.conftest import Outcome
from tests.support.fake_node import FakeCluster
from tests.support.processes import python_module

KEY = b"cron/report"


def take(nodes: FakeCluster, value: bytes, key: bytes = KEY) -> int:
    """Take the lock as another client would, and return the token."""
    lock, _, slot = key.rpartition(b"/")
    guards = [
        kv.CreateRevisionIs(rival, nodes.machine.revisions(rival)[0])
        for rival in rivals(lock if slot.isdigit() else key, key)
    ]
    command = kv.Transact([kv.CreateRevisionIs(key, 0), *guards[-1:]], [kv.PutExpiring(key, value, 30_000)])
    index = nodes.append(b"", "another client")
    assert kv.decode_result(nodes.machine.apply(index, kv.encode(command))), "the lock is free"
    return index


def is_waiting(request: object) -> bool:
    """Return whether this request comes from a command that has found its lock taken, and waits for it."""
    return isinstance(request, wire.AwaitLock) and request.wait_ms > 0


FULL = wire.Failed(0, wire.ErrorCode.NO_SPACE, "the disk is full")


DENIED = wire.Failed(0, wire.ErrorCode.DENIED, "a reader may not write")


def refuse_writes(nodes: FakeCluster, *refusals: wire.Failed) -> None:
    """Answer the next writes with these refusals."""
    left = list(refusals)
    nodes.interfere = lambda _node, request: left.pop(0) if left and isinstance(request, wire.Write) else None


@pytest.fixture
def cluster(monkeypatch: pytest.MonkeyPatch) -> Iterator[FakeCluster]:
    """Scripted nodes with locks, which RAFTCTL_ENDPOINTS names."""
    with FakeCluster(level=2) as nodes:
        monkeypatch.setenv("RAFTCTL_ENDPOINTS", nodes.endpoints)
        yield nodes


RAFTCTL = python_module("raftctl")


@contextmanager
def started(*words: str, command: str = "lock") -> Iterator[subprocess.Popen[str]]:
    """Start a command under the lock, or what `command` says. The output ends with the last process."""
    with subprocess.Popen(
        python_module("raftctl", command, KEY.decode(), *words),
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
    ) as process:
        try:
            yield process
        finally:
            process.kill()


def outcome(process: subprocess.Popen[str]) -> Outcome:
    out, err = process.communicate(timeout=50)
    return Outcome(process.returncode, out, err)


def lock(*words: str) -> Outcome:
    with started(*words) as process:
        return outcome(process)


def line(process: subprocess.Popen[str]) -> str:
    assert process.stdout is not None
    return process.stdout.readline()


def change(nodes: FakeCluster, command: kv.KvCommand) -> None:
    """Change something as another client would."""
    nodes.machine.apply(nodes.append(b"", "another client"), kv.encode(command))


def tree_runner() -> list[str]:
    """Return the command line that runs a command as `raftctl lock` does, but without a cluster."""
    return python_module("tests.raftctl.local.tree_runner")
