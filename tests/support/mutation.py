"""Mutants of the program: the deep run's search for lines that no directed test looks at.

    python -m tests.support.mutation gateway               a sample of the gateway's mutants
    python -m tests.support.mutation gateway --seed 7      another sample
    python -m tests.support.mutation node --only core/log  a sample of these modules
    python -m tests.support.mutation node --at wal.py:120  all mutants of this line, each with all tests that reach it

For each mutant, a forked process runs the directed tests that reach the mutated line, until one fails. Mutants that
survive are printed. Some of them change nothing that anyone can observe, so the run fails only if fewer are caught than
`CAUGHT_MIN` demands.
"""

import argparse
import faulthandler
import json
import os
import random
import resource
import signal
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from itertools import accumulate, compress
from pathlib import Path
from typing import Any, TypeVar

import pytest

from tests.support.mutants import Mutant, mutants, mutated, probed
from tests.support.mutation_targets import TARGETS, Target, files
from tests.support.parts import is_slow
from tests.support.patching import patch

CAUGHT_MIN = 0.7
"""The part of the sample that must be caught."""

MEMORY_MAX = 4 << 30
"""Bytes of address space for each process: a mutant may collect things for ever."""

TEST_SECONDS_MAX = 20.0
TESTS_MIN = 4
"""A mutant gets the tests of each kind that fit into this time, but at least this many, however busy the machine is."""

TEARDOWN_SECONDS = 10

WORKERS = 2 * (os.cpu_count() or 1)
"""Each core gets two workers, because tests often wait for a process or a timeout."""

BROKEN = 3
"""The exit code of a forked process after an error outside the tests."""

T = TypeVar("T")


def mutants_of(target: Target, only: str) -> list[Mutant]:
    """Return the mutants of the modules whose path contains `only`."""
    return [mutant for path in files(target.modules) if only in path for mutant in mutants(path)]


@dataclass
class Reach:
    """How long each test takes, by its number, and which tests reach each mutant."""

    seconds: dict[int, float] = field(default_factory=dict)
    tests: dict[Mutant, list[int]] = field(default_factory=dict)
    slow: set[int] = field(default_factory=set)
    tests_min: int = TESTS_MIN

    def tests_of(self, mutant: Mutant) -> list[int]:
        """Return the tests to run for a mutant: those without processes first, and of each kind the shortest."""
        chosen, tests = [], set(self.tests[mutant])
        for kind in (tests - self.slow, tests & self.slow):
            ordered = sorted(kind, key=self.seconds.__getitem__)
            fitting = sum(total <= TEST_SECONDS_MAX for total in accumulate(map(self.seconds.get, ordered)))
            chosen += ordered[: max(fitting, self.tests_min)]
        return chosen


class Mutation:
    """A pytest plugin that runs the collected tests for each mutant of a sample, in place of once."""

    def __init__(self, sample: Sequence[Mutant], tests_min: int = TESTS_MIN) -> None:
        self._sample = sample
        self._tests_min = tests_min
        self._items: list[pytest.Item] = []
        self._failed = False
        self.survived: list[Mutant] = []

    def pytest_configure(self) -> None:
        """Keep no example that fails with a mutant for later runs."""
        from hypothesis import settings  # pytest has to load it first, as a plugin

        settings.register_profile("mutants", database=None)
        settings.load_profile("mutants")

    @pytest.hookimpl(tryfirst=True)
    def pytest_timeout_set_timer(self, settings: Any) -> None:
        """End a process that hangs after its timeout: an asyncio task can swallow that exception."""
        faulthandler.dump_traceback_later(settings.timeout + TEARDOWN_SECONDS, exit=True)

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        """Note a failure, in a process that runs tests."""
        self._failed = self._failed or report.failed

    def pytest_runtestloop(self, session: pytest.Session) -> bool:
        """Run the tests once to see what they reach, then for each mutant."""
        if session.testsfailed:
            raise session.Interrupted(f"{session.testsfailed} errors during collection")
        self._items = session.items
        began = time.monotonic()
        reach = self._reach()
        print(f"{len(self._items)} directed tests, once: {time.monotonic() - began:.0f} s", flush=True)
        for mutant in self._sample:
            if not reach.tests[mutant]:
                self._note(mutant, "no directed test reaches it")
        tried = [mutant for mutant in self._sample if reach.tests[mutant]]
        # The longest first, so that no worker has a long one left when the others are done.
        tried.sort(key=lambda mutant: -sum(reach.seconds[test] for test in reach.tests_of(mutant)))
        for mutant, code in in_processes(tried, lambda mutant: self._try(mutant, reach)):
            if code == 0:
                self._note(mutant, f"survived {len(reach.tests_of(mutant))} of {len(reach.tests[mutant])} tests")
            elif code == BROKEN:
                raise RuntimeError(f"cannot try {mutant}")
        return True

    def _note(self, mutant: Mutant, what: str) -> None:
        self.survived.append(mutant)
        print(f"{what}: {mutant}\n", flush=True)

    def _try(self, mutant: Mutant, reach: Reach) -> int:
        """Run the tests of a mutant in this process. Return 1 if one fails."""
        tests = reach.tests_of(mutant)
        for test in tests:
            self._items[test].add_marker(pytest.mark.timeout(20 + 3 * reach.seconds[test]), append=False)
        resource.setrlimit(resource.RLIMIT_AS, (MEMORY_MAX, MEMORY_MAX))
        patch(Path(tempfile.mkdtemp()), {mutant.function: mutated(mutant)})
        return int(any(self._failed for _ in self._run(tests)))

    def _run(self, tests: Sequence[int]) -> Iterator[int]:
        """Run tests, and give the number of each one when it has ended."""
        for test, following in zip(tests, [*tests[1:], None], strict=True):
            item, after = self._items[test], None if following is None else self._items[following]
            item.config.hook.pytest_runtest_protocol(item=item, nextitem=after)
            yield test

    def _reach(self) -> Reach:
        """Run every test once without mutants. Those that fail, such as for want of time, are left out."""
        paths = sorted({item.path for item in self._items})
        found = Reach(tests={mutant: [] for mutant in self._sample}, tests_min=self._tests_min)
        codes = probed(self._sample)
        directories = {path: Path(tempfile.mkdtemp()) for path in paths}

        def watch(path: Path) -> int:
            marks = patch(directories[path], codes, len(self._sample))
            notes, began = [], time.monotonic()
            for test in self._run([number for number, item in enumerate(self._items) if item.path == path]):
                notes.append((test, time.monotonic() - began, list(marks[:]), self._failed))
                marks[:] = bytes(len(marks))
                began, self._failed = time.monotonic(), False
            (directories[path] / "notes").write_text(json.dumps(notes))
            return 0

        for path, code in in_processes(paths, watch):
            if code:
                raise RuntimeError(f"the process that ran {path} ended with {code}")
            for test, seconds, marks, failed in json.loads((directories[path] / "notes").read_text()):
                if failed:
                    print(f"left out, because it fails without a mutant: {self._items[test].nodeid}", flush=True)
                    continue
                found.seconds[test] = seconds
                if is_slow(path):
                    found.slow.add(test)
                for mutant in compress(self._sample, marks):
                    found.tests[mutant].append(test)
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
                code = BROKEN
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
    parser.add_argument("target", choices=TARGETS)
    parser.add_argument("--mutants", type=int, help="how many are drawn")
    parser.add_argument("--seed", type=int, default=1, help="which are drawn (default 1)")
    parser.add_argument("--only", default="", help="only modules of this path, such as core/log or storage")
    parser.add_argument("--at", nargs="+", default=[""], metavar="FILE:LINE", help="only the mutants of these lines")
    parser.add_argument("--tests", nargs="+", metavar="FILE", help="run these tests instead of the target's")
    arguments = parser.parse_args()
    began, target = time.monotonic(), TARGETS[arguments.target]
    lines = tuple(arguments.at)
    every = [each for each in mutants_of(target, arguments.only) if f"{each.function[0]}:{each.line}".endswith(lines)]
    if not every:
        parser.error(f"{arguments.target} has no such mutants")
    sample = sorted(random.Random(arguments.seed).sample(every, min(arguments.mutants or target.mutants, len(every))))
    print(f"{len(sample)} of {len(every)} mutants are drawn", flush=True)
    plugin = Mutation(sample, sys.maxsize if any(lines) else TESTS_MIN)
    options = [
        "-q",
        "--capture=no",
        "-pno:cacheprovider",
        "-pno:faulthandler",
        "--tb=no",
        "-o",
        "tmp_path_retention_policy=none",
    ]
    with tempfile.TemporaryDirectory(prefix="mutants-") as tempfile.tempdir:
        code = pytest.main([*options, *(arguments.tests or files(target.tests))], plugins=[plugin])
    survivors = Counter(mutant.package for mutant in plugin.survived)
    for package, count in Counter(mutant.package for mutant in sample).items():
        print(f"{package}: {count - survivors[package]} of {count}")
    caught = len(sample) - len(plugin.survived)
    print(f"{caught} of {len(sample)} mutants are caught (seed {arguments.seed}, {time.monotonic() - began:.0f} s)")
    return int(code) or int(caught < CAUGHT_MIN * len(sample))


if __name__ == "__main__":
    sys.exit(main())
