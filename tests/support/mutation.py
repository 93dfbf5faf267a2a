"""Mutants of the program: the deep run's search for lines that no directed test looks at.

    python -m tests.support.mutation                  a sample of all mutants
    python -m tests.support.mutation --seed 7         another sample
    python -m tests.support.mutation --only core/log  the mutants of these modules

For each mutant, a forked process runs the directed tests that reach the mutated function, until one fails. Mutants that
survive are printed. Some of them change nothing that anyone can observe, so the run fails only if fewer are caught than
`CAUGHT_MIN` demands.
"""

import argparse
import builtins
import gc
import json
import os
import random
import resource
import signal
import sys
import tempfile
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from fnmatch import fnmatch
from pathlib import Path
from types import CodeType, FunctionType
from typing import TypeVar

import pytest

from tests.support.mutants import Function, Mutant, mutants, mutated, probed
from tests.support.paths import ROOT
from tests.support.scale import MUTANTS

MUTATED = (
    "raftnode/core/*.py",
    "raftnode/storage/*.py",
    "raftnode/machine/*.py",
    "raftnode/wire/*.py",
    "raftnode/replica/*.py",
    "raftnode/daemon/network/inbound.py",
    "raftnode/daemon/network/connections.py",
    "raftnode/daemon/network/outbound.py",
    "raftnode/daemon/network/flow_control.py",
    "raftnode/daemon/loop.py",
)
"""fnmatch patterns: a star also stands for folders."""

TESTS = ("core", "storage", "machine", "wire", "replica", "daemon")
"""The packages with directed tests."""

NO_DIRECTED_TESTS = (
    "tests/core/test_exploration.py",
    "tests/core/test_simulator.py",
    "tests/core/test_planted_mistakes.py",
    "tests/storage/test_wal_crash.py",
    "tests/storage/test_wal_random.py",
    "tests/machine/test_*_model.py",
    "tests/replica/test_replica_hostile.py",
)
"""Tests of many random operations, too slow to run for each mutant."""

PROCESSES = ("import subprocess", "from tests.support.processes")
"""What a file says whose tests start processes: a mutant does not get into these."""

CAUGHT_MIN = 0.7
"""The part of the sample that must be caught. Measured: 118 of 150."""

MEMORY_MAX = 4 << 30
"""Bytes of address space for each process: a mutant may collect things for ever."""

TEST_SECONDS_MAX = 20.0
"""How long the tests of one mutant may take together, by their usual times. The shortest come first."""

WORKERS = os.cpu_count() or 1

T = TypeVar("T")


def directed_tests() -> list[str]:
    """Return the test files that are run for the mutants."""
    found = []
    for path in sorted(path for package in TESTS for path in (ROOT / "tests" / package).rglob("test_*.py")):
        name, text = str(path.relative_to(ROOT)), path.read_text()
        if not any(fnmatch(name, slow) for slow in NO_DIRECTED_TESTS) and not any(word in text for word in PROCESSES):
            found.append(name)
    return found


def draw(only: str, count: int, seed: int) -> list[Mutant]:
    """Return a sample of the mutants of the modules whose path begins with `only`."""
    paths = sorted(str(path.relative_to(ROOT)) for path in (ROOT / "raftnode").rglob("*.py"))
    chosen = [path for path in paths if any(fnmatch(path, pattern) for pattern in MUTATED)]
    every = [mutant for path in chosen if path.startswith(f"raftnode/{only}") for mutant in mutants(path)]
    return sorted(random.Random(seed).sample(every, min(count, len(every))))


@dataclass
class Reach:
    """How long each test takes, by its number, and which tests reach each function."""

    seconds: dict[int, float] = field(default_factory=dict)
    tests: dict[Function, list[int]] = field(default_factory=dict)

    def tests_of(self, function: Function) -> list[int]:
        """Return the tests to run for a mutant of `function`, the shortest first."""
        chosen, left = [], TEST_SECONDS_MAX
        for test in sorted(self.tests[function], key=self.seconds.__getitem__):
            left -= self.seconds[test]
            if left < 0 and chosen:
                break
            chosen.append(test)
        return chosen


class Mutation:
    """A pytest plugin that runs the collected tests for each mutant of a sample, in place of once."""

    def __init__(self, sample: Sequence[Mutant]) -> None:
        self._sample = sample
        self._items: list[pytest.Item] = []
        self._functions: dict[Function, list[FunctionType]] = {}
        self._failed = False
        self.survived: list[Mutant] = []

    def pytest_configure(self) -> None:
        """Keep no example that fails with a mutant for later runs."""
        from hypothesis import settings  # pytest has to load it first, as a plugin

        settings.register_profile("mutants", database=None)
        settings.load_profile("mutants")

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        """Note a failure, in a process that runs tests."""
        self._failed = self._failed or report.failed

    def pytest_runtestloop(self, session: pytest.Session) -> bool:
        """Run the tests once to see what they reach, then for each mutant."""
        if session.testsfailed:
            raise session.Interrupted(f"{session.testsfailed} errors during collection")
        self._items = session.items
        self._find_functions()
        began = time.monotonic()
        reach = self._reach()
        print(f"{len(self._items)} directed tests, once: {time.monotonic() - began:.0f} s", flush=True)
        for mutant in self._sample:
            if not reach.tests[mutant.function]:
                self._note(mutant, "no directed test reaches it")
        tried = [mutant for mutant in self._sample if reach.tests[mutant.function]]
        # The longest first, so that no worker has a long one left when the others are done.
        tried.sort(key=lambda mutant: -sum(reach.seconds[test] for test in reach.tests_of(mutant.function)))
        for mutant, code in in_processes(tried, lambda mutant: self._try(mutant, reach)):
            if code == 0:
                self._note(mutant, "survived")
        return True

    def _note(self, mutant: Mutant, what: str) -> None:
        self.survived.append(mutant)
        print(f"{what}: {mutant}\n", flush=True)

    def _try(self, mutant: Mutant, reach: Reach) -> int:
        """Run the tests of a mutant in this process. Return 1 if one fails."""
        tests = reach.tests_of(mutant.function)
        limit = int(10 + 5 * sum(reach.seconds[test] for test in tests))
        resource.setrlimit(resource.RLIMIT_CPU, (limit, limit))
        resource.setrlimit(resource.RLIMIT_AS, (MEMORY_MAX, MEMORY_MAX))
        self._replace(mutant.function, mutated(mutant))
        for _ in self._run(tests):
            if self._failed:
                return 1
        return 0

    def _find_functions(self) -> None:
        gc.unfreeze()  # see tests/conftest.py
        for found in gc.get_objects():
            if isinstance(found, FunctionType) and found.__code__.co_filename.startswith(f"{ROOT}/"):
                code = found.__code__
                path = code.co_filename.removeprefix(f"{ROOT}/")
                self._functions.setdefault((path, (code.co_qualname, code.co_firstlineno)), []).append(found)
        gc.freeze()

    def _replace(self, function: Function, code: CodeType) -> None:
        for found in self._functions.get(function, []):
            found.__code__ = code

    def _run(self, tests: Sequence[int]) -> Iterator[int]:
        """Run tests, and give the number of each one when it has ended."""
        for test, following in zip(tests, [*tests[1:], None], strict=True):
            item, after = self._items[test], None if following is None else self._items[following]
            item.config.hook.pytest_runtest_protocol(item=item, nextitem=after)
            yield test

    def _reach(self) -> Reach:
        """Run every test once without mutants. Those that fail, such as for want of time, are left out."""
        functions = sorted({mutant.function for mutant in self._sample})
        files = sorted({item.path for item in self._items})
        found = Reach(tests={function: [] for function in functions})
        reached: set[int] = set()
        vars(builtins)["_reached"] = reached
        originals = [(found, found.__code__) for function in functions for found in self._functions.get(function, [])]
        for path in sorted({path for path, _ in functions}):
            statements = {place: f"_reached.add({n})" for n, (where, place) in enumerate(functions) if where == path}
            for place, code in probed(path, statements).items():
                self._replace((path, place), code)

        def watch(path: Path) -> int:
            notes, began = [], time.monotonic()
            for test in self._run([number for number, item in enumerate(self._items) if item.path == path]):
                notes.append((test, time.monotonic() - began, sorted(reached), self._failed))
                reached.clear()
                began, self._failed = time.monotonic(), False
            Path(directory, str(files.index(path))).write_text(json.dumps(notes))
            return 0

        with tempfile.TemporaryDirectory(prefix="raftnode-mutants-") as directory:
            for path, code in in_processes(files, watch):
                if code:
                    raise RuntimeError(f"the process that ran {path} ended with {code}")
                for test, seconds, numbers, failed in json.loads(Path(directory, str(files.index(path))).read_text()):
                    if failed:
                        print(f"left out, because it fails without a mutant: {self._items[test].nodeid}", flush=True)
                        continue
                    found.seconds[test] = seconds
                    for number in numbers:
                        found.tests[functions[number]].append(test)
        for function, code in originals:
            function.__code__ = code
        return found


def in_processes(todo: Iterable[T], act: Callable[[T], int]) -> Iterator[tuple[T, int]]:
    """Call `act` for each of `todo` in a forked process without output. Give the exit code of each one that ends."""
    running: dict[int, T] = {}

    def ended() -> tuple[T, int]:
        pid, status = os.wait()
        return running.pop(pid), os.waitstatus_to_exitcode(status)

    try:
        for each in todo:
            if len(running) == WORKERS:
                yield ended()
            pid = os.fork()
            if pid == 0:
                code = 3
                try:
                    nothing = os.open(os.devnull, os.O_RDWR)
                    for standard in range(3):
                        os.dup2(nothing, standard)
                    # Processes would remove each other's directories.
                    os.environ["PYTEST_DEBUG_TEMPROOT"] = tempfile.mkdtemp()
                    code = act(each)
                finally:
                    os._exit(code)
            running[pid] = each
        while running:
            yield ended()
    finally:
        for pid in running:
            os.kill(pid, signal.SIGKILL)
            os.waitpid(pid, 0)


def main() -> int:
    """Parse the arguments and run."""
    parser = argparse.ArgumentParser(
        prog=f"python -m {__spec__.name}", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--mutants", type=int, default=MUTANTS, help=f"how many are drawn (default {MUTANTS})")
    parser.add_argument("--seed", type=int, default=1, help="which are drawn (default 1)")
    parser.add_argument("--only", default="", help="only modules of this path, such as core/log or storage")
    arguments = parser.parse_args()
    began = time.monotonic()
    sample = draw(arguments.only, arguments.mutants, arguments.seed)
    plugin = Mutation(sample)
    options = [
        "-q",
        "--capture=no",
        "-p",
        "no:cacheprovider",
        "-o",
        "tmp_path_retention_policy=none",
        "-o",
        "timeout=20",
    ]
    with tempfile.TemporaryDirectory(prefix="raftnode-mutants-") as tempfile.tempdir:
        code = pytest.main([*options, *directed_tests()], plugins=[plugin])
    caught = len(sample) - len(plugin.survived)
    print(f"{caught} of {len(sample)} mutants are caught (seed {arguments.seed}, {time.monotonic() - began:.0f} s)")
    return int(code) or int(caught < CAUGHT_MIN * len(sample))


if __name__ == "__main__":
    sys.exit(main())
