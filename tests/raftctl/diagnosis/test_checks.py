"""No check of `doctor` is dead code, and the reference has each code.

The checks are taken from the source, not from a list that a new check could miss. A check is a function that returns
findings, a call of such a function, or a call of `Finding` or `Problem`.
"""

import ast
import re
import sys
import traceback
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

import raftctl
from raftctl.cluster.problems import Problem
from raftctl.diagnosis.diagnose import CHECKS
from raftctl.diagnosis.findings import Finding
from tests.raftctl.diagnosis.cases import CASES, KINDS, codes
from tests.support.paths import ROOT

SOURCE = Path(raftctl.__file__).parent
NO_CHECKS = {"findings.py", "shared.py", "remedies.py", "member_report.py", "member_figures.py"}
"""The modules of raftctl/diagnosis that only change or show findings."""
PASS_ON = {"diagnose", "diagnose_directories", "_explain_unknown"}
"""The other functions that only pass findings on."""

Line = tuple[str, int]


class TracedCode(str):
    """The code of a finding, with the stack that made it. Copies of the finding keep it."""

    __slots__ = ("lines",)
    lines: set[Line]


def stack() -> set[Line]:
    return {(frame.f_code.co_filename, line) for frame, line in traceback.walk_stack(sys._getframe())}


def fired_lines(patch: pytest.MonkeyPatch) -> set[Line]:
    """Run all cases, and return the lines that led to a problem, or to a finding that was reported."""
    fired: set[Line] = set()
    new_finding, new_problem = Finding.__new__, Problem.__new__

    def finding(cls: type, *args: Any, **kwargs: Any) -> Finding:
        made = new_finding(cls, *args, **kwargs)
        code = TracedCode(made.code)
        code.lines = stack()
        return made._replace(code=code)

    def problem(cls: type, *args: Any, **kwargs: Any) -> Problem:
        # Some problems are only the evidence of a finding, so their codes cannot be followed.
        fired.update(stack())
        return new_problem(cls, *args, **kwargs)

    patch.setattr(Finding, "__new__", finding)
    patch.setattr(Problem, "__new__", problem)
    for case in CASES.values():
        for found in case():
            fired.update(found.code.lines)
    return fired


def checks() -> Iterator[tuple[Path, str, ast.FunctionDef | ast.Call]]:
    """Yield the file, the name and the syntax of each check."""
    nodes = []
    for file in sorted(SOURCE.rglob("*.py")):
        text = file.read_text(encoding="utf-8")
        if re.search("Finding|Problem", text) and not (file.parent.name == "diagnosis" and file.name in NO_CHECKS):
            nodes += [(file, node) for node in ast.walk(ast.parse(text))]
    names = {"Finding", "Problem"}
    for file, node in nodes:
        if not isinstance(node, ast.FunctionDef) or node.returns is None or node.name in PASS_ON:
            continue
        if re.search(r"\bFinding\b", ast.unparse(node.returns)):
            names.add(node.name)
            yield file, node.name, node
    # In `any(check(facts))`, one check only consults another.
    consulted = []
    for file, node in nodes:
        if isinstance(node, ast.Call):
            name = ast.unparse(node.func).rpartition(".")[2]
            if name == "any":
                consulted += node.args
            elif name in names and node not in consulted:
                yield file, name, node


@pytest.mark.long
@pytest.mark.parametrize("name", CASES)
def test_a_case_causes_its_finding(name: str) -> None:
    assert name.split()[0] in [finding.code for finding in CASES[name]()]


def test_each_check_fires_in_a_case(monkeypatch: pytest.MonkeyPatch) -> None:
    fired, found = fired_lines(monkeypatch), list(checks())
    assert {check.__name__ for check in CHECKS} <= {name for _, name, _ in found}
    dead = []
    for file, name, node in found:
        if not any((str(file), line) in fired for line in range(node.lineno, node.end_lineno + 1)):
            dead.append(f"{file.relative_to(SOURCE.parent)}:{node.lineno}: {name}")
    assert not dead, "\n".join(["these checks are never called, or lack a case in cases.py:", *dead])


def test_the_reference_lists_exactly_the_codes_of_the_cases() -> None:
    page = (ROOT / "docs/reference/findings.md").read_text(encoding="utf-8")
    listed = []
    for code in re.findall(r"^\| `(.+?)` \| \S", page, re.MULTILINE):
        listed += {code.replace("KIND", kind) for kind in KINDS}
    assert sorted(listed) == codes()
