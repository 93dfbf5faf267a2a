"""Mutants of the program: the deep run's search for lines that no directed test looks at.

    python -m tests.support.mutation gateway               a sample of the gateway's mutants
    python -m tests.support.mutation gateway --seed 7      another sample
    python -m tests.support.mutation node --only core/log  a sample of these modules
    python -m tests.support.mutation node --at wal.py:120  all mutants of this line, each with all tests that reach it
    python -m tests.support.mutation --changed COMMIT      a sample of the lines that have changed since, in any package

For each mutant, a forked process runs the directed tests that reach the mutated line, nearest first, until one fails.
Mutants that survive are printed. Some of them change nothing that anyone can observe, so the run fails only if fewer
are caught than `CAUGHT_MIN` demands. A test that hangs may be the fault of the mutant or of the machine, so such a
mutant is printed, and counts neither way.
"""

import argparse
import faulthandler
import json
import math
import os
import random
import resource
import signal
import subprocess
import sys
import tempfile
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from enum import Enum, IntEnum
from itertools import compress
from pathlib import Path
from time import monotonic  # the fixture `clock` replaces time.monotonic, and the limits here are in real time
from typing import Any

import pytest

from tests.support.mutants import Mutant, mutants, mutated, probed
from tests.support.mutation_changes import changed_lines
from tests.support.mutation_mirror import Distance, distance, mirroring_tests
from tests.support.mutation_processes import confine, end_processes
from tests.support.mutation_targets import EVERYTHING, TARGETS, Target, files
from tests.support.parts import is_slow
from tests.support.patching import patch
from tests.support.paths import ROOT

CAUGHT_MIN = 0.7
"""The part of the sample that must be caught."""

MEMORY_MAX = 4 << 30
"""Bytes of address space for each process: a mutant may collect things for ever."""

TEST_SECONDS_MAX = 20.0
TESTS_MIN = 4
"""Of each group, a mutant gets the tests that begin within this time, but at least this many."""

SECONDS_PER_MUTANT = 19
RUN_SECONDS_MIN = 300
"""A run with mirroring tests ends after this time, so sixty mutants take less than 20 minutes on any machine."""

REACH_SHARE = 0.45
"""The part of that time in which tests may run without a mutant, to see what they reach."""

TEARDOWN_SECONDS = 10

WORKERS = 2 * (os.cpu_count() or 1)
"""Each core gets two workers, because tests often wait for a process or a timeout."""


class Exit(IntEnum):
    """The exit codes of a forked process. None is 1, with which faulthandler ends a process that hangs."""

    PASSED = 0
    BROKEN = 3
    """An error outside the tests."""
    FAILED = 4
    TIMED_OUT = 5
    OUT_OF_TIME = 6
    """The time of the whole run is over."""


class Verdict(Enum):
    CAUGHT = "caught"
    SURVIVED = "survived"
    UNDECIDED = "undecided"
    UNFINISHED = "unfinished"


def verdict_of(code: int) -> Verdict:
    """Return what the exit code of a mutant's process means. Only a test that has failed in time catches a mutant."""
    known = {Exit.PASSED: Verdict.SURVIVED, Exit.FAILED: Verdict.CAUGHT, Exit.OUT_OF_TIME: Verdict.UNFINISHED}
    return known.get(code, Verdict.UNDECIDED)


def is_enough(verdicts: Iterable[Verdict]) -> bool:
    """Return whether enough mutants are caught."""
    counts = Counter(verdicts)
    return counts[Verdict.CAUGHT] >= CAUGHT_MIN * max(counts.total() - counts[Verdict.UNDECIDED], 1)


def mutants_of(target: Target, only: str, commit: str | None) -> list[Mutant]:
    """Return the mutants of the modules whose path contains `only`, and of the lines that changed since `commit`."""
    paths = [path for path in files(target.modules) if only in path]
    if commit is None:
        return [mutant for path in paths for mutant in mutants(path)]
    changed, found = changed_lines(commit), []
    for path in sorted({path for path, _ in changed}.intersection(paths)):
        found += [mutant for mutant in mutants(path) if (path, mutant.line) in changed]
    return found


@dataclass
class Reach:
    """The file and the duration of each test, by its number, and which tests reach each mutant."""

    paths: dict[int, str] = field(default_factory=dict)
    seconds: dict[int, float] = field(default_factory=dict)
    tests: dict[Mutant, list[int]] = field(default_factory=dict)
    tests_min: int = TESTS_MIN
    unfinished: list[str] = field(default_factory=list)
    """The files that were not run to their end, for lack of time."""

    def lacks_tests_of(self, mutant: Mutant) -> bool:
        """Return whether time was too short for a near file without processes, which might catch the mutant."""
        quick = (path for path in self.unfinished if not is_slow(Path(path)))
        return any(distance(mutant.function[0], path) < Distance.FAR for path in quick)

    def tests_of(self, mutant: Mutant) -> list[int]:
        """Return the tests to run for a mutant: the nearest first, and of these the shortest.

        Each group has its own share of time, so that many unit tests do not crowd out a simulation.
        """
        tests = self.tests[mutant]
        distances = {path: distance(mutant.function[0], path) for path in {self.paths[test] for test in tests}}
        in_folder, same_subject, far, slow = groups = [], [], [], []
        for test in sorted(tests, key=lambda test: (distances[self.paths[test]], self.seconds[test])):
            path = self.paths[test]
            if is_slow(Path(path)):
                slow.append(test)
            elif distances[path] <= Distance.SAME_FOLDER:
                in_folder.append(test)
            elif distances[path] is Distance.SAME_SUBJECT:
                same_subject.append(test)
            else:
                far.append(test)
        return [test for group in groups for test in self._fitting(group)]

    def _fitting(self, tests: Sequence[int]) -> Iterator[int]:
        used = 0.0
        for count, test in enumerate(tests):
            if used >= TEST_SECONDS_MAX and count >= self.tests_min:
                return
            used += self.seconds[test]
            yield test


class Mutation:
    """A pytest plugin that runs the collected tests for each mutant of a sample, in place of once."""

    def __init__(self, sample: Sequence[Mutant], paths: Sequence[str], tests_min: int, seconds_max: float) -> None:
        """`paths` are the test files. If `seconds_max` is too short for all, the last ones are left out."""
        self._sample = sample
        self._order = {ROOT / path: position for position, path in enumerate(paths)}
        self._tests_min = tests_min
        self._reach_deadline = monotonic() + REACH_SHARE * seconds_max
        self._deadline = monotonic() + seconds_max
        self._items: list[pytest.Item] = []
        self._failed = False
        self.verdicts = dict.fromkeys(sample, Verdict.UNFINISHED)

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
        began = monotonic()
        reach = self._reach()
        print(
            f"{len(reach.seconds)} of {len(self._items)} directed tests, once: {monotonic() - began:.0f} s", flush=True
        )
        for mutant in self._sample:
            if not reach.tests[mutant]:
                self._judge(mutant, Verdict.SURVIVED, reach, "")
        chosen = {mutant: reach.tests_of(mutant) for mutant in self._sample if reach.tests[mutant]}
        directories = {mutant: Path(tempfile.mkdtemp()) for mutant in chosen}
        # The longest first, so that no worker has a long one left when the others are done.
        tried = sorted(chosen, key=lambda mutant: -sum(reach.seconds[test] for test in chosen[mutant]))
        for mutant, code in in_processes(tried, lambda each: self._try(each, chosen[each], reach, directories[each])):
            end_processes(str(directories[mutant]))
            if code == Exit.BROKEN:
                raise RuntimeError(f"cannot try {mutant}")
            self._judge(mutant, verdict_of(code), reach, (directories[mutant] / "test").read_text())
        return True

    def _judge(self, mutant: Mutant, verdict: Verdict, reach: Reach, last_test: str) -> None:
        """Record a verdict, and print the mutant unless it is caught for certain."""
        if verdict is Verdict.SURVIVED and reach.lacks_tests_of(mutant):
            verdict = Verdict.UNFINISHED
        self.verdicts[mutant] = verdict
        match verdict:
            case Verdict.SURVIVED if not last_test:
                what = "none of these tests reaches it"
            case Verdict.SURVIVED:
                what = f"survived {len(reach.tests_of(mutant))} of {len(reach.tests[mutant])} tests"
            case Verdict.UNDECIDED:
                what = f"undecided, because {last_test} timed out or was killed"
            case Verdict.UNFINISHED:
                what = "unfinished, because time was too short for its tests"
            case Verdict.CAUGHT if is_slow(Path(last_test.partition("::")[0])):
                what = f"caught only by {last_test}, which a busy machine can fail too"
            case Verdict.CAUGHT:
                return
        print(f"{what}: {mutant}\n", flush=True)

    def _try(self, mutant: Mutant, tests: Sequence[int], reach: Reach, directory: Path) -> Exit:
        """Run the tests of a mutant in this process, until one fails. The file `test` names the last one."""
        resource.setrlimit(resource.RLIMIT_AS, (MEMORY_MAX, MEMORY_MAX))
        confine(str(directory))
        patch(directory, {mutant.function: mutated(mutant)})
        for test, following in _with_following(tests):
            (directory / "test").write_text(self._items[test].nodeid)
            timeout_at = min(monotonic() + 20 + 3 * reach.seconds[test], self._deadline)
            has_passed = self._passes(test, following, timeout_at)
            if not has_passed and monotonic() >= timeout_at:
                return Exit.OUT_OF_TIME if timeout_at == self._deadline else Exit.TIMED_OUT
            if not has_passed:
                return Exit.FAILED
        return Exit.PASSED

    def _passes(self, test: int, following: int | None, deadline: float) -> bool:
        """Run a test, unless the deadline has passed. At the deadline it fails, and its fixtures clean up."""
        item, left = self._items[test], deadline - monotonic()
        if left <= 0:
            return False
        if math.isfinite(left):
            item.add_marker(pytest.mark.timeout(left), append=False)
        self._failed = False
        item.config.hook.pytest_runtest_protocol(
            item=item, nextitem=None if following is None else self._items[following]
        )
        return not self._failed

    def _reach(self) -> Reach:
        """Run every test once without mutants. Those that fail, or find no time, are left out."""
        paths = sorted({item.path for item in self._items}, key=lambda path: (self._order.get(path, 0), path))
        found = Reach(tests={mutant: [] for mutant in self._sample}, tests_min=self._tests_min)
        codes = probed(self._sample)
        directories = {path: Path(tempfile.mkdtemp()) for path in paths}
        tests = {path: [number for number, item in enumerate(self._items) if item.path == path] for path in paths}

        def watch(path: Path) -> Exit:
            with (directories[path] / "notes").open("w", buffering=1) as notes:
                if monotonic() >= self._reach_deadline:
                    return Exit.OUT_OF_TIME
                confine(str(directories[path]))
                marks = patch(directories[path], codes, len(self._sample))
                for test, following in _with_following(tests[path]):
                    began = monotonic()
                    has_passed = self._passes(test, following, self._reach_deadline)
                    if not has_passed and monotonic() >= self._reach_deadline:
                        return Exit.OUT_OF_TIME
                    print(json.dumps((test, monotonic() - began, list(marks[:]), has_passed)), file=notes)
                    marks[:] = bytes(len(marks))
            return Exit.PASSED

        for path, code in in_processes(paths, watch):
            end_processes(str(directories[path]))
            name = os.path.relpath(path, ROOT)
            if code == Exit.BROKEN or (code and monotonic() < self._reach_deadline):
                raise RuntimeError(f"the process that ran {name} ended with {code}")
            if code:
                found.unfinished.append(name)
            for note in (directories[path] / "notes").read_text().splitlines():
                test, seconds, marks, has_passed = json.loads(note)
                if not has_passed:
                    print(f"left out, because it fails without a mutant: {self._items[test].nodeid}", flush=True)
                    continue
                found.paths[test], found.seconds[test] = name, seconds
                for mutant in compress(self._sample, marks):
                    found.tests[mutant].append(test)
        if found.unfinished:
            print(f"left out for lack of time, wholly or in part: {' '.join(found.unfinished)}", flush=True)
        return found


def _with_following(tests: Sequence[int]) -> Iterator[tuple[int, int | None]]:
    """Yield each test with the next one, whose fixtures pytest keeps."""
    return zip(tests, [*tests[1:], None], strict=True)


def in_processes[T](todo: Iterable[T], act: Callable[[T], int]) -> Iterator[tuple[T, int]]:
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
                code = Exit.BROKEN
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
    parser.add_argument("target", nargs="?", choices=TARGETS)
    parser.add_argument("--changed", metavar="COMMIT", help="only the lines that have changed since this commit")
    parser.add_argument("--mutants", type=int, help="how many are drawn")
    parser.add_argument("--seed", type=int, default=1, help="which are drawn (default 1)")
    parser.add_argument("--only", default="", help="only modules of this path, such as core/log or storage")
    parser.add_argument("--at", nargs="+", default=[""], metavar="FILE:LINE", help="only the mutants of these lines")
    parser.add_argument("--tests", nargs="+", metavar="FILE", help="run these tests instead of the target's")
    arguments = parser.parse_args()
    if arguments.target is None and arguments.changed is None:
        parser.error("give a target, or --changed COMMIT")
    began, target = monotonic(), TARGETS.get(arguments.target, EVERYTHING)
    lines = tuple(arguments.at)
    try:
        every = mutants_of(target, arguments.only, arguments.changed)
    except subprocess.CalledProcessError:
        parser.error(f"git cannot compare the checkout with {arguments.changed}")
    every = [each for each in every if f"{each.function[0]}:{each.line}".endswith(lines)]
    if not every:
        parser.error("there are no such mutants")
    sample = sorted(random.Random(arguments.seed).sample(every, min(arguments.mutants or target.mutants, len(every))))
    print(f"{len(sample)} of {len(every)} mutants are drawn", flush=True)
    tests, seconds_max = arguments.tests or target.test_files(), math.inf
    if not tests:
        tests = mirroring_tests(mutant.function[0] for mutant in sample)
        seconds_max = max(SECONDS_PER_MUTANT * len(sample), RUN_SECONDS_MIN) - (monotonic() - began)
    if not tests:
        parser.error("no tests mirror these modules: name some with --tests")
    if any(lines):
        plugin = Mutation(sample, tests, tests_min=sys.maxsize, seconds_max=math.inf)
    else:
        plugin = Mutation(sample, tests, TESTS_MIN, seconds_max)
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
        code = pytest.main([*options, *tests], plugins=[plugin])
    caught = Counter(mutant.package for mutant in sample if plugin.verdicts[mutant] is Verdict.CAUGHT)
    for package, count in Counter(mutant.package for mutant in sample).items():
        print(f"{package}: {caught[package]} of {count}")
    counts = Counter(plugin.verdicts.values())
    summary = ", ".join(f"{counts[verdict]} {verdict.value}" for verdict in Verdict)
    print(f"{len(sample)} mutants: {summary} (seed {arguments.seed}, {monotonic() - began:.0f} s)")
    return int(code) or int(not is_enough(plugin.verdicts.values()))


if __name__ == "__main__":
    sys.exit(main())
