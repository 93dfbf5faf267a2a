"""Data that a command keeps outside the fields fails the snapshot. What the program keeps there does not."""

import hashlib
import itertools
import queue
import random
from collections import defaultdict
from collections.abc import Callable
from dataclasses import dataclass, field
from functools import partial
from typing import Any, ClassVar

import msgspec
import pytest

from raftnode.embedded import Machine, command
from raftnode.embedded.adapter import Adapter
from raftnode.machine.errors import StateNotSaved
from raftnode.testing import check_machine
from raftnode.wire.calls import EXACT_LEVEL
from tests.embedded.adapters import box, call, exact, loaded


@dataclass
class Stats:
    total: int = 0


class Numbers:
    def __init__(self) -> None:
        self.last = 0

    def next(self) -> None:
        self.last += 1


class Subscriber:
    def __init__(self) -> None:
        self.seen = []

    def put(self, item: int) -> None:
        self.seen.append(item)


def store(body: Callable[[Any, Any], object]) -> tuple[Adapter, Any]:
    """Return a started machine whose command `run` calls `body(machine, Order)`, and the class Order."""

    @dataclass
    class Order:
        stats: Stats = field(default_factory=Stats)
        number: ClassVar[int] = 0
        is_live: ClassVar[bool] = False
        SEEN: ClassVar[dict[str, list[Any]]] = {"a": []}
        buffer: ClassVar[bytearray] = bytearray()
        totals: ClassVar[Stats] = Stats()
        ids: ClassVar[Any] = itertools.count()
        dice: ClassVar[Any] = random.Random(1)
        options: ClassVar[dict[str, Any]] = {"verbose": False}
        first = None

    class Slots:
        __slots__ = ("count", "outbox")

    class Store(Slots, Machine):
        orders: list[Order] = []
        subscribers: ClassVar[list[Any]] = []
        numbers = Numbers()

        @command
        def run(self) -> None:
            body(self, Order)

    machine = Store()
    machine.count, machine.outbox = 0, []
    adapter = Adapter(machine)
    adapter.raise_level(EXACT_LEVEL)
    call(adapter, Store.upgrade)
    return adapter, Order


def count_orders(machine: Any, order: Any) -> None:
    order.number += 1


def retype(machine: Any, order: Any) -> None:
    order.is_live = 0


def count_in_slot(machine: Any, order: Any) -> None:
    machine.count += 1


def add_attribute(machine: Any, order: Any) -> None:
    type(machine).further = 5


CHANGES = {
    "Order.number": count_orders,
    "Order.is_live": retype,
    "Order.SEEN": lambda _, order: order.SEEN["a"].append(5),
    "Order.buffer": lambda _, order: order.buffer.append(5),
    "Order.totals": lambda _, order: setattr(order.totals, "total", 5),
    "Order.ids": lambda _, order: next(order.ids),
    "Order.SEEN, an object": lambda _, order: order.SEEN.update(b=Subscriber()),
    "Order.SEEN, None": lambda _, order: order.SEEN.update(b=None),
    "Order.SEEN, an empty group": lambda _, order: order.SEEN.update(b=[]),
    "Order.number, by name": lambda _, order: setattr(order, "number", 1),
    "Order.first": lambda _, order: setattr(order, "first", Subscriber()),
    "Order.options": lambda _, order: order.options.update(verbose=True),
    "Order.dice": lambda _, order: order.dice.random(),
    "Store.numbers": lambda machine, _: machine.numbers.next(),
    "Store.further": add_attribute,
    "Store.subscribers": lambda machine, _: machine.subscribers.append(partial(max, 5)),
    "Store.count": count_in_slot,
    "Store.outbox": lambda machine, _: machine.outbox.append(5),
}


@pytest.mark.parametrize("place", CHANGES)
def test_a_command_that_changes_a_class_attribute_or_a_slot_fails_the_snapshot(place: str) -> None:
    adapter, _ = store(CHANGES[place])
    call(adapter, adapter.cls.run)
    with pytest.raises(StateNotSaved, match=f"{place.partition(',')[0]} is no field.*new version"):
        adapter.digest()


def test_the_program_may_keep_its_listeners_and_flags_there() -> None:
    def notify(machine: Any, order: Any) -> None:
        for each in machine.subscribers + machine.outbox if order.is_live else ():
            (each if callable(each) else each.put)(5)
        if order.options["verbose"]:
            machine.application.next()

    adapter, order = store(notify)
    seen, waiting = [], queue.Queue()
    order.is_live = order.options["verbose"] = True
    adapter.cls.application = Numbers()
    order.SEEN["b"] = [5]
    adapter.machine.subscribers.extend([lambda it: seen.append(it), waiting, Subscriber()])
    adapter.machine.outbox.append(seen.append)
    call(adapter, adapter.cls.run)
    adapter.machine.outbox.append(("a label", print))
    adapter.digest()
    assert (seen, waiting.get_nowait()) == ([5, 5], 5)


def test_a_class_attribute_and_the_first_state_may_have_cycles() -> None:
    @dataclass
    class Ring:
        nodes: ClassVar[list[object]] = []

        def __post_init__(self) -> None:
            self.neighbors = [self]

    class Rings(Machine):
        ring: Ring = Ring()

    Ring.nodes.append(Ring.nodes)
    adapter = exact(Rings)
    call(adapter, Rings.upgrade)
    assert loaded(adapter.snapshot(), Rings).digest() == adapter.digest()


def bank() -> type[Machine]:
    class Account(msgspec.Struct):
        stats: Stats = Stats()

    class Bank(Machine):
        accounts: list[Account] = []

        @command
        def open(self, is_shared: bool) -> None:
            self.accounts.append(Account() if is_shared else Account(Stats()))

        @command
        def pay_and_close(self) -> None:
            Account().stats.total += 20

    return Bank


@pytest.mark.parametrize("step", [("open", True), ("pay_and_close",)])
def test_a_shared_default_fails_the_snapshot_once_a_command_has_used_it(step: tuple[Any, ...]) -> None:
    adapter = exact(cls := bank())
    call(adapter, cls.open, False)
    adapter.digest()
    call(adapter, getattr(cls, step[0]), *step[1:])
    with pytest.raises(StateNotSaved, match=r"default of Account\.stats.*default_factory.*new version"):
        adapter.digest()


@dataclass
class Unannotated:
    payments = []


@dataclass(init=False)
class Tagged:
    tags: list[int]

    def __init__(self, tags: list[int] = []) -> None:  # noqa: B006
        self.tags = tags


@dataclass
class Checksum:
    def __post_init__(self) -> None:
        self.hash = hashlib.sha256()


class Checked(Machine):
    checksum: Checksum = field(default_factory=Checksum)

    @command
    def read(self) -> None: ...


class Fees(Machine):
    fees: dict[str, int] = field(default_factory=lambda: defaultdict(lambda: 70))

    @command
    def fee(self, name: str) -> int:
        return self.fees[name]


@pytest.mark.parametrize(
    ("cls", "place"),
    [
        (bank(), r"Account\.stats"),
        (box(Unannotated), r"Unannotated\.payments"),
        (Fees, "fees has"),
        (box(Tagged), r"Tagged\.tags"),
        (Checked, "cannot be copied"),
    ],
)
def test_the_machine_check_and_a_node_report_the_flaw_of_a_class(cls: type[Machine], place: str) -> None:
    with pytest.raises(AssertionError, match=f"{place}.*new version") as raised:
        check_machine(cls)
    (warning,) = exact(cls).warnings()
    assert warning in str(raised.value)


@dataclass
class Book:
    orders: list[Stats] = field(default_factory=list)

    def __post_init__(self) -> None:
        self.index, self.notes = list(self.orders), []


class Books(Machine):
    before: list[Stats] = []
    books: list[Book] = []
    after: list[Stats] = []


LINKS = {
    "an index of an earlier field's object": (lambda m: m.before.extend(m.books[0].orders), True),
    "an index of a later field's object": (lambda m: m.after.extend(m.books[0].orders), False),
    "one book twice": (lambda m: m.books.append(m.books[0]), False),
    "the attribute of another book": (lambda m: setattr(m.books[0], "notes", m.books[1].notes), True),
    "a field": (lambda m: setattr(m.books[0], "notes", m.after), True),
    "a copy in the index": (lambda m: setattr(m.books[0], "index", [Stats()]), True),
}


@pytest.mark.parametrize("name", LINKS)
def test_an_attribute_that_shares_an_object_must_still_share_it_after_loading(name: str) -> None:
    link, fails = LINKS[name]
    adapter = exact(Books)
    call(adapter, Books.upgrade)
    adapter.machine.books += [Book([Stats()]), Book()]
    link(adapter.machine)
    if fails:
        with pytest.raises(StateNotSaved, match="object"):
            adapter.digest()
    else:
        machine = loaded(adapter.snapshot(), Books).machine
        assert all(book.index[0] is book.orders[0] for book in machine.books if book.orders)
