"""A callback that a command has stored fails the snapshot, and a listener of the program does not."""

import asyncio
import enum
import functools
import logging
import operator
import queue
import re
import sys
import threading
import weakref
from collections import Counter, defaultdict
from collections.abc import Callable
from dataclasses import dataclass, field
from functools import partial
from typing import Any

import pytest

from raftnode.embedded import Machine, command
from raftnode.embedded.adapter import Adapter
from raftnode.machine.errors import StateNotSaved
from tests.embedded import samples
from tests.embedded.adapters import call, exact, loaded

LOG = logging.getLogger(__name__)


def double(price: int) -> int:
    return 2 * price


def triple(price: int) -> int:
    return 3 * price


def adding(fee: int) -> Callable[[int], int]:
    return lambda price: price + fee


def with_default(rule: Any = triple) -> Any:
    return rule


@functools.cache
def cached(price: int) -> int:
    return price


class Half:
    def __call__(self, price: int) -> int:
        return price // 2

    def of(self, price: int) -> int:
        return price // 2


class Rule:
    @classmethod
    def new(cls) -> Any:
        return cls()

    def __init__(self) -> None:
        self.apply = lambda price: price

    def __enter__(self) -> Any:
        return lambda price: price

    def __exit__(self, *error: object) -> None: ...


class Rounding(Rule):
    @staticmethod
    def down(price: int) -> int:
        return price


def entered() -> Any:
    with Rule() as rule:
        return rule


class Step(enum.Enum):
    UP = 1

    def __init__(self, value: int) -> None:
        self.rule = lambda price: price + value


class Emitter:
    def __init__(self) -> None:
        self.handlers = defaultdict(list)

    def emit(self, event: str) -> None:
        for handler in list(self.handlers[event]):
            handler(event)


TABLE, HALF = {"a": [lambda price: price]}, Half()


@dataclass
class Prices:
    base: int = 100

    def __post_init__(self) -> None:
        self.rules, self.named, self.on_change = [], {}, None
        self.by_event, self.emitter = defaultdict(list), Emitter()

    def discount(self) -> Callable[[int], int]:
        return lambda price: price - 1

    def watch(self, seen: list[object]) -> None:
        self.rules.append(lambda price: seen.append(price))


def shop(body: Callable[[Any], object]) -> Adapter:
    """Return a machine that has run this body as a command."""

    class Shop(Machine):
        prices: Prices = Prices()

        @command
        def run(self) -> None:
            body(self.prices)

    adapter = exact(Shop)
    call(adapter, Shop.run)
    return adapter


def imported() -> Any:
    from tests.embedded.samples import order

    return order


def imported_relatively() -> Any:
    from .samples import order

    return order


def library_closure(function: Any) -> Any:
    return eval("lambda f: lambda x: f(x)", {"__name__": "functools"})(function)


STORED = {
    "lambda": lambda _: lambda price: price + 20,
    "partial": lambda _: partial(operator.add, 20),
    "partial of a function": lambda _: partial(double),
    "partial of a class": lambda _: partial(int, base=2),
    "function": lambda _: double,
    "closure of a helper": lambda _: adding(20),
    "default of a helper": lambda _: with_default(),
    "closure of a method": lambda prices: prices.discount(),
    "from a table": lambda _: TABLE["a"][0],
    "from an enum": lambda _: Step(1).rule,
    "from a constructor": lambda _: Rule().apply,
    "from a class method's constructor": lambda _: Rule.new().apply,
    "from a context manager": lambda _: entered(),
    "from a subclass": lambda _: Rule.__subclasses__()[0].down,
    "from a module": lambda _: samples.order,
    "from an import": lambda _: imported(),
    "from a relative import": lambda _: imported_relatively(),
    "by name in a module": lambda _: getattr(samples, "ORDER".lower()),
    "by name in a library": lambda _: partial(getattr(operator, "ADD".lower()), 20),
    "by name in a class": lambda _: getattr(Half(), "OF".lower()),
    "by name in the globals": lambda _: globals()["DOUBLE".lower()],
    "by name in sys.modules": lambda _: vars(sys.modules[__name__])["double"],
    "compiled": lambda _: eval("lambda price: price", {}),
    "built-in": lambda _: partial(abs),
    "cached function": lambda _: cached,
    "cached lambda": lambda _: functools.cache(lambda price: price),
    "new object": lambda _: Half(),
    "global object": lambda _: HALF,
    "method of a new object": lambda _: Half().of,
    "method of a global object": lambda _: HALF.of,
    "plain function of a class": lambda _: Half.of,
    "weak method": lambda _: weakref.WeakMethod(HALF.of),
    "weak reference": lambda _: weakref.ref(HALF),
    "method of a library's object": lambda _: Counter("ab").most_common,
    "bare built-in": lambda _: abs,
    "built-in method": lambda _: re.compile("a").match,
    "method of a text": lambda prices: getattr(str(prices.base), "FORMAT".lower()),
    "method of a built-in class": lambda _: str.upper,
    "by name in a built-in class": lambda _: getattr(int, "__NEG__".lower()),
    "object of a library": lambda _: operator.itemgetter(0),
    "closure of a library": lambda _: functools.cmp_to_key(operator.sub),
}
PLACES = {
    "rules": lambda make: lambda prices: prices.rules.append(make(prices)),
    "named": lambda make: lambda prices: prices.named.update(a=make(prices)),
    "on_change": lambda make: lambda prices: setattr(prices, "on_change", make(prices)),
    "by_event": lambda make: lambda prices: prices.by_event["a"].append(make(prices)),
    "emitter": lambda make: lambda prices: prices.emitter.handlers["a"].append(make(prices)),
    "further": lambda make: lambda prices: setattr(prices, "further", make(prices)),
}


@pytest.mark.parametrize("place", PLACES)
@pytest.mark.parametrize("name", STORED)
def test_a_callback_that_a_command_has_stored_fails_the_snapshot(name: str, place: str) -> None:
    with pytest.raises(StateNotSaved, match=rf"prices\.{place}.*new version"):
        shop(PLACES[place](STORED[name])).digest()


def test_a_listener_does_not_hide_a_stored_callback() -> None:
    adapter = shop(lambda prices: prices.rules.append(double))
    adapter.machine.prices.rules.insert(0, print)
    with pytest.raises(StateNotSaved, match=r"prices\.rules holds a callback that a command may have stored"):
        adapter.digest()


class Application:
    IS_VERBOSE = False

    def __init__(self) -> None:
        self.made = lambda price: None

    def __enter__(self) -> Any:
        return lambda price: None

    def count(self) -> None: ...


class Callback(Application):
    def __call__(self, price: object) -> None: ...


class Service:
    def on_change(self, price: object) -> None: ...


APPLICATION = Application()
del APPLICATION.made


def notify(prices: Prices) -> None:
    """A command that calls each listener, and uses much of what a program may attach."""
    names = []
    names.append(double(prices.base))
    print(end="")
    LOG.debug("%s", sorted(names, key=lambda name: -name))
    list(map(partial(operator.add, 1), names))
    for listener in (*prices.rules, *prices.named.values(), prices.on_change, getattr(prices, "further", None)):
        if listener:
            listener(prices.base)
    for listener in prices.by_event["unheard"]:
        listener(prices.base)
    for listener in prices.by_event.get("a", ()):
        listener(prices.base)
    if prices.by_event["tested"] or Application.IS_VERBOSE:
        APPLICATION.count()
    further = prices.by_event["named"]
    _ = [each(0) for each in further + prices.by_event["copied"].copy() + prices.by_event["sliced"][:]]
    prices.emitter.emit("unheard")


LISTENERS = {
    "lambda": lambda: lambda price: None,
    "function": lambda: triple,
    "function that commands call": lambda: double,
    "cached function": lambda: cached,
    "closure": lambda: adding(1),
    "built-in": lambda: print,
    "partial": lambda: partial(print, "price"),
    "method with the attribute's name": lambda: Service().on_change,
    "from the constructor of a class that commands use": lambda: Application().made,
    "from its context manager": lambda: APPLICATION.__enter__(),
    "in a closure of a library": lambda: library_closure(triple),
    "object": Half,
    "object of a subclass of a class that commands use": Callback,
    "list": lambda: [].append,
    "queue": lambda: queue.Queue().put,
    "asyncio": lambda: asyncio.Queue().put_nowait,
    "logger": lambda: LOG.debug,
}


@pytest.mark.parametrize("place", PLACES)
@pytest.mark.parametrize("name", LISTENERS)
def test_a_listener_of_the_program_does_not_fail_the_snapshot(name: str, place: str, caplog) -> None:
    adapter = shop(notify)
    PLACES[place](lambda _: LISTENERS[name]())(adapter.machine.prices)
    call(adapter, adapter.cls.run)
    assert loaded(adapter.snapshot(), adapter.cls).digest() == adapter.digest()
    assert caplog.messages == []


def test_the_program_may_give_its_listeners_another_collection_and_share_it() -> None:
    adapter = shop(notify)
    prices = adapter.machine.prices
    prices.rules = prices.by_event["a"] = prices.emitter.handlers["a"] = (print,)
    adapter.digest()
    prices.named = prices.emitter.handlers = {"a": [print]}
    adapter.digest()


def test_a_partial_is_a_listener_if_commands_make_none() -> None:
    adapter = shop(lambda prices: sorted([1], key=double))
    adapter.machine.prices.on_change = partial(double, 1)
    adapter.digest()


def test_a_library_closure_without_a_function_of_the_program_is_within_reach() -> None:
    adapter = shop(lambda prices: functools.reduce(max, [1]))
    adapter.machine.prices.on_change = library_closure(abs)
    with pytest.raises(StateNotSaved, match="callback"):
        adapter.digest()


def test_a_method_that_only_the_program_calls_may_create_a_listener() -> None:
    adapter, seen = shop(lambda prices: [rule(5) for rule in prices.rules]), []
    adapter.machine.prices.watch(seen)
    call(adapter, adapter.cls.run)
    adapter.digest()
    assert seen == [5]


def test_a_listener_that_a_command_could_store_works_in_the_advised_property() -> None:
    @dataclass
    class Watched(Prices):
        @functools.cached_property
        def listeners(self) -> list[object]:
            return []

    class Shop(Machine):
        prices: Watched = Watched()

        @command
        def sort(self) -> list[int]:
            return sorted([1], key=double)

    adapter = exact(Shop)
    call(adapter, Shop.sort)
    adapter.machine.prices.listeners.append(double)
    adapter.digest()
    adapter.machine.prices.rules.append(double)
    with pytest.raises(StateNotSaved, match=r"listener.*cached_property"):
        adapter.digest()


def drain(prices: Prices) -> None:
    prices.by_event["mail"].append(1)
    prices.by_event["mail"].pop()


def drain_by_name(prices: Prices) -> None:
    mail = prices.by_event["mail"]
    mail.append(1)
    mail.pop()


def look_up(prices: Prices) -> None:
    prices.by_event["mail"]


EMPTY_GROUPS = {
    "lookup": look_up,
    "counted": lambda prices: prices.by_event["mail"] or len(prices.by_event),
    "drained by name": drain_by_name,
    "assignment": lambda prices: prices.by_event.update(mail=[]),
    "drained": drain,
    "inside an object": lambda prices: prices.emitter.handlers["mail"].clear(),
}


@pytest.mark.parametrize("name", EMPTY_GROUPS)
def test_an_empty_group_that_a_command_has_made_in_a_defaultdict_fails_the_snapshot(name: str) -> None:
    with pytest.raises(StateNotSaved, match="has the key 'mail' with the default value"):
        shop(EMPTY_GROUPS[name]).digest()


def test_the_empty_groups_beside_a_listener_are_no_data() -> None:
    adapter = shop(EMPTY_GROUPS["lookup"])
    adapter.machine.prices.by_event["change"].append(print)
    adapter.digest()


def test_a_partial_of_post_init_in_the_first_state_is_saved() -> None:
    @dataclass
    class Fee:
        def __post_init__(self) -> None:
            self.rule = partial(operator.add, 0)

    class Fees(Machine):
        fee: Fee = Fee()

    adapter = exact(Fees)
    call(adapter, Fees.upgrade)
    adapter.digest()
    assert adapter.flaw == ""


def test_a_semaphore_that_a_command_keeps_fails_the_snapshot() -> None:
    @dataclass
    class Room:
        def __post_init__(self) -> None:
            self.seats = threading.Semaphore(2)

    class Rooms(Machine):
        rooms: list[Room] = []

        @command
        def enter(self, stays: bool) -> None:
            self.rooms[:] = [Room()]
            self.rooms[0].seats.acquire()
            if not stays:
                self.rooms[0].seats.release()

    adapter = exact(Rooms)
    call(adapter, Rooms.enter, False)
    adapter.digest()
    call(adapter, Rooms.enter, True)
    with pytest.raises(StateNotSaved, match=r"rooms\[0\]\.seats is acquired"):
        adapter.digest()


def test_a_callback_of_the_version_before_still_fails_the_snapshot_after_the_upgrade() -> None:
    old = shop(lambda prices: prices.rules.append(double))

    class New(old.cls):
        machine_previous = old.cls
        run = None

    adapter = exact(New)
    adapter.apply(1, old.encode(old.cls.run, (), {}))
    call(adapter, New.upgrade)
    with pytest.raises(StateNotSaved, match="callback"):
        adapter.digest()


def test_an_own_dump_that_calls_super_is_checked_too() -> None:
    class Own(Machine):
        prices: Prices = field(default_factory=Prices)

        @command
        def add(self) -> None:
            self.prices.rules.append(double)

        def dump(self) -> Any:
            return super().dump()

        def load(self, piece: bytes) -> None:
            super().load(piece)

    adapter = exact(Own)
    call(adapter, Own.add)
    with pytest.raises(StateNotSaved, match="callback"):
        adapter.digest()


def test_a_lazy_import_counts_once_a_command_has_used_it(tmp_path, monkeypatch) -> None:
    """Until then, its proxy refers to all builtins, with which a command could find any listener."""
    (tmp_path / "late_rules.py").write_text("def free(price): return 0")
    monkeypatch.syspath_prepend(tmp_path)
    names = {"__name__": __name__, "is_due": False}
    exec("lazy from late_rules import free\nbody = lambda prices: is_due and prices.rules.append(free)", names)
    adapter = shop(names["body"])
    adapter.machine.prices.on_change = adding(1)
    adapter.digest()
    names["is_due"] = True
    call(adapter, adapter.cls.run)
    del sys.modules["late_rules"]
    with pytest.raises(StateNotSaved, match=r"prices\.rules holds a callback"):
        adapter.digest()
