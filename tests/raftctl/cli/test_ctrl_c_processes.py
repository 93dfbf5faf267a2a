"""After Ctrl-C, both programs die by SIGINT, so that the shell stops the calling script."""

import signal
import subprocess
import sys
from pathlib import Path
from threading import Event

import pytest

from raftnode.wire import kv
from raftnode.wire.client import ChangeMembers
from tests.raftctl.conftest import Cli
from tests.raftctl.locks.support import KEY, change, line, lock, outcome, started
from tests.raftctl.locks.support import cluster as cluster
from tests.support.fake_node import SILENCE, FakeCluster
from tests.support.processes import python_module

SLEEP = "echo ready; exec sleep 60"

WHILE_LOADING = """
import runpy, signal, sys
program, module, *sys.argv[1:] = sys.argv[1:]
sys.addaudithook(lambda event, about: event == "import" and about[0] == module and signal.raise_signal(signal.SIGINT))
runpy.run_module(program, run_name="__main__")
"""
"""Runs a program, and interrupts it when it imports a module."""


@pytest.mark.parametrize(
    ("command", "trap", "number", "code"),
    [
        ("lock", "", signal.SIGINT, -signal.SIGINT),
        ("elect", "", signal.SIGINT, -signal.SIGINT),
        ("lock", "exit 130", signal.SIGINT, -signal.SIGINT),
        ("lock", "exit 7", signal.SIGINT, 7),
        ("lock", "exit 130", signal.SIGTERM, 130),
    ],
)
def test_the_lock_is_released_first(cluster: FakeCluster, command: str, trap: str, number: int, code: int) -> None:
    """A program that handles the signal decides the exit code."""
    script = f"trap '{trap}' INT TERM; echo ready; sleep 60 & wait" if trap else SLEEP
    with started("--", "sh", "-c", script, command=command) as process:
        assert line(process) == "ready\n"
        process.send_signal(number)
        assert outcome(process).code == code
    assert cluster.machine.record(KEY) is None


@pytest.mark.parametrize("script", ["exit 130", "kill -INT $$"])
def test_without_a_signal_to_raftctl_130_is_only_a_number(cluster: FakeCluster, script: str) -> None:
    assert lock("--", "sh", "-c", script).code == 130


def test_typer_does_not_turn_ctrl_c_into_a_usage_error(cli: Cli, monkeypatch: pytest.MonkeyPatch) -> None:
    """It catches KeyboardInterrupt while it parses."""
    monkeypatch.setattr("typer.core.TyperGroup.parse_args", lambda *_: signal.raise_signal(signal.SIGINT))
    assert cli("version --bogus").code == 130


def test_a_watch_dies_after_its_program(cluster: FakeCluster) -> None:
    change(cluster, kv.Put(b"k", b"v"))
    words = python_module("raftctl", "kv", "watch", "k", "--after", "0", "--", "sh", "-c", SLEEP)
    with subprocess.Popen(words, stdout=subprocess.PIPE, text=True) as process:
        assert line(process) == "ready\n"
        process.send_signal(signal.SIGINT)
        assert outcome(process).code == -signal.SIGINT


@pytest.mark.parametrize(
    ("words", "number", "code"),
    [
        ("raftctl kv put k v", signal.SIGINT, -signal.SIGINT),
        ("raftctl kv put k v", signal.SIGTERM, -signal.SIGTERM),
        ("raftctl wait --leader", signal.SIGINT, -signal.SIGINT),
        ("raftnode join", signal.SIGINT, -signal.SIGINT),
    ],
)
def test_a_command_that_waits_for_an_answer(
    cluster: FakeCluster, tmp_path: Path, words: str, number: int, code: int
) -> None:
    asked = Event()
    cluster.interfere = lambda _node, _request: asked.set() or SILENCE
    if words == "raftnode join":
        words += f" --cluster {cluster.endpoints} --name n4 --address 127.0.0.1:7004 --data-dir d4"
    command = python_module(*words.split(), "--timeout", "60s")
    with subprocess.Popen(command, cwd=tmp_path, stderr=subprocess.PIPE, text=True) as process:
        assert asked.wait(30)
        process.send_signal(number)
        result = outcome(process)
    assert result.code == code
    assert "Traceback" not in result.err


@pytest.mark.parametrize(("number", "code"), [(signal.SIGINT, -signal.SIGINT), (signal.SIGTERM, 130)])
def test_a_change_says_what_it_leaves_behind_first(cluster: FakeCluster, number: int, code: int) -> None:
    """After SIGTERM it exits with 130, and does not claim that SIGINT has ended it."""
    asked = Event()
    cluster.interfere = lambda _node, request: asked.set() or SILENCE if isinstance(request, ChangeMembers) else None
    words = python_module("raftctl", "member", "remove", "3", "--yes", "--timeout", "60s")
    with subprocess.Popen(words, stderr=subprocess.PIPE, text=True) as process:
        assert asked.wait(30)
        process.send_signal(number)
        result = outcome(process)
    assert (result.code, result.error) == (code, "E_INTERRUPTED")


@pytest.mark.parametrize(
    "words",
    [
        "raftctl raftctl.cli.words version",
        "raftnode raftnode.main --version",
        "raftnode raftnode.provisioning.ownership config check --config node.toml",
    ],
)
def test_ctrl_c_while_modules_are_loaded(words: str) -> None:
    """In the last case the command has begun."""
    done = subprocess.run([sys.executable, "-c", WHILE_LOADING, *words.split()], capture_output=True, timeout=50)
    assert done.returncode == -signal.SIGINT
    assert b"Traceback" not in done.stderr
