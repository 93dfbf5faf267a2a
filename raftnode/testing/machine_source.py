"""Compiles a machine's functions again in other ways, for `check_machine()`.

This needs no other process, so it also works for a class in `__main__` or in a function.
"""

import ast
import builtins
import linecache
from collections import Counter
from collections.abc import Iterator
from functools import lru_cache
from types import CodeType, FunctionType
from typing import Final

from raftnode.testing.machine_outside import codes_in
from raftnode.testing.machine_states import ReversedSet

Codes = dict[FunctionType, CodeType]

_HOOK: Final = "__raft_reversed__"
_ITERATING: Final = frozenset(
    {"list", "tuple", "deque", "iter", "enumerate", "sorted", "sum", "join", "extend", "fromkeys"}
)
"""Functions and methods that iterate over their first argument."""


def parsed(file: str) -> ast.Module:
    """Return the source of a file. It is empty if there is none, as for standard input."""
    return _parse(_source(file))


def _source(file: str) -> str:
    return "".join(linecache.getlines(file))


def _parse(source: str) -> ast.Module:
    try:
        return ast.parse(source)
    except SyntaxError:
        return ast.Module([], [])  # The file was edited after the import.


def optimized(functions: list[FunctionType]) -> Codes:
    """Return the other code of each function that `python -O` changes."""
    return _recompiled(functions, backwards=False, optimize=__debug__)


def iterating_backwards(functions: list[FunctionType]) -> Codes:
    """Return code that iterates over sets in the opposite order, for each function that iterates."""
    return _recompiled(functions, backwards=True, optimize=not __debug__)


def with_code(codes: Codes, steps: Iterator[str]) -> Iterator[str]:
    """Run the steps while the functions have this code."""
    before = {function: function.__code__ for function in codes}
    setattr(builtins, _HOOK, _reversed)
    try:
        for function, code in codes.items():
            function.__code__ = code
        yield from steps
    finally:
        for function, code in before.items():
            function.__code__ = code
        vars(builtins).pop(_HOOK, None)


def _recompiled(functions: list[FunctionType], *, backwards: bool, optimize: bool) -> Codes:
    found = {}
    for function in functions:
        code = function.__code__
        other = _changed_code(_source(code.co_filename), code.co_filename, backwards, optimize).get(_key(code))
        if other and other.co_freevars == code.co_freevars:
            found[function] = other
    return found


@lru_cache(maxsize=32)
def _changed_code(source: str, file: str, backwards: bool, optimize: bool) -> dict[tuple[str, int], CodeType]:
    # A notebook's cell may have an await outside of functions.
    flags, tree = ast.PyCF_ALLOW_TOP_LEVEL_AWAIT, _parse(source)
    same = set(codes_in(compile(tree, file, "exec", flags, dont_inherit=True)))
    other = _with_hooks(tree) if backwards else tree
    codes = list(codes_in(compile(other, file, "exec", flags, dont_inherit=True, optimize=optimize)))
    # Two lambdas in one line cannot be told apart.
    counts = Counter(map(_key, codes))
    return {_key(code): code for code in codes if code not in same and counts[_key(code)] == 1}


def _key(code: CodeType) -> tuple[str, int]:
    return code.co_qualname, code.co_firstlineno


def _with_hooks(tree: ast.Module) -> ast.Module:
    def hooked(node: ast.expr) -> ast.expr:
        return node if isinstance(node, ast.Starred) else ast.Call(ast.Name(_HOOK, ast.Load()), [node], [])

    for node in list(ast.walk(tree)):
        match node:
            case ast.For() | ast.comprehension():
                node.iter = hooked(node.iter)
            case ast.Starred(ctx=ast.Load()):
                node.value = hooked(node.value)
            case ast.Call(func=ast.Name(id=name) | ast.Attribute(attr=name), args=[first, *rest]):
                if name in ("zip", "map", "filter"):
                    node.args = [hooked(each) for each in node.args]
                elif name in _ITERATING or (name in ("min", "max") and not rest):
                    node.args = [hooked(first), *rest]
    return ast.fix_missing_locations(tree)


def _reversed(value: object) -> object:
    return ReversedSet(value) if isinstance(value, set | frozenset) and not all(map(_has_fixed_hash, value)) else value


def _has_fixed_hash(value: object) -> bool:
    return all(map(_has_fixed_hash, value)) if isinstance(value, tuple) else isinstance(value, int | float)
