"""Replaces the code of functions: in this process, and in the gateways, boot lines and locks that its tests start.

python -m tests.support.patching DIRECTORY MODULE ARGUMENTS...    runs a program with the code in DIRECTORY
"""

import builtins
import gc
import marshal
import mmap
import os
import runpy
import sys
from collections.abc import Mapping
from functools import partial
from importlib.machinery import SourceFileLoader
from pathlib import Path
from types import CodeType, FunctionType

from tests.support.mutants import MARKS, Function
from tests.support.paths import ROOT

STARTERS = {
    "tests.gateway.processes": "start_module",
    "tests.daemon.boot.helpers": "python_module",
    "tests.raftctl.locks.support": "python_module",
}
"""The modules of tests whose processes get the code, each with its function that takes a program and its arguments."""


def patch(directory: Path, codes: Mapping[Function, CodeType], probes: int = 1) -> mmap.mmap:
    """Use this code from now on. Return a byte for each probe, which it sets in any of the processes."""
    (directory / "codes").write_bytes(marshal.dumps(codes))
    (directory / "marks").write_bytes(bytes(probes))
    for name, starter in STARTERS.items():
        if module := sys.modules.get(name):
            os.environ["PYTHONPATH"] = str(ROOT)
            setattr(module, starter, partial(getattr(module, starter), __name__, str(directory)))
    return _apply(directory)


def _apply(directory: Path) -> mmap.mmap:
    codes = marshal.loads((directory / "codes").read_bytes())
    with (directory / "marks").open("r+b") as file:
        marks = vars(builtins)[MARKS] = mmap.mmap(file.fileno(), 0)

    def patched(code: CodeType) -> CodeType:
        path = code.co_filename.removeprefix(f"{ROOT}/")
        if path not in paths:
            return code
        inner = tuple(patched(each) if isinstance(each, CodeType) else each for each in code.co_consts)
        return codes.get((path, (code.co_qualname, code.co_firstlineno))) or code.replace(co_consts=inner)

    # First the modules that are imported later, then the functions that exist.
    paths, get_code = {path for path, _ in codes}, SourceFileLoader.get_code
    SourceFileLoader.get_code = lambda loader, name: patched(get_code(loader, name))
    gc.unfreeze()  # see tests/conftest.py
    for found in gc.get_objects():
        if type(found) is FunctionType and (code := patched(found.__code__)) is not found.__code__:
            found.__code__ = code
    gc.freeze()
    return marks


if __name__ == "__main__":
    _apply(Path(sys.argv[1]))
    del sys.argv[:2]
    runpy.run_module(sys.argv[0], run_name="__main__", alter_sys=True)
