"""Varies what a command inherits from its process, for `check_machine()`. Each variation undoes its change."""

import asyncio
import builtins
import contextlib
import dis
import locale
import os
import re
import sys
import tempfile
import time
import warnings
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import Any, Final, NamedTuple

from raftnode.testing.machine_constants import Constant, Constants
from raftnode.testing.machine_outside import Outside, codes_in
from raftnode.testing.machine_reads import module_of
from raftnode.testing.machine_source import iterating_backwards, optimized, with_code

Steps = Iterator[str]
"""Runs one command for each item that is taken from it."""

NO_ASSERT: Final = "assert or __debug__, which python -O turns off: use if and raise"
SET_ORDER: Final = "the order of a set: use sorted()"

# No place has these zones, so they differ from the caller's. They need no time zone database.
EAST: Final = "EAST-13:37EDST,M10.1.0,M4.1.0"
WEST: Final = "WEST11:23WDST,M3.2.0,M11.1.0"
_LOCALES: Final = ("de_DE.UTF-8", "fr_FR.UTF-8", "en_US.UTF-8", "en_GB.UTF-8", "C.UTF-8", "C")
_LOCAL_DIRECTIVES: Final = frozenset("aAbBchprxX")


class Variation(NamedTuple):
    """`vary` runs steps in other surroundings. `cause` completes the message "it depends on ..."."""

    cause: str
    vary: Callable[[Steps], Steps]


def variations(outside: Outside, constants: Constants) -> list[list[Variation]]:
    """Return groups of variations that can be combined. The first variation of a group that has an effect is named."""
    zone = "the local time zone: use aware datetimes, and pass a zone to astimezone() and fromtimestamp()"
    digits = "the limit for the digits of an int, sys.set_int_max_str_digits()"
    digit_limit = partial(_setting, sys.get_int_max_str_digits, sys.set_int_max_str_digits)
    recursion_limit = partial(_setting, sys.getrecursionlimit, sys.setrecursionlimit, sys.getrecursionlimit() + 100)
    return [
        [
            # This is the first, because every variation changes the depth of the stack.
            Variation("the recursion limit", recursion_limit),
            Variation(zone, partial(_in_zone, EAST)),
            Variation(digits, partial(digit_limit, sys.int_info.str_digits_check_threshold)),
            Variation("the locale, as in strftime('%B') or format(1, 'n')", partial(_in_locale, outside)),
            Variation("the working directory", _in_empty_directory),
            Variation(
                "hash(), which differs between processes: use hashlib or zlib.crc32()", partial(_hashed, outside)
            ),
            Variation(NO_ASSERT, partial(with_code, optimized(outside.functions))),
            Variation("the warning filters: a warning stops a node that runs with -W error", _with_warnings_as_errors),
            Variation("the thread or on thread-local data", partial(_in_thread, outside, _unset_names(outside))),
        ],
        [
            Variation(zone, partial(_in_zone, WEST)),
            Variation(digits, partial(digit_limit, 0)),
            Variation(SET_ORDER, partial(with_code, iterating_backwards(outside.functions))),
            Variation("the running event loop, which a node always has", _in_event_loop),
        ],
        *(
            [Variation(f"{each.name}, which the import sets from {each.origin}", partial(_with_constant, each, other))]
            for each in constants.reached()
            for other in each.others
        ),
    ]


def _setting(read: Callable[[], Any], write: Callable[[Any], object], value: object, steps: Steps) -> Steps:
    before = read()
    write(value)
    try:
        yield from steps
    finally:
        write(before)


def _replaced(owner: object, name: str, value: object, steps: Steps) -> Steps:
    """Run the steps while an attribute has another value."""
    return _setting(partial(getattr, owner, name), partial(setattr, owner, name), value, steps)


def _in_zone(zone: str, steps: Steps) -> Steps:
    def set_zone(zone: str | None) -> None:
        if zone is None:
            del os.environ["TZ"]
        else:
            os.environ["TZ"] = zone
        time.tzset()

    return _setting(partial(os.getenv, "TZ"), set_zone, zone, steps)


def _in_locale(outside: Outside, steps: Steps) -> Steps:
    real = time.strftime

    # Many hosts have only English locales. The methods of date and datetime call this function too.
    def strftime(pattern: str, *moment: Any) -> str:
        is_local = outside.is_own(module_of(sys._getframe(1))) and _LOCAL_DIRECTIVES & {*re.findall("%(.)", pattern)}
        return real(pattern, *moment).swapcase() + "." if is_local else real(pattern, *moment)

    access = partial(locale.setlocale, locale.LC_ALL)
    return _setting(access, _set_locale, None, _replaced(time, "strftime", strftime, steps))


def _set_locale(name: str | None) -> None:
    """Set this locale. If `name` is None, set the first installed locale that differs from the present locale."""
    present = locale.setlocale(locale.LC_COLLATE)
    for each in [name] if name else [each for each in _LOCALES if each != present]:
        with contextlib.suppress(locale.Error):
            locale.setlocale(locale.LC_ALL, each)
            return


def _in_empty_directory(steps: Steps) -> Steps:
    with tempfile.TemporaryDirectory() as directory, contextlib.chdir(directory):
        yield from steps


def _with_constant(constant: Constant, value: object, steps: Steps) -> Steps:
    # The constant may be the name of a file that the command writes.
    return _in_empty_directory(_replaced(constant.owner, constant.name, value, steps))


def _hashed(outside: Outside, steps: Steps) -> Steps:
    """Change `hash()` of a text, as another hash seed does. The keys of existing dictionaries keep their hashes."""
    real = hash

    def is_seeded(value: object) -> bool:
        if isinstance(value, tuple | frozenset):
            return any(map(is_seeded, value))
        return isinstance(value, str | bytes) and len(value) > 0

    def other_hash(value: object) -> int:
        frame = sys._getframe(1)
        if is_seeded(value) and outside.is_own(module_of(frame)) and frame.f_code.co_name != "__hash__":
            return real((value, 1))
        return real(value)

    return _replaced(builtins, "hash", other_hash, steps)


def _with_warnings_as_errors(steps: Steps) -> Steps:
    with warnings.catch_warnings(action="error"):
        # The garbage collector issues this one, also for objects of the caller.
        warnings.simplefilter("ignore", ResourceWarning)
        yield from steps


def _unset_names(outside: Outside) -> set[str]:
    """Return the attributes that the machine's code may read and never sets. Only other code can set them."""
    codes = [code for function in outside.functions if outside.thread_locals for code in codes_in(function.__code__)]
    named = {name for code in codes for name in (*code.co_names, *code.co_consts) if isinstance(name, str)}
    stored = {each.argval for code in codes for each in dis.get_instructions(code) if each.opname == "STORE_ATTR"}
    return {name for name in named - stored if not name.startswith("__")}


def _in_thread(outside: Outside, names: set[str], steps: Steps) -> Steps:
    def run() -> list[str]:
        for data in outside.thread_locals:
            vars(data).update({name: "other" for name in names if not callable(getattr(data, name, None))})
        return list(steps)

    with ThreadPoolExecutor(1) as thread:
        yield from thread.submit(run).result()


def _in_event_loop(steps: Steps) -> Steps:
    async def run() -> list[str]:
        trace = []
        for step in steps:
            trace.append(step)
            await asyncio.sleep(0)  # Run the callbacks and tasks that the command has scheduled.
        return trace

    # The caller's thread may have a loop already.
    with ThreadPoolExecutor(1) as thread:
        yield from thread.submit(asyncio.run, run()).result()
