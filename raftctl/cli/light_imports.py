"""Makes imports cheaper, because they take most of a short command's time.

Together, msgspec, uuid and socket.py load 20 modules that `kv get` does not need, which would take a third of its time.
"""

import marshal
import os
import re
import sys
import typing
from _frozen_importlib import ModuleSpec
from _frozen_importlib_external import MAGIC_NUMBER, SourceFileLoader
from _imp import _fix_co_filename  # type: ignore[attr-defined]
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from io import FileIO
from types import CodeType, ModuleType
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


_RARE_PATTERNS: Final = ("json.decoder", "json.encoder", "json.scanner", "string", "tomllib._re")
"""Modules that compile regular expressions when they are loaded. A short command uses hardly any of them."""

_compile: Final = re.compile


class _PatternOnFirstUse:
    """Stands for a regular expression, which is compiled when one of its methods is used."""

    def __init__(self, pattern: Any, flags: int) -> None:
        self._source = (pattern, flags)

    def __getattr__(self, name: str) -> Any:
        return getattr(_compile(*self._source), name)


def _compile_if_needed(pattern: Any, flags: int = 0) -> object:
    is_rare = sys._getframe(1).f_globals.get("__name__") in _RARE_PATTERNS
    return (_PatternOnFirstUse if is_rare else _compile)(pattern, flags)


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
    if sys.version_info < (3, 14):
        # typing compiles each quoted type, and the first compile() of a process builds all classes of the module ast.
        # typing only passes the result to eval(), which also takes the text.
        vars(typing)["compile"] = lambda text, *_: text
    vars(re)["compile"] = _compile_if_needed
    try:
        with _replaced(instead):
            yield
    finally:
        vars(re)["compile"] = _compile
        vars(typing).pop("compile", None)


@contextmanager
def _replaced(instead: Mapping[str, ModuleType | None]) -> Iterator[None]:
    """Give these replacements to imports in the block, unless the real modules are already loaded."""
    loaded = cast(dict[str, ModuleType | None], sys.modules)
    instead = {name: module for name, module in instead.items() if name not in loaded}
    loaded.update(instead)
    try:
        yield
    finally:
        for name, module in instead.items():
            if loaded.get(name) is module:
                del loaded[name]


def load_msgspec() -> None:
    """Load msgspec without uuid and decimal, which would take a twentieth of a short command's time.

    msgspec then refuses UUID and Decimal like any unknown type, in the whole process. raftctl encodes neither.
    """
    unused = type("Unused", (), {"unknown": None})
    decimal, uuid = _OnFirstUse("decimal"), _OnFirstUse("uuid")
    vars(decimal).update(Decimal=unused)
    vars(uuid).update(UUID=unused, SafeUUID=unused)
    with _replaced({"decimal": decimal, "uuid": uuid}), light_imports():
        import msgspec  # noqa: F401


class OwnModules(SourceFileLoader):
    """Finds and loads the modules of raftctl and raftnode, with less work than Python. It belongs in `sys.meta_path`.

    It handles only a source file whose compiled code is up to date and in the usual place. Python handles the rest.
    """

    def __init__(self, name: str, file: str, code: CodeType) -> None:
        super().__init__(name, file)
        self._code: CodeType | None = code

    def get_code(self, fullname: str) -> CodeType | None:
        # The loader lives as long as its module, and must not keep the code in memory.
        code, self._code = self._code, None
        return code or super().get_code(fullname)

    @classmethod
    def find_spec(cls, name: str, path: Sequence[str] | None, target: ModuleType | None = None) -> ModuleSpec | None:
        if not path or not name.startswith(("raftctl.", "raftnode.")) or sys.flags.optimize or sys.pycache_prefix:
            return None
        folder, stem = path[0], name.rpartition(".")[2]
        if is_package := os.access(f"{folder}/{stem}", os.F_OK):
            folder, stem = f"{folder}/{stem}", "__init__"
        file, cached = f"{folder}/{stem}.py", f"{folder}/__pycache__/{stem}.{sys.implementation.cache_tag}.pyc"
        if (code := _compiled(file, cached)) is None:
            return None
        spec = ModuleSpec(name, cls(name, file, code), origin=file)
        spec.submodule_search_locations = [folder] if is_package else None
        spec.has_location, spec.cached = True, cached
        return spec


def _compiled(file: str, cached: str) -> CodeType | None:
    """Return the code in a .pyc file (PEP 552); None: it is missing, or not that of the source file as it is now."""
    try:
        source = os.stat(file)
        with FileIO(cached) as opened:
            data = opened.read()
    except OSError:
        return None
    flags_time_size = int(source.st_mtime) << 32 | source.st_size << 64
    if data[:4] != MAGIC_NUMBER or int.from_bytes(data[4:16], "little") != flags_time_size:
        return None
    code: CodeType = marshal.loads(data[16:])
    # The files may have been compiled in another directory.
    _fix_co_filename(code, file)
    return code
