"""The architecture page names only code that exists, with the code's budgets, and each package maps its modules."""

import ast
import re
from functools import cache
from pathlib import Path

import pytest

from tests.support.paths import ROOT

PAGE = (ROOT / "docs" / "architecture.md").read_text()
CODE_SPANS = sorted(set(re.findall(r"`([^`\n]+)`", PAGE)))
PACKAGES = sorted(path.parent for folder in ("raftctl", "raftnode") for path in (ROOT / folder).rglob("__init__.py"))


@cache
def source(*folders: str) -> str:
    return "\n".join(path.read_text() for folder in folders for path in (ROOT / folder).rglob("*.py"))


def spans(pattern: str) -> list[re.Match[str]]:
    found = [match for span in CODE_SPANS if (match := re.fullmatch(pattern, span))]
    assert found
    return found


def test_every_module_exists() -> None:
    """A short path is relative to raftnode/."""
    paths = [match[0] for match in spans(r"\w+/[\w/]+\.py")]
    assert [path for path in paths if not (ROOT / path).exists() and not (ROOT / "raftnode" / path).exists()] == []


def test_every_test_exists() -> None:
    tests = set(re.findall(r"def (test_\w+)", source("tests")))
    assert [match[0] for match in spans(r"test_\w+") if match[0] not in tests] == []


def test_every_class_function_and_constant_exists() -> None:
    names = [match[1] for match in spans(r"([A-Z]\w+|\w+(?=\(\)))(?:\(\))?")]
    defined = set(re.findall(r"\n(?:class |def )?(\w+)[(:\[]", source("raftnode", "raftctl")))
    assert [name for name in names if name not in defined] == []


def test_every_method_belongs_to_its_class() -> None:
    classes = re.findall(r"^class (\w+)(.*\n(?:(?: .*)?\n)*)", source("raftnode", "raftctl"), re.MULTILINE)
    methods = {f"{name}.{method}" for name, body in classes for method in re.findall(r"def (\w+)", body)}
    assert [match[1] for match in spans(r"([A-Z]\w+\.\w+)(?:\(\))?") if match[1] not in methods] == []


def test_every_budget_has_its_value() -> None:
    budgets = re.findall(r"\| `(\w+)` = ([\d.]+).* \| `(\S+)` \|", PAGE)
    assert budgets
    for name, value, module in budgets:
        assert f"\n{name}: Final = {value}\n" in (ROOT / "raftnode" / module).read_text(), name


@pytest.mark.parametrize("package", PACKAGES, ids=lambda package: str(package.relative_to(ROOT)))
def test_the_docstring_of_a_package_names_all_its_modules(package: Path) -> None:
    """The page promises this. A subpackage is named with its slash, and maps its own modules."""
    text = ast.get_docstring(ast.parse((package / "__init__.py").read_text())) or ""
    modules = {path.name for path in package.glob("*.py")} - {"__init__.py"}
    subpackages = {f"{path.parent.name}/" for path in package.glob("*/__init__.py")}
    named = set(re.findall(r"(?<![\w/])\w+(?:\.py\b|/(?!\w))", text))
    assert (modules | subpackages) - named == set()
