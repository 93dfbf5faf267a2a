"""The programs work with every build of Python. See also test_python_builds_processes.py."""

import inspect
import os
import re
import signal
from importlib import import_module
from pathlib import Path
from pkgutil import walk_packages
from types import ModuleType

import pytest

import raftctl
import raftnode
from raftctl.commands.kv.watch_program import _as_standard_input
from raftctl.launcher import processes
from raftnode.embedded import Machine, command
from raftnode.embedded.version import version_of
from tests.support.old_python import NAMES, output_of
from tests.support.paths import ROOT


def test_no_source_takes_an_optional_name_for_granted() -> None:
    """It gets such a name with getattr() and a default."""
    found = []
    for file in (file for folder in ("raftnode", "raftctl", "examples") for file in (ROOT / folder).rglob("*.py")):
        text = file.read_text(encoding="utf-8")
        for module, name in NAMES:
            if name in text and re.search(rf"\b{module}(\.| import .*\b){name}\b", text):
                found.append(f"{file.relative_to(ROOT)}: {module}.{name}")
    assert found == []


def test_leases_and_locks_count_the_time_in_suspend_with_every_build() -> None:
    """CLOCK_MONOTONIC would let a holder that wakes up go on, although its time is over."""
    boot_time = 7  # linux/time.h
    program = "import time; time.clock_gettime = print; from raftnode.core.clock import BOOT_CLOCK; BOOT_CLOCK()"
    assert output_of(program) == f"{boot_time}\n"


@pytest.mark.parametrize("missing", [(os, "pidfd_open"), (signal, "pidfd_send_signal")], ids=lambda pair: pair[1])
def test_a_node_gets_its_signal_without_a_pidfd(
    missing: tuple[ModuleType, str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.delattr(*missing, raising=False)
    monkeypatch.setattr(processes, "locked_by", lambda _: os.getpid())
    got = []
    before = signal.signal(signal.SIGUSR1, lambda number, _: got.append(number))
    try:
        processes.send_signal("data", signal.SIGUSR1)
    finally:
        signal.signal(signal.SIGUSR1, before)
    assert got == [signal.SIGUSR1]


@pytest.mark.parametrize("has_shared_memory", [True, False])
def test_the_command_of_a_watch_gets_its_value_without_memfd(
    has_shared_memory: bool, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """No file with the value is left."""
    monkeypatch.delattr(os, "memfd_create", raising=False)
    monkeypatch.setattr("raftnode.wire.files.SHARED_MEMORY", str(tmp_path if has_shared_memory else tmp_path / "none"))
    with _as_standard_input(b"secret"):
        assert os.read(0, 100) == b"secret"
        assert os.readlink("/proc/self/fd/0").startswith(str(tmp_path)) == has_shared_memory
        assert os.fstat(0).st_nlink == 0


def test_every_annotation_can_be_evaluated() -> None:
    """A method hides a module of the same name in the annotations of its whole class.

    inspect.signature() and unittest.mock.create_autospec() then fail.
    """
    found = [*walk_packages(raftnode.__path__, "raftnode."), *walk_packages(raftctl.__path__, "raftctl.")]
    for module in (import_module(each.name) for each in found):
        for _, cls in inspect.getmembers(module, inspect.isclass):
            if cls.__module__ == module.__name__:
                for annotated in (cls, *filter(inspect.isfunction, list(vars(cls).values()))):
                    inspect.get_annotations(annotated)


def test_a_command_may_name_a_later_class_without_quotes() -> None:
    class Shop(Machine):
        @command
        def order(self, wanted: Order) -> None:
            pass

    class Order(Machine):
        count: int = 1

    assert "order" in version_of(Shop).commands
