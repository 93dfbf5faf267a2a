"""check_machine() finds each planted fault with a short sequence, and passes a correct machine."""

import datetime
import decimal
import functools
import locale
import logging
import math
import os
import random
import sys
import time
import uuid
import zoneinfo
from collections import defaultdict
from collections.abc import Callable, Iterator
from http import HTTPMethod
from typing import Annotated, Any, ClassVar, NamedTuple, Self

import msgspec
import pytest

from raftnode.embedded import Machine, command
from raftnode.embedded.signature import Signature
from raftnode.embedded.version import version_of
from raftnode.testing import check_machine
from raftnode.testing.machine_calls import Calls
from tests.embedded.samples import Correct, Two

SEEN: set[str] = set()


def machine_with(body: Callable[..., object]) -> type[Machine]:
    class Planted(Machine):
        cache: ClassVar[list[str]] = []
        text: str = ""
        total: float = 0.0
        names: set[str] = set()
        lists: dict[str, list[int]] = {}

        @command
        def harmless(self, name: str) -> None:
            self.names.add(name)

        @command
        def planted(self, name: str) -> int:
            return body(self, name) or 0

    return Planted


def text(make: Callable[[Machine], object]) -> Callable[..., None]:
    return lambda self, name: setattr(self, "text", str(make(self)))


class Basket(NamedTuple):
    items: list[int] = []


def surroundings() -> list[object]:
    return [
        dict(os.environ),
        time.tzname,
        locale.setlocale(locale.LC_ALL),
        random.getstate(),
        sys.getprofile(),
        logging.root.manager.disable,
    ]


KEPT: list[object] = []
FAULTS = {
    "seconds": (text(lambda _: int(time.time())), "calls time", 1),
    "date": (text(lambda _: datetime.date.today()), "calls date.today", 1),
    "rare chance": (text(lambda _: random.random() < 1e-9), "calls Random.random", 1),
    "uuid": (text(lambda _: uuid.uuid4()), "two runs differ", 1),
    "id": (text(lambda self: KEPT.append(self) or id(self)), "two runs differ", 1),
    "set order": (text(lambda self: next(iter(self.names), "")), "the field text", 3),
    "class state": (lambda self, name: self.cache.append(name) or len(self.cache), r"Planted\.cache is no field", 1),
    "shared default": (text(lambda _: Basket().items.append(1) or Basket()), "the field text", 1),
    "time zone": (text(lambda _: datetime.date.fromtimestamp(3600)), "the field text", 1),
    "rare choice": (text(lambda _: random.randrange(10**9) == 0), "random", 1),
    "no field": (lambda self, name: setattr(self, "other", 1), "declare it as a field", 1),
    "tuple": (lambda self, name: self.lists.update(a=(1,)), "the field lists", 1),
    "defaultdict": (lambda self, name: setattr(self, "lists", defaultdict(lambda: [1])), "defaultdict", 1),
    "subclass": (lambda self, name: setattr(self, "text", HTTPMethod.GET), "text.*HTTPMethod", 1),
    "result": (lambda self, name: "text", "does not fit its annotation", 1),
    "recursion": (lambda self, name: self.planted(name), "RecursionError", 1),
}


@pytest.mark.parametrize("fault", FAULTS)
def test_a_planted_fault_is_found_with_the_shortest_sequence(fault: str) -> None:
    body, words, length = FAULTS[fault]
    before = surroundings()
    with pytest.raises(AssertionError, match=words) as raised:
        check_machine(machine_with(body), steps=8)
    commands = str(raised.value).split("(seed=0):\n")[1].splitlines()
    assert (len(commands), commands[-1].split()[0]) == (length, "planted")
    assert surroundings() == before


def test_what_a_snapshot_keeps_is_no_fault() -> None:
    def body(self: Machine, name: str) -> None:
        self.total, self.lists = 1, defaultdict(list, dict.fromkeys("ab", [1]))  # noqa: RUF024

    check_machine(machine_with(body), runs=1, steps=8)


def test_a_cache_and_a_counter_that_do_not_reach_the_state_are_no_fault() -> None:
    length = functools.cache(len)
    check_machine(machine_with(lambda self, name: KEPT.append(name) or length(name)), runs=1, steps=8)


def test_a_global_that_only_the_first_run_changes_is_found() -> None:
    class Once(Machine):
        @command
        def first(self, name: str) -> bool:
            return name not in SEEN and not SEEN.add(name)

    with pytest.raises(AssertionError, match="the result is True, but False"):
        check_machine(Once)


def test_a_copy_that_shares_the_state_and_a_dump_that_forgets_are_found() -> None:
    class Shared(Machine):
        items: list[bytes] = []

        @command
        def put(self, item: bytes) -> None:
            self.items.append(item)

        def dump(self) -> Iterator[bytes]:
            yield from self.items

        def load(self, piece: bytes) -> None:
            self.items.append(piece)

        def frozen_copy(self) -> Self:
            return self

    class Forgets(Shared):
        def dump(self) -> Iterator[bytes]:
            return iter(self.items[:1])

    with pytest.raises(AssertionError, match="frozen_copy"):
        check_machine(Shared)
    with pytest.raises(AssertionError, match=r"Forgets\.items is the list \[b.*, b.*\], but the list \[b[^,]*\] after"):
        check_machine(Forgets)


def test_a_migration_is_checked_too() -> None:
    class Three(Two):
        machine_previous = Two

        def migrate(self, previous: Two) -> None:
            self.calls = random.randrange(2**60)

    check_machine(Two, runs=4, steps=6, processes=False)
    with pytest.raises(AssertionError, match=r"Three\.calls|two runs differ"):
        check_machine(Three, steps=6)


def test_examples_reach_what_random_arguments_do_not() -> None:
    class Bank(Machine):
        @command
        def open(self, account: Annotated[str, msgspec.Meta(pattern=r"^DE\d\d$")]) -> float:
            return time.time()

    with pytest.raises(TypeError, match="examples="):
        check_machine(Bank)
    with pytest.raises(AssertionError, match='open "DE02"'):
        check_machine(Bank, examples=[(Bank.open, "DE02")])


def test_a_correct_machine_with_every_kind_of_type_passes() -> None:
    check_machine(Correct, runs=2, steps=8, processes=False)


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
