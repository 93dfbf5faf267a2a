"""Finds the code and the data that a machine can reach outside its fields, for `check_machine()`."""

import contextlib
import copy
import enum
import inspect
import operator
import random
import sys
import threading
from collections import deque
from collections.abc import Callable, Iterator
from functools import cache, partial
from itertools import chain, islice
from types import CodeType, FunctionType, SimpleNamespace
from typing import Any, Final, NamedTuple, get_args, get_origin, get_type_hints

from raftnode.embedded.machine import Machine
from raftnode.embedded.structure import CONTAINERS, fields_of
from raftnode.embedded.version import Version
from raftnode.testing.machine_reads import is_library

ITEMS_MAX: Final = 100
"""The search enters only this many items of a container, so that a large constant table does not slow the check."""

_NO_FIELD: Final = "which is not a field, so snapshots lack it"
_SHARED: Final = "which all instances share: use a default_factory"
_MISSING: Final = object()


class _Place(NamedTuple):
    """A variable, or the contents of an object.

    Attributes:
        rule: Why no command may change it; empty: a change is a fault only if it affects a command, as in a cache.
    """

    title: str
    rule: str
    is_changed: Callable[[], bool]
    restore: Callable[[], object]


class Outside:
    """Follows the names in a machine's code through the program's own functions, classes, modules and objects.

    Attributes:
        is_own: Whether a module belongs to the program, and not to Python or to another installed package.
        functions: The program's functions that were reached.
        variables: The owner and the name of each variable of a module or a class that was reached.
        thread_locals: The instances of `threading.local` that were reached.
    """

    def __init__(self, version: Version) -> None:
        machines = [each.cls for each in version.history()]
        self.is_own = cache(partial(_is_own, {each.__module__.partition(".")[0] for each in machines}))
        self.functions: list[FunctionType] = []
        self.variables: list[tuple[Any, str]] = []
        self.thread_locals: list[threading.local] = []
        self._places: list[_Place] = []
        self._queue: deque[tuple[str, Any, str]] = deque((each.__name__, each, "") for each in machines)
        seen: dict[tuple[int, str], object] = {}
        while self._queue:
            title, value, rule = self._queue.popleft()
            if (id(value), rule) not in seen:
                seen[id(value), rule] = value
                self._visit(title, value, rule)
        self.functions = list(dict.fromkeys(self.functions))
        self._ruled = [place for place in self._places if place.rule]

    def fault(self) -> str:
        """Return which data has changed although no command may change it; empty: none."""
        return next((f"it changes {each.title}, {each.rule}" for each in self._ruled if each.is_changed()), "")

    def changed(self) -> list[str]:
        """Return the names of all data that has changed."""
        return sorted({place.title for place in self._places if place.is_changed()})

    def restore(self) -> None:
        """Undo all changes, and empty the caches of `functools`."""
        for place in self._places:
            if place.is_changed():
                place.restore()

    @contextlib.contextmanager
    def restored(self) -> Iterator[None]:
        """Undo the changes at the end, so that a fault shows again in a shorter sequence."""
        try:
            yield
        finally:
            self.restore()

    def _visit(self, title: str, value: Any, rule: str) -> None:
        if isinstance(value, FunctionType):
            self._visit_function(value, rule)
        elif get_origin(value):
            self._follow(title, get_origin(value), *get_args(value))
        elif isinstance(value, type):
            self._visit_class(value)
        elif isinstance(value, staticmethod | classmethod):
            self._follow(title, value.__func__)
        elif isinstance(value, enum.Enum):
            self._follow(title, type(value))
        elif inspect.ismethod(value):
            self._follow(title, value.__func__, value.__self__)
        elif isinstance(value, property):
            self._follow(title, value.fget, value.fset)
        elif isinstance(value, partial):
            self._follow(title, value.func, *value.args, *value.keywords.values())
        elif hasattr(type(value), "cache_clear") and hasattr(value, "__wrapped__"):
            place = _Place(f"the cache of {title}()", "", lambda: value.cache_info().currsize > 0, value.cache_clear)
            self._places.append(place)
            self._follow(title, value.__wrapped__)
        elif isinstance(value, random.Random) and not isinstance(value, random.SystemRandom):
            state = value.getstate()
            self._places.append(_Place(title, "", lambda: value.getstate() != state, partial(value.setstate, state)))
        else:
            self._visit_data(title, value, rule)

    def _follow(self, title: str, *values: object) -> None:
        self._queue += [(title, value, "") for value in values]

    def _visit_function(self, function: FunctionType, rule: str) -> None:
        title = function.__name__
        self._queue.append((title, getattr(function, "__wrapped__", None), rule))
        if not self.is_own(name := function.__globals__.get("__name__", "")):
            return
        self.functions.append(function)
        names = sorted({name for code in codes_in(function.__code__) for name in code.co_names})
        modules = [sys.modules[name]] if name in sys.modules else []
        for module in modules:
            for name in names:
                value = vars(module).get(name, _MISSING)
                if inspect.ismodule(value):
                    if self.is_own(value.__name__) and value not in modules:
                        modules.append(value)
                elif value is not _MISSING:
                    self._add_variable(name, module, name, rule if module is modules[0] else "")
        for name, cell in zip(function.__code__.co_freevars, function.__closure__ or (), strict=True):
            with contextlib.suppress(ValueError):  # The variable has no value yet.
                self._add_variable(name, cell, "cell_contents", rule if inspect.unwrap(function) is function else "")
        defaults = (*(function.__defaults__ or ()), *(function.__kwdefaults__ or {}).values())
        self._follow(f"a default argument of {title}()", *defaults)
        self._follow(title, *annotations_of(function))
        self._visit_attributes(title, function, "")

    def _visit_class(self, cls: type) -> None:
        if not self.is_own(cls.__module__):
            return
        self._follow(cls.__name__, *cls.__bases__, *annotations_of(cls))
        defaults = defaults_of(cls)
        for name, value in defaults.items():
            self._queue.append((f"the default of {cls.__name__}.{name}", value, "" if callable(value) else _SHARED))
        rule = _NO_FIELD if issubclass(cls, Machine) else ""
        for name, value in vars(cls).items():
            # A Flag stores each new combination in its class, and compares by identity.
            if name.startswith("_" if issubclass(cls, enum.Enum) else "__"):
                self._queue.append((name, value if isinstance(value, FunctionType) else None, rule))
            elif name not in defaults:
                self._add_variable(f"{cls.__name__}.{name}", cls, name, rule)

    def _add_variable(self, title: str, owner: Any, name: str, rule: str) -> None:
        is_cell = name == "cell_contents"
        read = partial(getattr, owner, name) if is_cell else partial(vars(owner).get, name, _MISSING)
        value = read()
        if not is_cell:
            self.variables.append((owner, name))
        # Only a machine's methods and plain data keep the rule. A helper may fill a cache or count its calls.
        is_method = isinstance(owner, type) and isinstance(value, FunctionType)
        rule = rule if is_method or isinstance(value, (*CONTAINERS, int, str)) else ""
        self._places.append(_Place(title, rule, lambda: read() is not value, partial(setattr, owner, name, value)))
        self._queue.append((title, value, rule))

    def _visit_data(self, title: str, value: Any, rule: str) -> None:
        inner_rule = rule if rule == _SHARED else ""
        if isinstance(value, CONTAINERS):
            self._places.append(_contents(title, value, rule))
        if isinstance(value, (*CONTAINERS, tuple, frozenset)):
            items = value.values() if isinstance(value, dict) else value
            self._queue += [(title, item, inner_rule) for item in islice(items, ITEMS_MAX)]
        elif isinstance(value, threading.local):
            self.thread_locals.append(value)
            self._visit_attributes(f"the thread-local {title}", value, "")
        elif isinstance(value, SimpleNamespace) or self.is_own(type(value).__module__):
            self._follow(title, type(value))
            self._visit_attributes(title, value, inner_rule)

    def _visit_attributes(self, title: str, value: Any, rule: str) -> None:
        # A cached_property of a shared default changes no field.
        if hasattr(value, "__dict__") and not (rule and fields_of(type(value))):
            self._places.append(_contents(title, vars(value), rule))
            self._queue += [(title, item, rule) for item in vars(value).values()]
            return
        for name in fields_of(type(value)) or getattr(value, "__slots__", ()):
            if (item := getattr(value, name, _MISSING)) is not _MISSING:
                is_changed = partial(lambda name, item: getattr(value, name, _MISSING) is not item, name, item)
                self._places.append(_Place(title, rule, is_changed, partial(setattr, value, name, item)))
                self._queue.append((title, item, rule))


def codes_in(code: CodeType) -> Iterator[CodeType]:
    """Give a code object, and those of the functions, classes and comprehensions in it."""
    yield code
    for constant in code.co_consts:
        if isinstance(constant, CodeType):
            yield from codes_in(constant)


def defaults_of(cls: Any) -> dict[str, Any]:
    """Return the default or the factory of each field of a Struct, dataclass or NamedTuple."""
    if hasattr(cls, "__struct_fields__"):
        pairs = zip(reversed(cls.__struct_fields__), reversed(cls.__struct_defaults__), strict=False)
        return {name: getattr(default, "factory", default) for name, default in pairs}
    fields = getattr(cls, "__dataclass_fields__", {}).items()
    return {
        name: field.default_factory if callable(field.default_factory) else field.default
        for name, field in fields
        if name in (fields_of(cls) or ())
    } or getattr(cls, "_field_defaults", {})


def annotations_of(owner: Any) -> list[Any]:
    """Return the annotated types of a class or a function."""
    try:
        return list(get_type_hints(owner).values())
    except (NameError, TypeError, AttributeError):
        # A helper's annotations may name what only a type checker imports.
        return []


def _contents(title: str, container: Any, rule: str) -> _Place:
    def items() -> Iterator[Any]:
        return chain(container, container.values()) if isinstance(container, dict) else iter(container)

    def is_changed() -> bool:
        if isinstance(container, set):
            return bool(container != was)
        return len(container) != len(was) or not all(map(operator.is_, items(), old_items))

    def restore() -> None:
        container.clear()
        (container.update if isinstance(container, dict | set) else container.extend)(was)

    was = dict(container) if isinstance(container, dict) else copy.copy(container)
    old_items = list(items())
    return _Place(title, rule, is_changed, restore)


def _is_own(packages: set[str], module: str) -> bool:
    if module.partition(".")[0] in packages:
        return True
    file = getattr(sys.modules.get(module), "__file__", None)
    return not is_library(module) and file is not None and "-packages" not in file
