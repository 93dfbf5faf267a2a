"""What a command loads when it starts."""

import platform
import subprocess
import sys
import tomllib

import pytest

from tests.raftctl.test_command_table import ROOT

UNUSED = {
    "asyncio",
    "dataclasses",
    "datetime",
    "inspect",
    "msgspec.json",
    "platform",
    "raftnode.daemon",
    "raftnode.replica",
    "rich",
    "selectors",
    "socket",
    "ssl",
    "typer",
    "typing_extensions",
}
"""Modules that no short command needs."""


@pytest.mark.parametrize(
    "line",
    [
        "version",
        "kv get k -e 127.0.0.1:1",
        "kv put k v -e 127.0.0.1:1",
        "status -o json -e 127.0.0.1:1",
        "wait --leader --timeout 0.1s -e 127.0.0.1:1",
        "completion words kv",
        "completion offer -- fish raftctl -e 127.0.0.1:1 kv get k",
    ],
)
def test_script_commands_start_without_what_they_do_not_use(line: str) -> None:
    """Rule 17: what is run in loops does not pay for help and colors, nor for what its libraries import."""
    assert loaded(line, UNUSED) == set()


def loaded(line: str, names: set[str]) -> set[str]:
    """Return which of these modules a command line loads."""
    program = "import sys; from raftctl.main import run; run(sys.argv[1:]); print(*sys.modules, file=sys.stderr)"
    done = subprocess.run([sys.executable, "-c", program, *line.split()], capture_output=True, text=True, check=True)
    return names & set(done.stderr.splitlines()[-1].split())


def test_completion_loads_the_command_and_no_more() -> None:
    """Someone waits for it at the keyboard."""
    line = "completion offer -- fish raftctl -e 127.0.0.1:1 member drain n"
    assert loaded(line, {"typer", "rich", "asyncio", "raftnode.replica", "raftnode.daemon"}) == set()


@pytest.mark.parametrize("line", ["--help", "log --help", "fly"])
def test_a_list_of_commands_runs_none_of_their_modules(line: str) -> None:
    """They would take longer than typer."""
    assert loaded(line, {"msgspec", "subprocess", "raftctl.view", "raftctl.commands.log.overview"}) == set()


def test_what_a_command_was_loaded_without_is_there_when_it_is_used() -> None:
    """A plugin may want it, or a library under a condition that no test has met."""
    program = (
        "import sys; from raftctl.cli.light_imports import light_imports\n"
        "with light_imports(): import msgspec, platform, selectors, socket, uuid\n"
        "assert 'platform' not in sys.modules and 'selectors' not in sys.modules; "
        "print(msgspec.json.encode([1]), selectors.SelectSelector.__name__, platform.python_version()); "
        "import datetime, msgspec.json, platform, typing_extensions; "
        "print(msgspec.json.decode(b'[1]'), platform.python_version(), datetime.__file__.endswith('datetime.py'))"
    )
    done = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, check=True)
    version = platform.python_version()
    assert done.stdout == f"b'[1]' SelectSelector {version}\n[1] {version} True\n"


def test_quoted_types_work_without_being_compiled() -> None:
    """The first compile() takes a twentieth of a short command's time."""
    program = (
        "import builtins, typing; from raftctl.cli.light_imports import light_imports\n"
        "real, builtins.compile = builtins.compile, None\n"
        "with light_imports(): quoted = typing.Optional['list[int]']\n"
        "builtins.compile = real\n"
        "import msgspec; print(msgspec.json.decode(b'[[1]]', type=msgspec.defstruct('S', [('a', quoted)], "
        "array_like=True)), hasattr(typing, 'compile'))"
    )
    done = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, check=True)
    assert done.stdout == "S(a=[1]) False\n"


def test_status_starts_without_what_only_a_problem_needs() -> None:
    """They would take a tenth of its time."""
    assert loaded("status --help", {"pathlib", "raftnode.wire.codes"}) == set()


def test_a_get_starts_without_reports() -> None:
    """It prints only a value. The mistake ends it before a node is asked."""
    assert loaded("kv get k --raw --hex", {"raftctl.output.report", "raftctl.output.table"}) == set()


@pytest.mark.parametrize("line", ["version", "completion offer fish raftctl kv", "completion bash"])
def test_what_asks_no_node_starts_without_the_wire(line: str) -> None:
    """Rule 17: a third of what a conversation needs is msgspec."""
    assert loaded(line, {"msgspec", "socket", "json"}) == set()


def test_the_program_collects_garbage_again_when_its_command_runs() -> None:
    """It is off only while modules are loaded; a command may run for days."""
    program = (
        "import gc, sys; from raftctl.cli import context as invocation; from raftctl import __main__; "
        "before = invocation.run_command; "
        "from raftctl import main; "
        "main.run_command = lambda c, v: (before(c, v), print(gc.isenabled(), file=sys.stderr)); "
        "sys.argv[1:] = ['version']; __main__.main()"
    )
    done = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, check=True)
    assert done.stderr == "True\n"
    assert tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]["scripts"]["raftctl"] == (
        "raftctl.__main__:main"
    )
