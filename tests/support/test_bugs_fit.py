"""The planted bugs still fit the source and the tests. Only the deep run judges them (test_planted_bugs.py)."""

import importlib
import inspect
import re
from functools import cache
from types import FunctionType
from typing import Any

import pytest

from tests.support.paths import ROOT
from tests.support.planted import MODULES, Patch

pytestmark = pytest.mark.parametrize("module", MODULES)


class CheckedPatch(Patch):
    """Refuses a replacement that does not accept the arguments of the function that it replaces."""

    def setattr(self, target: Any, name: str, value: Any) -> None:
        real = getattr(target, name)
        if isinstance(real, FunctionType) and isinstance(value, FunctionType):
            required = [p for p in inspect.signature(real).parameters.values() if p.default is p.empty]
            positional = [p for p in required if p.kind in (p.POSITIONAL_ONLY, p.POSITIONAL_OR_KEYWORD)]
            inspect.signature(value).bind_partial(
                *positional, **{p.name: p for p in required if p.kind is p.KEYWORD_ONLY}
            )
        super().setattr(target, name, value)


@cache
def words_of(pattern: str) -> frozenset[str]:
    """Return the words of the files that match `pattern`."""
    return frozenset(word for path in ROOT.glob(pattern) for word in re.findall(r"\w+", path.read_text()))


@pytest.mark.long
def test_each_bug_can_be_planted(module: str) -> None:
    for bug in importlib.import_module(module).BUGS:
        with CheckedPatch.context() as patch:
            bug.plant(patch)


def test_the_tests_that_must_notice_a_bug_exist(module: str) -> None:
    tests = [test.split("::") for bug in importlib.import_module(module).BUGS for test in bug.tests]
    assert tests
    assert [name for file, name in tests if name not in words_of(file)] == []


def test_the_private_attributes_that_the_bugs_use_exist(module: str) -> None:
    """Planting does not run the body of a replacement, so it would not notice a renamed attribute there."""
    files = {inspect.getfile(bug.plant) for bug in importlib.import_module(module).BUGS}
    used = {name for file in files for name in re.findall(r"\.(_[a-z]\w*)", (ROOT / file).read_text())}
    assert used - words_of("raftnode/**/*.py") - words_of("tests/support/filesystem.py") == set()
