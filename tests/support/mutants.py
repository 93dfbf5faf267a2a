"""Makes mutants: functions of the program with one small mistake, such as `<=` for `<`, or `a` for `a and b`."""

import ast
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from functools import cache
from types import CodeType

from tests.support.paths import ROOT

SWAPPED: dict[type[ast.AST], type[ast.AST]] = {
    ast.Lt: ast.LtE, ast.LtE: ast.Lt, ast.Gt: ast.GtE, ast.GtE: ast.Gt, ast.Eq: ast.NotEq, ast.NotEq: ast.Eq,
    ast.Is: ast.IsNot, ast.IsNot: ast.Is, ast.In: ast.NotIn, ast.NotIn: ast.In, ast.And: ast.Or, ast.Or: ast.And,
    ast.Add: ast.Sub, ast.Sub: ast.Add, ast.Mult: ast.FloorDiv, ast.FloorDiv: ast.Mult, ast.Div: ast.Mult,
    ast.LShift: ast.RShift, ast.RShift: ast.LShift, ast.BitAnd: ast.BitOr, ast.BitOr: ast.BitAnd,
}  # fmt: skip

TEXTS = (ast.Raise, ast.Assert, ast.JoinedStr)
"""What is not mutated: mostly the words of messages."""

MARKS = "_reached"
"""The built-in name of the bytes that probes set."""

Definition = ast.FunctionDef | ast.AsyncFunctionDef

Place = tuple[str, int]
"""Where a module has a function: its qualified name, and its first line."""

Function = tuple[str, Place]
"""A function: the path of its module, and its place there."""


@dataclass(frozen=True, order=True)
class Mutant:
    """The mutant `number` of a function. `line`, `was` and `now` show what it changes."""

    function: Function
    number: int
    line: int
    was: str
    now: str

    @property
    def package(self) -> str:
        return "/".join(self.function[0].split("/")[:2])

    def __str__(self) -> str:
        path, (name, _) = self.function
        return f"{path}:{self.line} {name}\n  - {self.was}\n  + {self.now}"


def mutants(path: str) -> Iterator[Mutant]:
    """Give every mutant of a module."""
    for place, function in _functions(ast.parse(_source(path))):
        for number, (node, field, value) in enumerate(_changes(function)):
            line = _line_of(function, node)
            was, before = ast.unparse(line), getattr(node, field)
            setattr(node, field, value)
            now = ast.unparse(line)
            setattr(node, field, before)
            yield Mutant((path, place), number, node.lineno, *_difference(was, now))


def mutated(mutant: Mutant) -> CodeType:
    """Return the code of the mutated function."""
    path, place = mutant.function
    tree = ast.parse(_source(path))
    node, field, value = list(_changes(dict(_functions(tree))[place]))[mutant.number]
    setattr(node, field, value)
    return _codes(_LoneOperands().visit(tree), path)[place]


def probed(sample: Sequence[Mutant]) -> dict[Function, CodeType]:
    """Return the functions of these mutants unchanged, but for a probe before each mutant's statement.

    A probe sets the byte of `MARKS` at the mutant's position in the sample.
    """
    trees = {path: ast.parse(_source(path)) for path in {mutant.function[0] for mutant in sample}}
    probes = _Probes()
    for position, mutant in enumerate(sample):
        path, place = mutant.function
        function = dict(_functions(trees[path]))[place]
        node, _, _ = list(_changes(function))[mutant.number]
        probes.before.setdefault(_line_of(function, node), []).extend(ast.parse(f"{MARKS}[{position}] = 1").body)
    codes = {path: _codes(probes.visit(tree), path) for path, tree in trees.items()}
    return {(path, place): codes[path][place] for path, place in (mutant.function for mutant in sample)}


class _Probes(ast.NodeTransformer):
    def __init__(self) -> None:
        self.before: dict[ast.AST, list[ast.stmt]] = {}

    def visit(self, node: ast.AST) -> ast.AST | list[ast.AST]:
        self.generic_visit(node)
        return [*self.before[node], node] if node in self.before else node


class _LoneOperands(ast.NodeTransformer):
    """Replaces an `and` or `or` that has one operand left with that operand, because Python compiles no such node."""

    def visit_BoolOp(self, node: ast.BoolOp) -> ast.AST:
        self.generic_visit(node)
        return node if len(node.values) > 1 else node.values[0]


@cache
def _source(path: str) -> str:
    return (ROOT / path).read_text()


def _functions(tree: ast.AST, prefix: str = "") -> Iterator[tuple[Place, Definition]]:
    """Give functions and methods with their places. Functions inside functions belong to these."""
    for node in ast.iter_child_nodes(tree):
        if isinstance(node, Definition):
            yield (prefix + node.name, min(n.lineno for n in (node, *node.decorator_list))), node
        elif isinstance(node, ast.ClassDef):
            yield from _functions(node, f"{prefix}{node.name}.")


def _changes(function: Definition) -> Iterator[tuple[ast.expr | ast.stmt, str, object]]:
    """Give each change as a node of the function, one of the node's fields, and the field's new value."""
    for statement in function.body:
        for node in _walk(statement):
            for field, value in _changes_of(node):
                yield node, field, value


def _walk(node: ast.AST) -> Iterator[ast.expr | ast.stmt]:
    if isinstance(node, TEXTS):
        return
    if isinstance(node, ast.expr | ast.stmt):
        yield node
    for name, value in ast.iter_fields(node):
        if name not in ("annotation", "returns"):
            for child in value if isinstance(value, list) else [value]:
                if isinstance(child, ast.AST):
                    yield from _walk(child)


def _changes_of(node: ast.AST) -> Iterator[tuple[str, object]]:
    match node:
        case ast.Compare(ops=[op, *others]) if type(op) in SWAPPED:
            yield "ops", [SWAPPED[type(op)](), *others]
        case ast.BoolOp(op=op, values=operands):
            yield "op", SWAPPED[type(op)]()
            for dropped in filter(_may_be_dropped, operands):
                yield "values", [operand for operand in operands if operand is not dropped]
        case ast.BinOp(op=op) | ast.AugAssign(op=op) if type(op) in SWAPPED:
            yield "op", SWAPPED[type(op)]()
        case ast.Constant(value=bool(value)):
            yield "value", not value
        case ast.Constant(value=int(value) | float(value)):
            yield "value", value + 1
        case ast.If(test=test) | ast.While(test=test) | ast.IfExp(test=test):
            yield "test", ast.UnaryOp(ast.Not(), test)
        case ast.Expr(value=ast.Call() | ast.Await()) if _may_be_dropped(node):
            yield "value", ast.Constant(None)
        case ast.Assign(targets=[ast.Attribute() | ast.Subscript()]):
            yield "targets", [ast.Name("_", ast.Store())]
        case ast.Name(id="min" | "max" as name):
            yield "id", {"min": "max", "max": "min"}[name]


def _may_be_dropped(node: ast.AST) -> bool:
    """Without `super()`, a method would lose its closure, and its new code could not replace the old."""
    return "super()" not in ast.unparse(node)


def _line_of(function: Definition, node: ast.AST) -> ast.AST:
    """Return the statement that holds `node`."""
    return min(
        (found for found in ast.walk(function) if isinstance(found, ast.stmt) and node in ast.walk(found)),
        key=lambda found: len(list(ast.walk(found))),
    )


def _difference(was: str, now: str) -> tuple[str, str]:
    """Return the first line that differs."""
    return next((a, b) for a, b in zip(was.splitlines(), now.splitlines(), strict=True) if a != b)


def _codes(tree: ast.Module, path: str) -> dict[Place, CodeType]:
    """Return the code of every function and class of a module."""
    found: dict[Place, CodeType] = {}
    waiting = [compile(ast.fix_missing_locations(tree), str(ROOT / path), "exec", dont_inherit=True)]
    while waiting:
        code = waiting.pop()
        found[code.co_qualname, code.co_firstlineno] = code
        waiting += [constant for constant in code.co_consts if isinstance(constant, CodeType)]
    return found
