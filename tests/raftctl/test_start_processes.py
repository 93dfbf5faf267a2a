"""What a command loads when it starts."""

import os
import platform
import py_compile
import subprocess
import sys
import tomllib
from pathlib import Path

import pytest

from raftctl.cli.light_imports import OwnModules
from tests.raftctl.conftest import Cli
from tests.raftctl.test_command_table import ROOT
from tests.support.fake_node import FakeCluster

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


COUNTED_RUN = """
import builtins, os, re, sys
classes, patterns = [], []
build, compile_, end = builtins.__build_class__, re._compiler.compile, os._exit
def build_class(body, *rest, **named):
    classes.append(body.__globals__["__name__"])
    return build(body, *rest, **named)
def report(code):
    own = [[name for name in names if name.startswith("raft")] for names in (sys.modules, classes)]
    print(*map(len, (*own, patterns)), *sys.modules, file=sys.stderr, flush=True)
    end(code)
builtins.__build_class__, os._exit = build_class, report
re._compiler.compile = lambda *given: (patterns.append(given), compile_(*given))[1]
from raftctl.__main__ import main
main()
"""
"""Runs the program, and prints how many modules and classes of this project and how many patterns it has created."""


@pytest.mark.parametrize(
    ("line", "modules_max", "classes_max", "patterns_max"),
    [
        ("kv get k", 52, 125, 2),
        ("kv put k v", 55, 130, 2),
        ("status -o json", 59, 125, 3),
        ("wait --leader", 60, 130, 3),
    ],
)
def test_a_script_command_stays_within_its_budget(
    cluster: FakeCluster,
    cli: Cli,
    monkeypatch: pytest.MonkeyPatch,
    line: str,
    modules_max: int,
    classes_max: int,
    patterns_max: int,
) -> None:
    """A module takes about 0.5% of its time, a class 0.1% and a pattern 1%. Load new ones where they are used."""
    assert cli("kv put k v").code == cli("context set demo -e", cluster.endpoints).code == 0
    monkeypatch.delenv("RAFTCTL_ENDPOINTS")
    done = subprocess.run(
        [sys.executable, "-c", COUNTED_RUN, *line.split()], capture_output=True, text=True, check=True
    )
    modules, classes, patterns, *names = done.stderr.splitlines()[-1].split()
    assert {"decimal", "uuid", "raftnode.wire.client", "raftnode.wire.kv", *UNUSED}.isdisjoint(names)
    assert int(modules) <= modules_max
    assert int(classes) <= classes_max
    assert int(patterns) <= patterns_max


def test_what_was_left_out_of_msgspec_and_tomllib_still_works() -> None:
    """Only msgspec lacks Decimal and UUID, and it says so."""
    program = (
        "import re; from raftctl.cli.light_imports import light_imports, load_msgspec\n"
        "real = re.compile; load_msgspec()\n"
        "with light_imports(): import json, tomllib\n"
        "import decimal, msgspec, uuid\n"
        "print(re.compile is real, decimal.Decimal('1.50'), uuid.UUID(int=1).hex[-2:], json.loads(' [1.5]'), "
        "*tomllib.loads('a = 0x10\\nb = 2026-12-25').values())\n"
        "msgspec.msgpack.encode(decimal.Decimal(1))"
    )
    done = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True)
    assert done.stdout == "True 1.50 01 [1.5] 16 2026-12-25\n"
    assert done.stderr.splitlines()[-1].startswith("TypeError")


@pytest.mark.parametrize("name", ["a.py", "a/__init__.py"])
@pytest.mark.parametrize("change", ["time", "size", "version", "not compiled"])
def test_compiled_code_is_used_only_while_it_is_up_to_date(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, name: str, change: str
) -> None:
    """After any change, Python's own finder gets the module."""
    monkeypatch.setattr(sys, "pycache_prefix", None)
    folder = tmp_path / "raftctl"
    file = folder / name
    file.parent.mkdir(parents=True)
    file.write_text("x = 1")
    os.utime(file, (1000, 1000))
    cached = Path(py_compile.compile(str(file), invalidation_mode=py_compile.PycInvalidationMode.TIMESTAMP))
    spec = OwnModules.find_spec("raftctl.a", [str(folder)])
    assert (spec.origin, spec.cached) == (str(file), str(cached))
    assert spec.submodule_search_locations == (None if name == "a.py" else [str(file.parent)])
    match change:
        case "time":
            file.write_text("x = 2")
        case "size":
            file.write_text("x = 22")
            os.utime(file, (1000, 1000))
        case "version":
            cached.write_bytes(b"\0\0" + cached.read_bytes()[2:])
        case _:
            cached.unlink()
    assert OwnModules.find_spec("raftctl.a", [str(folder)]) is None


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


@pytest.mark.skipif(sys.version_info >= (3, 14), reason="typing loads ast for a quoted type in any case")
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
