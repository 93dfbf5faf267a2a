"""Both programs with garbage: no traceback, an exit code of the contract, and an error of three lines."""

import re
import shlex
from collections.abc import Iterator, Sequence
from itertools import chain, count, product
from pathlib import Path
from typing import Any

import pytest

from raftctl.cli import registry
from raftnode.cli_common.errors import EXIT_NOT_RUN, EXIT_STATUS
from raftnode.command_line.command import Arg
from raftnode.commands import COMMANDS as RAFTNODE_COMMANDS
from raftnode.wire.client import ErrorCode, Failed, GetStatus
from tests.daemon.command import Command as RaftNode
from tests.raftctl.command_lines import ARGUMENTS
from tests.raftctl.conftest import Cli, Outcome
from tests.support.fake_node import FakeCluster, Reply

FILES = {
    "empty": b"",
    "bytes": bytes(range(256)) * 20,
    "types.toml": b'current = 5\ncontexts = "x"\ncluster = [1]\nnode = {}\nraft = 7\n',
    "nodes.toml": b'[cluster]\nname = "a"\n[[node]]\nid = -1\nname = "\\u001b[2J"\naddress = "x"\ndata_dir = 5\n',
    "bundle.zip": b"PK\x03\x04" + bytes(100),
    "directory/identity.json": b'{"cluster_id": [], "node_id": "x"}',
    "directory/wal/00000000000000000001.log": b"\xff" * 100,
    "directory/node.toml": b"raft = 7\n",
}
WORDS = ("", "-1", "9" * 400, "nan", "\x1b[2J\n[x]", "caf\udce9", "a:b,c=d", "h:70000", "missing/file", "directory")
VALUES = (*WORDS, *FILES)
CHOICES = ("RAFTCTL_ENDPOINTS", "RAFTCTL_CONTEXT", "RAFTCTL_CREDENTIALS", "RAFTCTL_TOKEN_FILE", "RAFTCTL_CONFIG")
SURROUNDINGS = ("COLUMNS", "LINES", "TERM", "TZ", "NO_COLOR", "LC_ALL")
"""Environment variables."""


@pytest.fixture(autouse=True)
def _files(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    for name, content in FILES.items():
        Path(name).parent.mkdir(parents=True, exist_ok=True)
        Path(name).write_bytes(content)


@pytest.fixture
def refusing(cluster: FakeCluster) -> None:
    """Have the nodes answer with their status alone."""

    def answer(_node: int, request: Any) -> Reply | None:
        return None if isinstance(request, GetStatus) else Failed(0, ErrorCode.REFUSED, "\x1b[2J\nno")

    cluster.interfere = answer


def check(got: Outcome, line: Sequence[str]) -> None:
    """Fail unless a command ended as the contract says. A condition that is false may need no error."""
    found = registry.find(line)
    runs_program = found is not None and registry.load(found[0]).runs_program
    assert got.code in EXIT_STATUS or (runs_program and got.code >= EXIT_NOT_RUN), line
    assert "Traceback" not in got.err, line
    assert "this is a bug in raftctl" not in got.err, (line, got.err)
    error = re.search(r"^error: .*", got.err, re.MULTILINE | re.DOTALL)
    assert error is None or len(error[0].splitlines()) == 3, (line, got.err)
    assert error or got.code in (0, 3, 130), (line, got.err)


def command_lines() -> Iterator[Sequence[str]]:
    """Give each command garbage for its arguments, and for each of its options; `status` for the common ones."""
    turn = count()
    for path in registry.COMMANDS:
        command = registry.load(path)
        arguments = [param for param in command.own_params if isinstance(param.declaration, Arg)]
        valid = shlex.split(ARGUMENTS.get(path, "")) or ["directory"] * len(arguments)
        if path == "wait":
            valid.append("--timeout=1s")  # for a member that has a name of garbage, and never comes
        for _ in arguments:
            yield *path.split(), "--", *(VALUES[next(turn) % len(VALUES)] for _ in arguments)
        for param in command.params if path == "status" else command.own_params:
            if not isinstance(param.declaration, Arg):
                yield *path.split(), *valid, f"{param.declaration.names[-1]}={VALUES[next(turn) % len(VALUES)]}"


@pytest.mark.long
def test_raftctl_takes_garbage_for_every_argument_and_option(refusing: None, cli: Cli) -> None:
    """Words, numbers, and files that are something else."""
    for line in command_lines():
        check(cli("", *line), line)


def test_raftctl_takes_garbage_from_the_environment(cli: Cli, monkeypatch: pytest.MonkeyPatch) -> None:
    """Also saved contexts that are none."""
    for name, value in chain(product(CHOICES, VALUES), product(SURROUNDINGS, WORDS[:5])):
        with monkeypatch.context() as patched:
            patched.setenv(name, value)
            for line in ("config explain --color always", *(["kv get k"] if name in CHOICES else [])):
                check(cli(line), (name, value, line))


@pytest.mark.long
def test_raftnode_takes_garbage_for_every_option(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    """With the same garbage for those that it needs."""
    raftnode = RaftNode(monkeypatch, capsys)
    for path, command in RAFTNODE_COMMANDS.items():
        needed = [param.declaration.flags for param in command.params if param.required]
        for value in VALUES:
            for option in (*needed, *(param.declaration.flags for param in command.params if not param.required)):
                line = [*path.split(), *(f"{each}={value}" for each in needed if each != option), f"{option}={value}"]
                check(Outcome(raftnode(*line), raftnode.out, raftnode.err), line)
