"""Loads a command without those modules of its libraries that a short command never uses.

Together, msgspec, uuid and socket.py load 15 modules that `kv get` does not need, which would take a third of its time.
"""

import os
import sys
import typing
from collections.abc import Iterator
from contextlib import contextmanager
from types import ModuleType
from typing import Any, Final, cast

_ON_FIRST_USE: Final = (
    "ipaddress",
    "locale",
    "msgspec.inspect",
    "msgspec.json",
    "msgspec.toml",
    "msgspec.yaml",
    "platform",
    "selectors",
    "subprocess",
    "tokenize",
)


class _OnFirstUse(ModuleType):
    """Stands for a module until one of its names is used."""

    def __getattr__(self, name: str) -> Any:
        if name.startswith("__"):
            raise AttributeError(name)
        if sys.modules.get(self.__name__) is self:
            del sys.modules[self.__name__]
        return getattr(__import__(self.__name__, fromlist=(name,)), name)


@contextmanager
def light_imports() -> Iterator[None]:
    """Replace some modules while others are loaded in the block.

    Only modules that are imported in the block get the replacements: `import platform` later gives the real one.
    """
    instead: dict[str, ModuleType | None] = {name: _OnFirstUse(name) for name in _ON_FIRST_USE}
    # uuid asks for the system's name while it is loaded.
    vars(instead["platform"])["system"] = lambda: os.uname().sysname
    # msgspec falls back to typing, which offers the same since Python 3.11.
    instead["typing_extensions"] = None
    # This has the same classes. Until Python 3.12, datetime.py first defines its own classes and then drops them.
    instead["datetime"] = __import__("_datetime")
    loaded = cast(dict[str, ModuleType | None], sys.modules)
    instead = {name: module for name, module in instead.items() if name not in loaded}
    loaded.update(instead)
    if sys.version_info < (3, 14):
        # typing compiles each quoted type, and the first compile() of a process builds all classes of the module ast.
        # typing only passes the result to eval(), which also takes the text.
        vars(typing)["compile"] = lambda text, *_: text
    try:
        yield
    finally:
        vars(typing).pop("compile", None)
        for name, module in instead.items():
            if loaded.get(name) is module:
                del loaded[name]
