"""The page of error codes has every code of the source and no other, each with the exit codes that the source gives it.

An error takes its exit code from its class, and its code from the class or from an argument. The test reads both from
each place that creates an error. A place that passes on another error's code, as `lock` does with exit code 125,
applies to any code: the page has those rules above its table.
"""

import ast
import re
from collections.abc import Iterable, Iterator
from functools import cache
from importlib import import_module

import pytest

from raftnode.cli_common import denials, errors
from tests.support.paths import ROOT

Pair = tuple[str, int]
"""An error code, and one of its exit codes."""

CODE = re.compile(r"\bE_[A-Z_]*")
"""It also matches a bare prefix, so a code that is built at run time cannot pass unnoticed."""
PAGE = (ROOT / "docs/reference/errors.md").read_text()
ROW = re.compile(r"^\| `(E_\w+)` \| (.+?) \| (.+) \|$", re.MULTILINE)
SOURCES = {
    ".".join(path.relative_to(ROOT).with_suffix("").parts): path.read_text()
    for package in ("raftctl", "raftnode")
    for path in (ROOT / package).rglob("*.py")
}


@cache
def error_classes() -> dict[str, type[errors.CommandError]]:
    """Return CommandError and its subclasses by name."""
    classes = {"CommandError": errors.CommandError}
    for module, text in SOURCES.items():
        if re.search(r"^class \w+\(", text, re.MULTILINE):
            for value in vars(import_module(module)).values():
                if isinstance(value, type) and issubclass(value, errors.CommandError):
                    assert classes.setdefault(value.__name__, value) is value
    return classes


def values_of(expression: ast.expr, scope: ast.AST) -> Iterator[ast.expr]:
    """Yield the branches of a conditional expression, and the values that a function assigns to a variable."""
    yield expression
    if isinstance(expression, ast.IfExp):
        yield from values_of(expression.body, scope)
        yield from values_of(expression.orelse, scope)
    elif isinstance(expression, ast.Name) and isinstance(scope, ast.FunctionDef | ast.AsyncFunctionDef):
        for node in ast.walk(scope):
            match node:
                case ast.Assign([ast.Name(name)], value) | ast.AnnAssign(ast.Name(name), _, ast.expr() as value):
                    if name == expression.id:
                        yield from values_of(value, value)
                case ast.arguments(args=parameters, defaults=defaults):
                    for parameter, default in zip(reversed(parameters), reversed(defaults), strict=False):
                        if parameter.arg == expression.id:
                            yield default


def calls_in(node: ast.AST, scope: ast.AST, owner: str = "") -> Iterator[tuple[ast.Call, ast.AST, str]]:
    """Yield each call, with its function and the name of its class."""
    for child in ast.iter_child_nodes(node):
        if isinstance(child, ast.Call):
            yield child, scope, owner
        is_function = isinstance(child, ast.FunctionDef | ast.AsyncFunctionDef)
        inner_owner = child.name if isinstance(child, ast.ClassDef) else owner
        yield from calls_in(child, child if is_function else scope, inner_owner)


def codes_in(call: ast.Call, scope: ast.AST) -> set[str]:
    codes = set()
    for argument in [*call.args, *(keyword.value for keyword in call.keywords)]:
        for value in values_of(argument, scope):
            if isinstance(value, ast.Constant) and CODE.fullmatch(str(value.value)):
                codes.add(str(value.value))
    return codes


def pairs_in(text: str) -> Iterator[Pair]:
    """Yield each code that a module passes to an error class, or to a function that returns such a class."""
    tree, classes = ast.parse(text), error_classes()
    for call, scope, owner in calls_in(tree, tree):
        codes = codes_in(call, scope)
        if not codes:
            continue
        exits = set()
        for callee in values_of(call.func, scope):
            name = ast.unparse(callee).rpartition(".")[2]
            if name == "__init__":
                name = owner
            elif name == "_Denial":
                name = denials.connection_denied.__annotations__["return"].__name__
            elif name not in classes:
                name = return_types().get(name, "")
            if name in classes:
                exits.add(classes[name].exit_code)
        assert exits, f"cannot find the exit code of {ast.unparse(call)}"
        for code in codes:
            yield from ((code, exit_code) for exit_code in exits)


@cache
def return_types() -> dict[str, str]:
    """Return the annotated result of each function that takes a code."""
    return dict(re.findall(r"def (\w+)\(.*\bcode: str.*\) -> (\w+):", "\n".join(SOURCES.values())))


@cache
def pairs_of_source() -> frozenset[Pair]:
    # NotRunError has no code of its own: it always takes that of another error.
    pairs = {(kind.code, kind.exit_code) for kind in error_classes().values() if kind is not errors.NotRunError}
    pairs |= {(code, exit_code) for exit_code, code in errors._CAUSES.values()}
    for text in SOURCES.values():
        if CODE.search(text):
            pairs.update(pairs_in(text))
    return frozenset(pairs)


def differences(page: str, source: Iterable[Pair]) -> list[str]:
    listed = {(code, int(number)) for code, exits, _ in ROW.findall(page) for number in re.findall(r"\d+", exits)}
    missing = [f"the page lacks {code} with exit {number}" for code, number in sorted(set(source) - listed)]
    extra = [f"the source lacks {code} with exit {number}" for code, number in sorted(listed - set(source))]
    return missing + extra


@pytest.mark.long
def test_the_page_has_the_codes_and_exit_codes_of_the_source() -> None:
    assert differences(PAGE, pairs_of_source()) == []


def test_the_programs_and_scripts_name_no_other_code() -> None:
    """This finds a code in a shell script, or one that reaches an error in a way that `pairs_in()` does not follow."""
    named = set(CODE.findall("\n".join(SOURCES.values())))
    for folder in ("raftctl", "examples", "packaging"):
        for path in (ROOT / folder).rglob("*"):
            if path.is_file() and "__pycache__" not in path.parts:
                named.update(CODE.findall(path.read_text(errors="replace")))
    assert named == {code for code, _, _ in ROW.findall(PAGE)}


def test_the_codes_are_sorted_and_each_has_one_line_with_a_link() -> None:
    rows = ROW.findall(PAGE)
    codes = [code for code, _, _ in rows]
    assert codes == sorted(set(codes))
    assert [code for code, _, meaning in rows if not re.search(r"\]\(\S+\.md(#\S+)?\)", meaning)] == []


@pytest.mark.parametrize(
    ("source", "expected"),
    [
        ('raise UsageError("a", "b", "c", code="E_NEW")', ["E_NEW with exit 2"]),
        ('raise errors.NotFound("a", "b", "c", code="E_STALE")', ["E_STALE with exit 3"]),
        ('raise no_data(path, "a", "E_NEW")', ["E_NEW with exit 3"]),
        (
            'def f(x):\n kind = NotFound if x else UsageError\n code = "E_NEW"\n raise kind("a", "b", "c", code=code)',
            ["E_NEW with exit 2", "E_NEW with exit 3"],
        ),
    ],
    ids=["a new code", "a new exit code", "through a function", "through variables"],
)
def test_a_new_error_is_noticed(source: str, expected: list[str]) -> None:
    found = differences(PAGE, {*pairs_of_source(), *pairs_in(source)})
    assert set(found) >= {f"the page lacks {pair}" for pair in expected}


def test_a_removed_code_is_noticed() -> None:
    assert "the source lacks E_STALE with exit 8" in differences(PAGE, pairs_of_source() - {("E_STALE", 8)})


def test_a_wrong_exit_code_is_noticed() -> None:
    found = differences(PAGE.replace("`E_STALE` | 8", "`E_STALE` | 6"), pairs_of_source())
    assert set(found) >= {"the page lacks E_STALE with exit 8", "the source lacks E_STALE with exit 6"}


def test_an_error_of_an_unknown_class_is_noticed() -> None:
    with pytest.raises(AssertionError, match="cannot find the exit code"):
        list(pairs_in('raise type(error)("a", "b", "c", code="E_STALE")'))
