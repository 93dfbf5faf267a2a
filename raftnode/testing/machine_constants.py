"""Finds constants and defaults that a module takes from its host at its import, for `check_machine()`.

    FEE = int(os.environ.get("FEE", "1"))

This reads the module's source. A second import in another environment could make the program do anything.
"""

import ast
import importlib.util
import inspect
import os
import pathlib
import sys
from collections.abc import Iterator
from decimal import Decimal
from types import ModuleType
from typing import Any, Final, NamedTuple, get_args, get_origin

from raftnode.embedded.machine import Machine
from raftnode.embedded.version import Version
from raftnode.testing.machine_outside import Outside, annotations_of, codes_in, defaults_of
from raftnode.testing.machine_reads import host_property, is_changing
from raftnode.testing.machine_source import parsed

TEXTS_MAX: Final = 5


class Constant(NamedTuple):
    """A variable that was set from `origin`, and the values that it might have on another host."""

    owner: Any
    name: str
    origin: str
    others: list[object]


class Constants:
    """Looks for assignments in the program's own modules whose value reads a property of the host."""

    def __init__(self, outside: Outside) -> None:
        self._outside = outside
        self._modules: dict[str, dict[str, str]] = {}

    def reached(self) -> Iterator[Constant]:
        """Give the constants that the machine's code names."""
        for owner, name in dict.fromkeys(self._outside.variables):
            if origin := self._origin(owner, name):
                yield Constant(owner, name, origin, self._other_values(name, vars(owner)[name]))

    def default_fault(self, version: Version) -> str:
        """Return which default of the state comes from the host; empty: none."""
        types: list[Any] = [each.cls for each in version.history()]
        for each in types:
            parts = [get_origin(each), *get_args(each)]
            if isinstance(each, type) and self._outside.is_own(each.__module__):
                parts += [*each.__bases__, *annotations_of(each)]
                for name, default in defaults_of(each).items():
                    # The factory of another class may run only in the caller, which passes the object to a command.
                    if (issubclass(each, Machine) or not callable(default)) and (origin := self._origin(each, name)):
                        return f"the default of {each.__name__}.{name} depends on {origin}: give it a constant default"
            types += [part for part in parts if part not in types]
        return ""

    def _origin(self, owner: Any, name: str) -> str:
        if isinstance(owner, type):
            return self._origins(owner.__module__).get(f"{owner.__qualname__}.{name}", "")
        return self._origins(owner.__name__).get(name, "")

    def _origins(self, name: str) -> dict[str, str]:
        """Return the origins by the qualified names of a module's variables."""
        module = sys.modules.get(name)
        if module is None or name in self._modules or not self._outside.is_own(name):
            return self._modules.get(name, {})
        origins = self._modules[name] = {}
        for prefix, node in _statements(parsed(getattr(module, "__file__", None) or ""), ""):
            if isinstance(node, ast.ImportFrom) and not prefix and (module.__package__ or not node.level):
                source = importlib.util.resolve_name("." * node.level + (node.module or ""), module.__package__)
                imported = self._origins(source)
                origins |= {each.asname or each.name: imported.get(each.name, "") for each in node.names}
            elif isinstance(node, ast.Assign | ast.AnnAssign) and node.value:
                found = (_origin_of(each, module, origins) for each in ast.walk(node.value))
                targets = node.targets if isinstance(node, ast.Assign) else [node.target]
                if origin := next(filter(None, found), ""):
                    origins |= {prefix + each.id: origin for each in targets if isinstance(each, ast.Name)}
        return origins

    def _other_values(self, name: str, value: object) -> list[object]:
        if isinstance(value, bool):
            return [not value]
        if isinstance(value, int | float | Decimal):
            return [value + 1]
        if isinstance(value, pathlib.PurePath):
            return [type(value)("other")]
        if value is not None and not isinstance(value, str):
            return []
        # The code may compare the variable with one of its texts.
        codes = (code for each in self._outside.functions for code in codes_in(each.__code__) if name in code.co_names)
        words = [each for code in codes for each in code.co_consts if isinstance(each, str) and each.isidentifier()]
        return [each for each in ["", "7", *words[:TEXTS_MAX]] if each != value]


def _statements(parent: ast.AST, prefix: str) -> Iterator[tuple[str, ast.AST]]:
    """Give each statement with the qualified name of its scope."""
    for node in ast.iter_child_nodes(parent):
        if isinstance(node, ast.ClassDef):
            yield from _statements(node, f"{prefix}{node.name}.")
        elif isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef):
            yield from _statements(node, f"{prefix}{node.name}.<locals>.")
        elif not isinstance(node, ast.expr):
            yield prefix, node
            yield from _statements(node, prefix)


def _origin_of(node: ast.AST, module: ModuleType, origins: dict[str, str]) -> str:
    value = _resolved(node, module)
    if value is os.environ or value is os.getenv:
        return "an environment variable"
    if value is os.getcwd or (inspect.ismethod(value) and value == pathlib.Path.cwd):
        return "the working directory"
    if inspect.isbuiltin(value) and is_changing(value):
        return f"{value.__qualname__}()"
    return host_property(value) or (origins.get(node.id, "") if isinstance(node, ast.Name) else "")


def _resolved(node: ast.AST, module: ModuleType) -> object:
    """Return what a name such as `os.getenv` stands for; None for any other expression."""
    if isinstance(node, ast.Name):
        return vars(module).get(node.id)
    if isinstance(node, ast.Attribute) and isinstance(owner := _resolved(node.value, module), ModuleType | type):
        return getattr(owner, node.attr, None)
    return None
