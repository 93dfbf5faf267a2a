"""Replaces the code of functions: in this process, and in the gateways that its tests start.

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
from importlib import import_module
from pathlib import Path
from types import CodeType, FunctionType

from tests.support.mutants import MARKS, Function
from tests.support.paths import ROOT


def patch(directory: Path, codes: Mapping[Function, CodeType], probes: int = 1) -> mmap.mmap:
    """Use this code from now on. Return a byte for each probe, which it sets in any of the processes."""
    (directory / "codes").write_bytes(marshal.dumps(codes))
    (directory / "marks").write_bytes(bytes(probes))
    if gateways := sys.modules.get("tests.gateway.processes"):
        os.environ["PYTHONPATH"] = str(ROOT)
        gateways.start_module = partial(gateways.start_module, __name__, str(directory))
    return _apply(directory)


def _apply(directory: Path) -> mmap.mmap:
    codes = marshal.loads((directory / "codes").read_bytes())
    with (directory / "marks").open("r+b") as file:
        marks = vars(builtins)[MARKS] = mmap.mmap(file.fileno(), 0)
    for path, _ in codes:
        import_module(path.removesuffix(".py").removesuffix("/__init__").replace("/", "."))
    gc.unfreeze()  # see tests/conftest.py
    for found in gc.get_objects():
        if type(found) is FunctionType:
            code = found.__code__
            function = code.co_filename.removeprefix(f"{ROOT}/"), (code.co_qualname, code.co_firstlineno)
            if function in codes:
                found.__code__ = codes[function]
    gc.freeze()
    return marks


if __name__ == "__main__":
    _apply(Path(sys.argv[1]))
    del sys.argv[:2]
    runpy.run_module(sys.argv[0], run_name="__main__", alter_sys=True)
