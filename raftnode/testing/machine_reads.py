"""Finds calls that read a clock, a random number or a property of the host, for `check_machine()`.

Comparing runs is not enough for these: two runs may read the same second, and a test cannot rename its host.
"""

import contextlib
import getpass
import inspect
import locale
import os
import pathlib
import platform
import random
import socket
import sys
import time
import traceback
import uuid
from collections.abc import Callable, Iterator
from types import FrameType
from typing import Any, Final

_CLOCKS: Final = (time.time, time.time_ns, time.monotonic, time.monotonic_ns, time.perf_counter, time.perf_counter_ns)
_CHANGING: Final = frozenset({*_CLOCKS, os.urandom, os.getpid, random.random, random.getrandbits})
_CHANGING_NAMES: Final = frozenset({"datetime.now", "datetime.utcnow", "datetime.today", "date.today"})

_READERS: Final[dict[str, tuple[Any, ...]]] = {
    "the host's name": (socket.gethostname, socket.getfqdn, os.uname, platform.node, platform.uname, uuid.getnode),
    "the user": (getpass.getuser, os.getlogin, os.getuid, os.geteuid, os.getgid, os.getegid),
    "the home directory": (os.path.expanduser, pathlib.Path.home, pathlib.Path.expanduser),
    "the environment": (os.path.expandvars, type(os.environ).__iter__, type(os.environ).__len__),
    "the number of processors": (os.cpu_count,),
    "the locale": (
        *(locale.getlocale, locale.setlocale, locale.getpreferredencoding, locale.getencoding, locale.localeconv),
        *(locale.format_string, locale.currency, locale.str, locale.atof, locale.atoi, locale.strcoll, locale.strxfrm),
    ),
}
# The profiler reports a function that is written in Python by its code.
_READS: Final = {getattr(each, "__code__", each): what for what, readers in _READERS.items() for each in readers}
_GET_VARIABLE: Final = type(os.environ).__getitem__.__code__


def module_of(frame: FrameType | None) -> str:
    """Return the name of the module whose code a frame runs."""
    return str(frame.f_globals.get("__name__")) if frame else ""


def is_library(module: str) -> bool:
    """Return whether a module belongs to Python or to raftnode."""
    package = module.partition(".")[0]
    return package == "raftnode" or package in sys.stdlib_module_names


def is_changing(function: Any) -> bool:
    """Return whether a built-in function reads a clock, a random number or the id of the process."""
    return function in _CHANGING or function.__qualname__ in _CHANGING_NAMES


def host_property(function: object) -> str:
    """Return which property of the host or process a function reads, such as "the user"; empty: none is known."""
    return _READS.get(getattr(function, "__code__", function), "") if inspect.isroutine(function) else ""


@contextlib.contextmanager
def forbidden_reads(is_own: Callable[[str], bool]) -> Iterator[list[str]]:
    """Give a list that collects the reads in this block, each as a phrase such as "calls time()".

    A property of the host counts only if one of the program's own modules reads it, because other packages read
    such properties to find their files.
    """
    reads: list[str] = []

    def note(frame: FrameType, event: str, function: Any) -> None:
        read = ""
        if event == "c_call":
            if is_changing(function):
                read = "" if is_library(module_of(frame)) else f"calls {function.__qualname__}()"
            elif function in _READS and is_own(module_of(frame)):
                read = f"calls {function.__name__}() for {_READS[function]}"
        elif event == "call" and (found := _python_read(frame)) and is_own(_caller(frame)):
            read = found
        # A handler, filter or formatter may add anything to a log record.
        if read and all(module_of(each) != "logging" for each, _ in traceback.walk_stack(frame)):
            reads.append(read)

    before = sys.getprofile()
    sys.setprofile(note)
    try:
        yield reads
    finally:
        sys.setprofile(before)


def _python_read(frame: FrameType) -> str:
    code = frame.f_code
    if code is _GET_VARIABLE:
        return f"reads the environment variable {frame.f_locals['key']!r}"
    if code in _READS:
        return f"calls {code.co_name}() for {_READS[code]}"
    if frame.f_globals is vars(random) and frame.f_locals.get("self") is random._inst:
        return f"calls random.{code.co_name}() and so uses the state of random"
    return ""


def _caller(frame: FrameType) -> str:
    """Return the calling module. `os.getenv()` and the methods of a Mapping only pass a call on."""
    modules = (module_of(each) for each, _ in traceback.walk_stack(frame.f_back))
    return next((each for each in modules if each not in ("os", "collections.abc", "_collections_abc")), "")
