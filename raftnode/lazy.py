"""Loads the public names of a package at their first use (PEP 562), so that a program imports only what it uses."""

from collections.abc import Callable, Mapping
from typing import Any


def lazy_names(
    namespace: dict[str, Any], modules: Mapping[str, tuple[str, ...]]
) -> tuple[Callable[[str], Any], Callable[[], list[str]], list[str]]:
    """Return `__getattr__`, `__dir__` and `__all__` for a package's `globals()`. `modules` has the names by module."""
    module_of = {name: module for module, names in modules.items() for name in names}

    def load(name: str) -> Any:
        if name not in module_of:
            raise AttributeError(f"module {namespace['__name__']!r} has no attribute {name!r}")
        from importlib import import_module

        namespace[name] = value = getattr(import_module(module_of[name]), name)
        return value

    return load, lambda: sorted({*namespace, *module_of}), sorted(module_of)
