"""check_machine() names what a command inherits from its process, and leaves that process as it was."""

import asyncio
import builtins
import contextlib
import dataclasses
import datetime
import decimal
import enum
import functools
import getpass
import locale
import logging
import math
import os
import pathlib
import platform
import random
import socket
import sys
import threading
import time
import warnings
import zoneinfo
from collections.abc import Callable
from typing import Any, NamedTuple

import msgspec
import pytest

from raftnode.embedded import Machine, command
from raftnode.embedded.signature import Signature
from raftnode.embedded.version import version_of
from raftnode.testing import check_machine
from raftnode.testing.machine_calls import Calls

NOON = datetime.datetime(2030, 1, 1, 12)
FEE = int(os.environ.get("RAFT_TEST_FEE", "1"))
MODE = os.getenv("RAFT_TEST_MODE")
VERBOSE = "RAFT_TEST_VERBOSE" in os.environ
STARTED = time.time()
REQUEST = threading.local()
SCRATCH = threading.local()
GENERATOR = random.Random(1)
SQUARES: dict[int, int] = {}
TABLE: dict[str, list[int]] = {"a": []}


class Tally:
    def __init__(self) -> None:
        self.count = 0

    def next(self) -> int:
        self.count += 1
        return self.count


TALLY = Tally()


def storing(make: Callable[[], object]) -> type[Machine]:
    class Planted(Machine):
        text: str = ""

        @command
        def store(self) -> None:
            self.text = str(make())

    return Planted


def refuse() -> None:
    assert NOON.year < 0


def listed() -> list[str]:
    return list({"a", "b"} - {"c"})


def joined() -> list[str]:
    return [name for name in frozenset("ab") if name]


def has_loop() -> bool:
    with contextlib.suppress(RuntimeError):
        return asyncio.get_running_loop().is_running()
    return False


def depth() -> int:
    try:
        return depth() + 1
    except RecursionError:
        return 0


@functools.cache
def cached_list() -> list[int]:
    return []


def grow(items: list[int]) -> int:
    items.append(1)
    return len(items)


def remember(seen: list[int] = []) -> int:  # noqa: B006
    return grow(seen)


FAULTS: dict[str, tuple[Callable[[], object], str]] = {
    "astimezone": (lambda: NOON.replace(tzinfo=datetime.UTC).astimezone(), "local time zone"),
    "timestamp": (lambda: NOON.timestamp(), "local time zone"),
    "date of a timestamp": (lambda: datetime.date.fromtimestamp(3600), "local time zone"),
    "month": (lambda: f"{NOON:%B}", "the locale"),
    "localeconv": (lambda: locale.format_string("%.1f", 1.5), "the locale"),
    "getenv": (lambda: os.getenv("RAFT_TEST_UNSET") == "yes", "environment variable 'RAFT_TEST_UNSET'"),
    "environ": (lambda: "RAFT_TEST_UNSET" in os.environ, "environment variable 'RAFT_TEST_UNSET'"),
    "number at the import": (lambda: FEE, "FEE, which the import sets from an environment variable"),
    "text at the import": (lambda: MODE == "production", "MODE, which the import sets"),
    "clock at the import": (lambda: STARTED, r"STARTED, which the import sets from time\(\)"),
    "directory": (lambda: os.path.abspath("a"), "working directory"),
    "hash": (lambda: hash("a"), r"on hash\(\)"),
    "list of a set": (listed, "order of a set"),
    "loop over a set": (joined, "order of a set"),
    "assert": (refuse, "python -O"),
    "debug": (lambda: __debug__, "python -O"),
    "warning": (lambda: warnings.warn("old", DeprecationWarning, stacklevel=1), "warning filters"),
    "thread": (lambda: threading.current_thread() is threading.main_thread(), "the thread"),
    "thread-local": (lambda: getattr(REQUEST, "user", None), "thread-local"),
    "loop": (has_loop, "event loop"),
    "random": (lambda: random.randrange(10**9) == 0, "state of random"),
    "host": (lambda: socket.gethostname(), "host's name"),
    "platform": (lambda: platform.node(), "host's name"),
    "user": (lambda: getpass.getuser(), "the user"),
    "home": (lambda: pathlib.Path.home(), "home directory"),
    "recursion": (depth, "recursion limit"),
    "many digits": (lambda: 10**1000, "digits of an int"),
    "too many digits": (lambda: 10**5000, "digits of an int"),
    "cache": (lambda: grow(cached_list()), r"restart loses: the cache of cached_list\(\)"),
    "nested global": (lambda: grow(TABLE["a"]), "restart loses: TABLE"),
    "object": (lambda: TALLY.next(), "restart loses: TALLY"),
    "generator": (lambda: GENERATOR.randrange(10**9), "restart loses: GENERATOR"),
    "default argument": (remember, r"restart loses: a default argument of remember\(\)"),
}


def surroundings() -> list[object]:
    return [
        *(dict(os.environ), time.tzname, locale.setlocale(locale.LC_ALL), os.getcwd(), list(warnings.filters)),
        *(random.getstate(), sys.getrecursionlimit(), sys.get_int_max_str_digits(), sys.getprofile()),
        *(hash, time.strftime, refuse.__code__, set(vars(builtins)), threading.active_count(), dict(vars(REQUEST))),
        *(FEE, MODE, TALLY.count, len(TABLE["a"]), GENERATOR.getstate()),
    ]


@pytest.mark.parametrize("fault", FAULTS)
def test_the_cause_is_named_and_the_process_is_restored(fault: str) -> None:
    make, words = FAULTS[fault]
    before = surroundings()
    with pytest.raises(AssertionError, match=words):
        check_machine(storing(make), runs=1, steps=2)
    assert surroundings() == before


@functools.cache
def cube(number: int) -> int:
    return number**3


def harmless() -> object:
    if VERBOSE:
        print("a constant from the environment does not reach the state")
    assert NOON.year > 0
    if not hasattr(SCRATCH, "buffer"):
        SCRATCH.buffer = []
    SCRATCH.buffer.clear()
    TALLY.next()
    names = sorted({"a", "b"}), max({"a", "b"}), list({1, 2})
    logging.getLogger(__name__).warning("in %s", NOON.strftime("%B"))
    zoned = NOON.replace(tzinfo=zoneinfo.ZoneInfo("Asia/Tokyo"))
    parsed = datetime.datetime.strptime(f"{NOON:%Y-%m-%d}", "%Y-%m-%d")
    return names, cube(2), SQUARES.setdefault(2, 4), hash(7), zoned.timestamp(), parsed, random.Random(1).randrange(9)


def test_caches_counters_and_logging_that_do_not_reach_the_state_pass() -> None:
    def add_host(record: logging.LogRecord) -> bool:
        record.host = socket.gethostname()
        return True

    async def check_in_a_loop() -> None:
        check_machine(storing(harmless), runs=1, steps=3)

    logging.getLogger(__name__).addFilter(add_host)
    try:
        asyncio.run(check_in_a_loop())
    finally:
        logging.getLogger(__name__).removeFilter(add_host)


class Right(enum.Flag):
    READ = 1
    WRITE = 2


@dataclasses.dataclass(frozen=True)
class Request:
    host: str = dataclasses.field(default_factory=socket.gethostname)


def test_combined_flags_and_a_factory_that_only_the_caller_runs_pass() -> None:
    class Granting(Machine):
        rights: list[Right] = []
        requests: list[Request] = []

        @command
        def grant(self, request: Request) -> int:
            self.requests.append(request)
            self.rights.append(Right.READ | Right.WRITE)
            return len(set(self.rights))

    check_machine(Granting, runs=1, steps=3)


def test_a_callback_that_changes_the_state_later_is_found() -> None:
    class Later(Machine):
        items: list[int] = []

        @command
        def add(self) -> None:
            with contextlib.suppress(RuntimeError):
                asyncio.get_running_loop().call_soon(self.items.append, 1)

    with pytest.raises(AssertionError, match="event loop"):
        check_machine(Later, runs=1, steps=2)


def test_a_migration_and_defaults_are_checked_too() -> None:
    class First(Machine):
        seconds: float = 0.0

        @command
        def touch(self) -> None:
            pass

    class Migrated(First):
        machine_previous = First

        def migrate(self, previous: First) -> None:
            self.seconds = NOON.timestamp()

    class Factory(First):
        start: float = msgspec.field(default_factory=NOON.timestamp)

    class Origin(msgspec.Struct):
        host: str = socket.gethostname()

    class Nested(First):
        origins: list[Origin] = []

    class Imported(First):
        fee: int = FEE

    for cls, words in [
        (Migrated, "local time zone"),
        (Factory, "local time zone"),
        (Nested, "Origin.host depends on the host's name"),
        (Imported, "Imported.fee depends on an environment variable"),
    ]:
        with pytest.raises(AssertionError, match=words):
            check_machine(cls, steps=3)


@dataclasses.dataclass(frozen=True)
class Frozen:
    items: list[int]


@dataclasses.dataclass
class InDataclass:
    inner: Frozen = Frozen([])


class InStruct(msgspec.Struct):
    inner: Frozen = Frozen([])


class InTuple(NamedTuple):
    inner: Frozen = Frozen([])


@pytest.mark.parametrize("record", [InDataclass, InStruct, InTuple])
def test_a_shared_default_that_a_command_changes_is_found_and_restored(record: Any) -> None:
    class Sharing(Machine):
        records: list[record] = []

        @command
        def add(self) -> None:
            self.records.append(record())
            self.records[-1].inner.items.append(1)

    with pytest.raises(AssertionError, match=f"changes the default of {record.__name__}.inner, which all instances"):
        check_machine(Sharing, runs=1, steps=2)
    assert record().inner.items == []


def test_random_calls_have_awkward_values(monkeypatch: pytest.MonkeyPatch) -> None:
    class Taking(Machine):
        @command
        def take(self, times: list[datetime.datetime], amount: decimal.Decimal, number: float) -> None:
            pass

    given: list[Any] = []
    monkeypatch.setattr(Signature, "encode", lambda self, version, args, kwargs: given.append(args))
    version, calls = version_of(Taking), Calls(random.Random(0))
    for _ in range(100):
        calls.make(version, version.commands["take"])
    times = [each for args in given for each in args[0]]
    assert any(isinstance(each.tzinfo, zoneinfo.ZoneInfo) and each.fold for each in times)
    assert any(isinstance(each.tzinfo, datetime.timezone) and each.utcoffset() for each in times)
    assert any(+amount != amount for _, amount, _ in given)
    assert any(number == 0 and math.copysign(1, number) < 0 for _, _, number in given)
