"""What every test of raftctl needs: a clean environment, a scripted cluster, and a way to run a command."""

import json
import os
import re
import shlex
import signal
import sys
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest

from raftctl.launcher import gateways, processes  # noqa: F401 (gateways must bind `launch` before a test replaces it)
from raftctl.main import run
from raftctl.recovery.dated_id import dated_id
from raftnode.testing.nodes import reserved_ports
from tests.raftctl.data_dirs import NEW_CLUSTER
from tests.raftctl.past import LoggedCluster
from tests.support.clock import Clock
from tests.support.fake_node import FakeCluster
from tests.support.printed_commands import commands_in, wrong_commands
from tests.support.processes import neighboring_ports


@dataclass(frozen=True)
class Outcome:
    """What a command did."""

    code: int
    out: str
    err: str

    @property
    def json(self) -> Any:
        """The output, read as one JSON object."""
        assert self.out, self.err
        return json.loads(self.out)

    @property
    def lines(self) -> list[Any]:
        """The output, read as one JSON object a line."""
        return [json.loads(line) for line in self.out.splitlines()]

    @property
    def error(self) -> str:
        """The code of the error that it ended with, such as E_QUORUM; empty if there is none."""
        if self.err.startswith("{"):
            return str(json.loads(self.err)["code"])
        found = re.search(r"^error: .*  \[(E_[A-Z_]+), exit \d+\]$", self.err, re.MULTILINE)
        return found[1] if found else ""

    @property
    def advice(self) -> list[str]:
        """The raftctl commands in its messages, without the program's name."""
        return [" ".join(shown.words) for shown in commands_in(self.err)]


Cli = Callable[..., Outcome]


def interrupt_the_command() -> None:
    """Interrupt the command that runs in the main thread, as control-c does."""
    signal.pthread_kill(threading.main_thread().ident or 0, signal.SIGINT)


@pytest.fixture(autouse=True)
def clean_environment(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    for name in (
        "RAFTCTL_ENDPOINTS",
        "RAFTCTL_CONTEXT",
        "RAFTCTL_CREDENTIALS",
        "RAFTCTL_TOKEN_FILE",
        "NO_COLOR",
        "RAFTCTL_DEBUG",
        "XDG_CONFIG_HOME",
    ):
        monkeypatch.delenv(name, raising=False)
    monkeypatch.setenv("RAFTCTL_CONFIG", str(tmp_path / "contexts.toml"))
    monkeypatch.setattr("raftctl.local.node.DATA_DIRS", ())
    monkeypatch.setattr("raftctl.local.node.UNITS", ())


@pytest.fixture
def cli(capsys: pytest.CaptureFixture[str]) -> Cli:
    """Runs one command line in this process: `cli("kv get", "key")`.

    Every command that it prints must be valid, and every dry run must say whether anything would change. With
    `has_lookalike`, a key in the output looks like a command, so the test must check the commands itself.
    """

    def call(command: str, *arguments: str, has_lookalike: bool = False) -> Outcome:
        capsys.readouterr()
        code = run([*shlex.split(command), *arguments])
        captured = capsys.readouterr()
        # Help and completion scripts show how commands are built.
        for text in () if has_lookalike or "Usage: " in "".join(captured) or "completion" in command else captured:
            assert list(wrong_commands(text)) == [], "the command printed commands that cannot be typed"
        if code == 0 and "--dry-run" in command and captured.out.startswith('{"schema'):
            assert {"dry_run", "would_change"} <= json.loads(captured.out).keys(), captured.out
        return Outcome(code, captured.out, captured.err)

    return call


@pytest.fixture
def no_pauses(clock: Clock, monkeypatch: pytest.MonkeyPatch) -> None:
    """A command's pauses pass on the clock, but take no real time. Scripted nodes have nothing to do in them."""
    monkeypatch.setattr("time.sleep", clock.advance)


@pytest.fixture
def cluster(monkeypatch: pytest.MonkeyPatch) -> Iterator[FakeCluster]:
    """Three scripted nodes, which RAFTCTL_ENDPOINTS names."""
    with FakeCluster() as nodes:
        monkeypatch.setenv("RAFTCTL_ENDPOINTS", nodes.endpoints)
        yield nodes


@pytest.fixture
def logged(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> Iterator[LoggedCluster]:
    """Like `cluster`, with a log that can be replayed."""
    with LoggedCluster(tmp_path / "snapshots") as nodes:
        monkeypatch.setenv("RAFTCTL_ENDPOINTS", nodes.endpoints)
        yield nodes


@pytest.fixture
def fake_raftnode(monkeypatch: pytest.MonkeyPatch) -> None:
    """`cluster up` starts scripted nodes."""

    real = processes.raftnode_command

    def command(*arguments: str) -> list[str]:
        # A module that is first imported during the test keeps this function, and may start a gateway with it later.
        fake = [sys.executable, "-m", "tests.support.fake_raftnode", *arguments]
        return fake if arguments[0] == "run" else real(*arguments)

    monkeypatch.setattr(processes, "raftnode_command", command)


@pytest.fixture
def made(cli: Cli, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Path]:
    """A cluster that was initialized; what still runs in the end is killed."""
    started: list[processes.Child] = []

    launch = processes.launch

    def start(name: str, data_dir: str, command: Sequence[str]) -> processes.Child:
        started.append(launch(name, data_dir, command))
        return started[-1]

    monkeypatch.setattr(processes, "launch", start)
    directory = tmp_path / "a demo"
    done = cli("cluster init --name demo", str(directory), "--base-port", str(neighboring_ports(3)))
    assert done.code == 0, done.err
    yield directory / "cluster.toml"
    for child in started:
        if child.poll() is None:
            os.kill(child.pid, signal.SIGKILL)
            os.waitpid(child.pid, 0)


@pytest.fixture
def cluster_file(tmp_path: Path) -> Iterator[Path]:
    """A new cluster's file. Nobody listens at its addresses."""
    path = tmp_path / "cluster.toml"
    with reserved_ports(2) as ports:
        path.write_text(NEW_CLUSTER.format(id=dated_id(time.time()), ports=ports))
        yield path


def use_terminal(monkeypatch: pytest.MonkeyPatch) -> None:
    """Make standard output and standard error a terminal of 80 by 24, without color."""
    monkeypatch.setattr("_pytest.capture.CaptureIO.isatty", lambda _: True, raising=False)
    for name, value in {"COLUMNS": "80", "LINES": "24", "NO_COLOR": "1"}.items():
        monkeypatch.setenv(name, value)
