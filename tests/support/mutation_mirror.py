"""Finds the tests that mirror a module, by the names of files and folders and by imports."""

import ast
from collections import Counter
from collections.abc import Iterable
from enum import IntEnum
from functools import cache
from pathlib import PurePath

from tests.support.mutation_targets import files
from tests.support.parts import is_slow
from tests.support.paths import ROOT

TESTS = PurePath("tests")


class Distance(IntEnum):
    """How far a test file is from a module. The examples are for raftnode/daemon/boot/member.py."""

    NAMESAKE = 0
    """It is in or below the mirroring folder, and has the module's name: tests/daemon/boot/test_member.py."""
    SAME_FOLDER = 1
    """It is in the mirroring folder: tests/daemon/boot/test_waiting.py."""
    SAME_SUBJECT = 2
    """Its path has the name of the module's folder: tests/simulation/test_boot.py."""
    FAR = 3
    """It imports the module, or is below the mirroring folder."""
    UNRELATED = 4


def mirroring_folder(module: str) -> PurePath:
    """Return the deepest folder of tests that is named like a folder on the module's path."""
    folder = TESTS / PurePath(module.removeprefix("raftnode/")).parent
    while not (ROOT / folder / "__init__.py").exists():
        folder = folder.parent
    return folder


def distance(module: str, test: str) -> Distance:
    """Return how far a test file is from a module. Both paths are relative to the checkout."""
    source, path, folder = PurePath(module), PurePath(test), mirroring_folder(module)
    is_below = path.is_relative_to(folder)
    if is_below and _has_name(path, source.stem):
        return Distance.NAMESAKE
    # The top of tests/ has the tests of documents and examples, and mirrors nothing.
    if path.parent == folder != TESTS:
        return Distance.SAME_FOLDER
    if len(source.parts) > 2:
        subject = source.parent.name
        # A folder may have a longer name, such as deployment for deploy.
        if _has_name(path, subject) or path.parent.name.startswith(subject):
            return Distance.SAME_SUBJECT
    if (is_below and folder != TESTS) or module.removesuffix(".py").replace("/", ".") in _imports(test):
        return Distance.FAR
    return Distance.UNRELATED


def mirroring_tests(modules: Iterable[str]) -> list[str]:
    """Return the test files of these modules, the most promising first.

    The modules take turns, so each has its nearest files early. The files of real processes follow the other near
    files. Far files come last, and only those without processes.
    """
    candidates = files(["tests/test_*", "tests/*/test_*"])
    ranks: dict[str, tuple[bool, bool, int]] = {}
    for module in set(modules):
        turns: Counter[tuple[bool, bool]] = Counter()
        for found, test in sorted((distance(module, test), test) for test in candidates):
            is_far, has_processes = kind = found is Distance.FAR, is_slow(ROOT / test)
            if found is Distance.UNRELATED or (is_far and has_processes):
                continue
            turns[kind] += 1
            rank = (is_far, has_processes, turns[kind])
            ranks[test] = min(rank, ranks.get(test, rank))
    return sorted(ranks, key=lambda test: (ranks[test], test))


def _has_name(test: PurePath, name: str) -> bool:
    """Return whether `name` is among the words of a file's name, in the singular or the plural."""
    return any(f"_{name.removesuffix('s')}{ending}_" in f"{test.stem}_" for ending in ("", "s"))


@cache
def _imports(test: str) -> frozenset[str]:
    """Return the dotted names that a file imports, and the modules that it takes them from."""
    names = set()
    for node in ast.parse((ROOT / test).read_text()).body:
        if isinstance(node, ast.Import):
            names.update(alias.name for alias in node.names)
        elif isinstance(node, ast.ImportFrom):
            names.add(node.module)
            names.update(f"{node.module}.{alias.name}" for alias in node.names)
    return frozenset(names)
