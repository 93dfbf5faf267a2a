"""Data in an undeclared attribute is never dropped: a snapshot fails, and a copy keeps it."""

import array
import asyncio
import hashlib
import io
import itertools
import logging
import queue
import random
import re
import sqlite3
import struct
import threading
import weakref
from collections import Counter, OrderedDict, defaultdict, deque
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field, make_dataclass
from decimal import Decimal
from functools import cache, cached_property, partial
from pathlib import Path
from types import MappingProxyType, SimpleNamespace
from typing import Any, NamedTuple

import msgspec
import pytest

from raftnode.embedded import CommandFailed, Machine, command
from raftnode.embedded.adapter import Adapter
from raftnode.embedded.fields import ITEMS_AT_ONCE
from raftnode.machine.errors import StateNotSaved
from raftnode.wire.calls import EXACT_LEVEL
from tests.embedded.adapters import box, call, exact, loaded
from tests.embedded.samples import Array

at_each_level = pytest.mark.parametrize("level", [1, EXACT_LEVEL])


def holding(kind: Any, value: object, level: int = EXACT_LEVEL) -> Adapter:
    """Return an adapter whose field `value` has this type."""
    default = msgspec.field(default_factory=kind)
    adapter = Adapter(msgspec.defstruct("Holder", [("value", kind, default)], bases=(Machine,))())
    adapter.raise_level(level)
    call(adapter, Machine.upgrade)
    adapter.machine.value = value
    return adapter


def with_attribute(make: Callable[[Any], object], *, frozen: bool = False) -> Any:
    @dataclass(frozen=frozen)
    class Record:
        name: str = "a"

        def __post_init__(self) -> None:
            object.__setattr__(self, "_extra", make(self))

        def method(self) -> None: ...

    return Record


@dataclass
class Plain:
    name: str = "a"


@dataclass
class WithDefault(Plain):
    note = None


class PrivateSlot:
    __slots__ = ("__note",)
    note = property(lambda self: self.__note, lambda self, value: setattr(self, "_PrivateSlot__note", value))


@dataclass(slots=True)
class Slotted(PrivateSlot):
    name: str = "a"


@dataclass
class Reset(Plain):
    note: list[int] = field(init=False, compare=False)

    def __post_init__(self) -> None:
        self.note = []


@dataclass
class Uncomparable(Plain):
    def __post_init__(self) -> None:
        self.array, self.lock = Array(), threading.Lock()


class Open(msgspec.Struct, dict=True):
    name: str = "a"


class Pair(NamedTuple):
    name: str = "a"


def subclass(base: type) -> type:
    return type("Sub", (base,), {})


OWNERS = {
    **{cls.__name__: (cls, cls) for cls in (Plain, WithDefault, Slotted, Reset, Uncomparable, Open, subclass(Pair))},
    "list": (list[int], subclass(list)),
    "set": (set[int], subclass(set)),
    "tuple": (tuple[int, ...], subclass(tuple)),
    "defaultdict": (dict[int, int], subclass(defaultdict)),
    "long Counter": (dict[int, int], lambda: Counter(range(ITEMS_AT_ONCE + 1))),
}


def noted(owner: str) -> tuple[Any, Any]:
    kind, make = OWNERS[owner]
    value = make()
    value.note = [5]
    return kind, value


@at_each_level
@pytest.mark.parametrize("owner", OWNERS)
def test_an_attribute_that_a_command_has_set_fails_the_snapshot(owner: str, level: int) -> None:
    kind, value = noted(owner)
    with pytest.raises(StateNotSaved, match=r"value\['x'\]\[0\]\.\w*note"):
        list(holding(dict[str, list[kind]], {"x": [value]}, level).snapshot())
    with pytest.raises(StateNotSaved, match=r"value\.\w*note"):
        list(holding(kind, value, level).snapshot())


class Tally:
    """Neither its text nor `==` shows its content."""

    def __init__(self) -> None:
        self.items, self.lock = [], threading.RLock()

    def __repr__(self) -> str:
        return "Tally()"

    @cached_property
    def size(self) -> int:
        return len(self.items)


def closure() -> Callable[[], None]:
    items = []
    return lambda: items.append(5)


CHANGES = {
    "list": (list, lambda it: it.append(5)),
    "removal": (lambda: {1, 2}, set.pop),
    "other key": (lambda: {1: 0}, lambda it: it.update({2: it.pop(1)})),
    "number": (lambda: [0], lambda it: it.__setitem__(0, 5)),
    "order": (lambda: OrderedDict(a=1, b=1), lambda it: it.move_to_end("a")),
    "deque": (deque, lambda it: it.append(5)),
    "bytearray": (bytearray, lambda it: it.append(5)),
    "array": (lambda: array.array("i"), lambda it: it.append(5)),
    "object": (Tally, lambda it: it.items.append(5)),
    "no comparison": (Array, lambda it: setattr(it, "a", 5)),
    "namespace": (lambda: SimpleNamespace(a=1), lambda it: delattr(it, "a")),
    "random": (lambda: random.Random(1), random.Random.random),
    "count": (itertools.count, next),
    "buffer": (io.StringIO, lambda it: it.write("5")),
    "hash": (hashlib.sha256, lambda it: it.update(b"5")),
    "queue": (queue.Queue, lambda it: it.put(5)),
    "simple queue": (queue.SimpleQueue, lambda it: it.put(5)),
    "event": (threading.Event, threading.Event.set),
    "closure": (closure, lambda it: it()),
}


@at_each_level
@pytest.mark.parametrize("name", CHANGES)
def test_an_attribute_of_post_init_fails_the_snapshot_once_it_has_changed(name: str, level: int) -> None:
    make, change = CHANGES[name]
    cls = with_attribute(lambda _: make())
    adapter = holding(list[cls], [cls()], level)
    assert loaded(adapter.snapshot(), adapter.cls).machine == adapter.machine
    change(adapter.machine.value[0]._extra)
    with pytest.raises(StateNotSaved, match=r"value\[0\]\._extra"):
        list(adapter.snapshot())


HARMLESS = {
    "derived": (lambda self: (self.name.upper(), float("nan"), Decimal("NaN"), re.compile("a"), object()), repr),
    "held lock": (lambda _: threading.Lock(), lambda it: it.acquire()),
    "condition": (lambda _: threading.Condition(), lambda it: it.acquire()),
    "asyncio": (lambda _: asyncio.Lock(), lambda it: asyncio.run(it.acquire())),
    "logger": (lambda _: logging.LoggerAdapter(logging.getLogger("a")), lambda it: it.debug("")),
    "executor": (lambda _: ThreadPoolExecutor(), repr),
    "path": (lambda self: Path(self.name), hash),
    "cycles": (lambda self: [self, weakref.ref(self), self.method, lambda: self], repr),
    "proxy": (lambda self: MappingProxyType({self.name: 1}), repr),
    "cached function": (lambda _: cache(lambda: 1), lambda it: it()),
    "cached property": (lambda _: Tally(), lambda it: it.size),
    "view": (lambda self: {self.name: 1}.keys(), list),
    "format": (lambda _: struct.Struct("i"), repr),
    "empty queue": (lambda _: queue.SimpleQueue(), repr),
    "index that a reader has used": (lambda _: defaultdict(list), lambda it: it["a"]),
}


@at_each_level
@pytest.mark.parametrize("name", HARMLESS)
def test_an_attribute_without_own_data_stops_neither_a_snapshot_nor_a_call(name: str, level: int) -> None:
    make, use = HARMLESS[name]
    record = with_attribute(make)()
    use(record._extra)
    adapter, cls = holding(list[type(record)], [record], level), box(type(record))
    assert loaded(adapter.snapshot(), adapter.cls).machine.value == [record]
    assert call(exact(cls), cls.put, record) == record


def test_an_attribute_with_the_default_of_its_class_is_saved() -> None:
    adapter = holding(WithDefault, WithDefault())
    adapter.machine.value.note = None
    assert loaded(adapter.snapshot(), adapter.cls).machine.value.note is None


def test_a_held_lock_causes_no_warning(caplog) -> None:
    record = with_attribute(lambda _: threading.Lock())()
    with record._extra:
        holding(list[type(record)], [record]).digest()
    assert caplog.messages == []


@pytest.mark.parametrize("container", [list, set])
def test_a_frozen_item_is_checked_as_it_was_when_the_snapshot_began(container: Any) -> None:
    record = with_attribute(lambda _: [], frozen=True)()
    record._extra.append(5)
    snapshot = holding(container[type(record)], container([record])).snapshot()
    record._extra.clear()
    with pytest.raises(StateNotSaved):
        list(snapshot)


@pytest.mark.parametrize("owner", OWNERS)
def test_a_rollout_and_a_migration_get_the_data_and_can_declare_it(owner: str) -> None:
    kind, value = noted(owner)
    old = box(kind)

    class New(Machine):
        machine_previous = old
        notes: list[int] = []

        def migrate(self, previous: Any) -> None:
            self.notes = [previous.values[0].note.pop()]

    adapter = exact(New)
    adapter.apply(1, exact(old).encode(Machine.upgrade, (), {}))
    adapter._state.values.append(value)
    assert adapter.machine.notes == [5]
    call(adapter, New.upgrade)
    assert loaded(adapter.snapshot(), New).machine.notes == [5]


@dataclass
class Account:
    def __post_init__(self) -> None:
        self.payments, self.lock = [], threading.Lock()


class Bank(Machine):
    accounts: dict[str, Account] = {}

    @command
    def pay(self, amount: int) -> None:
        self.accounts.setdefault("x", Account()).payments.append(amount)

    @command
    def total(self) -> int:
        return sum(self.accounts["x"].payments)

    @command
    def remember(self) -> None:
        self._note = 5


def test_a_direct_call_reads_the_data_and_cannot_change_it() -> None:
    adapter = exact(Bank)
    call(adapter, Bank.pay, 5)
    with pytest.raises(TypeError, match="is a command"):
        adapter.machine.pay(1)
    assert adapter.machine.total() == 5


def test_a_command_cannot_add_an_attribute_to_the_machine() -> None:
    with pytest.raises(AttributeError):
        call(exact(Bank), Bank.remember)


def test_an_argument_is_refused_if_the_command_would_find_its_attribute_empty() -> None:
    cls, account = box(Account), Account()
    account.payments.append(5)
    with pytest.raises(TypeError, match=r"value\.payments"):
        call(exact(cls), cls.put, account)


def test_a_list_in_the_body_of_a_nested_class_causes_a_warning() -> None:
    @dataclass
    class Shared:
        pair: Pair
        payments = []

    (warning,) = exact(box(Shared)).warnings()
    assert "Shared.payments" in warning


class Slots:
    __slots__ = ("application", "notes")


class Notes(Slots, Machine):
    def __post_init__(self) -> None:
        self.notes = []

    @command
    def add(self, note: int) -> None:
        self.notes.append(note)


def test_data_in_a_slot_of_the_machine_fails_the_snapshot_unless_the_program_has_passed_it_in() -> None:
    machine = Notes()
    machine.application = "local"
    adapter = Adapter(machine)
    call(adapter, Notes.upgrade)
    adapter.digest()
    call(adapter, Notes.add, 5)
    with pytest.raises(StateNotSaved, match="notes has data"):
        adapter.digest()


@pytest.mark.parametrize("namespace", [{}, {"migrate": lambda self, previous: Machine.migrate(self, previous)}])
def test_an_upgrade_keeps_a_slot_of_the_machine(namespace: dict) -> None:
    adapter = exact(msgspec.defstruct("New", [], bases=(Notes,), namespace={"machine_previous": Notes, **namespace}))
    adapter.apply(1, exact(Notes).encode(Notes.add, (5,), {}))
    assert call(adapter, Machine.upgrade) == 2
    assert adapter.machine.notes == [5]


class Listener:
    def __init__(self) -> None:
        self.seen = [5]

    def notify(self) -> None: ...


class Relay:
    def __init__(self, target: object) -> None:
        self.target = target

    def __call__(self) -> None: ...


@dataclass(frozen=True)
class Discount:
    percent: int = 5

    def __call__(self) -> None: ...


@dataclass
class Words:
    words: list[str] = field(default_factory=list)

    def __post_init__(self) -> None:
        self._by_letter, self._steps = {}, None
        for word in self.words:
            self._by_letter.setdefault(word[0], set()).add(word)

    def remove(self, word: str) -> None:
        self.words.remove(word)
        self._by_letter[word[0]].discard(word)


LISTENER, DISCOUNT = Listener(), Discount()
CALLBACKS = {
    "built-in": print,
    "closure": closure(),
    "method": LISTENER.notify,
    "built-in method": [5].append,
    "partial": partial(print, 5),
    "cached function": cache(closure),
    "object": Relay(print),
    "object without targets": Relay([]),
    "weak method": weakref.WeakMethod(LISTENER.notify),
    "weak listener": weakref.ref(LISTENER),
    "dead reference": weakref.ref(Listener()),
}
NO_DATA = {
    **{name: (list, [callback]) for name, callback in CALLBACKS.items()},
    "set": (set, {print, len}),
    "tuple": (tuple, (print,)),
    "by name": (dict, {"a": print}),
    "by event": (lambda: {"a": []}, {"a": [print], "b": [len]}),
    "by event, after a reader": (lambda: defaultdict(list), defaultdict(list, a=[print], b=[])),
    "as keys": (dict, {print: None}),
    "WeakSet": (weakref.WeakSet, weakref.WeakSet([LISTENER, closure])),
    "weak values": (weakref.WeakValueDictionary, weakref.WeakValueDictionary(a=LISTENER)),
    "weak keys": (weakref.WeakKeyDictionary, weakref.WeakKeyDictionary({LISTENER: print})),
    "in place of None": (lambda: None, print),
    "list in place of None": (lambda: None, [print]),
    "in place of a default": (closure, print),
    "beside a default": (lambda: [closure()], [closure(), print]),
    "beside restored data": (lambda: [5], [5, print]),
    "inside an object": (lambda: SimpleNamespace(handlers=[]), SimpleNamespace(handlers=[print])),
}
DATA = {
    "beside a callback": (list, [print, 5]),
    "in a pair with a callback": (list, [(5, print)]),
    "in a group with a callback": (dict, {"a": [print, 5]}),
    "under a callback": (dict, {print: 5}),
    "under a listener": (weakref.WeakKeyDictionary, weakref.WeakKeyDictionary({LISTENER: 5})),
    "beside an empty group": (dict, {"a": [], "b": {"c": [0]}}),
    "replaced by a callback": (lambda: 5, print),
    "removed beside a callback": (lambda: [5], [print, len]),
    "in a default beside a callback": (lambda: [partial(print, 1)], [partial(print, 5), len]),
    "callable dataclass": (list, [DISCOUNT]),
    "callable object": (list, [Relay(5)]),
    "class": (list, [int]),
    "weak record": (weakref.WeakSet, weakref.WeakSet([DISCOUNT])),
    "zero": (dict, {"a": 0}),
    "None": (dict, {"a": None}),
    "empty rows": (list, [[], []]),
    "empty row beside a callback": (dict, {"a": [print, []]}),
    "rooms": (dict, {"a": [], "b": deque()}),
    "trie": (dict, {"a": {"b": {}}}),
    "removed group": (lambda: {"a": []}, {}),
    "emptied group": (lambda: {"a": [1]}, {"a": [], "b": []}),
    "groups that loading does not create": (lambda: None, {"a": []}),
    "empty group": (lambda: {"a": {1}}, {"b": set(), "a": {1}}),
    "nested groups": (lambda: {"a": {"x": [1]}}, {"a": {"x": [1], "y": []}, "b": {"z": []}}),
    "nested counts": (
        lambda: defaultdict(Counter, b=Counter(x=1)),
        defaultdict(Counter, a=Counter(x=0), b=Counter(x=1)),
    ),
    "defaultdict of queues": (lambda: defaultdict(deque, a=deque([1])), defaultdict(deque, a=deque([1]), b=deque())),
    "empty group beside a callback": (lambda: {"a": []}, {"a": [print], "b": [len], "c": []}),
    "nested group beside a callback": (dict, {"a": {"done": print, "queue": deque()}}),
    "group beside a callback in place of None": (lambda: None, {"done": print, "queue": deque()}),
    "group in a callable object": (list, [Relay({"a": []})]),
    "group under a listener": (weakref.WeakKeyDictionary, weakref.WeakKeyDictionary({LISTENER: []})),
    "empty weak group": (dict, {"a": weakref.WeakSet()}),
}


def replaced(make: Callable[[], object], extra: object) -> Any:
    record = with_attribute(lambda _: make())()
    record._extra = extra
    return record


@at_each_level
@pytest.mark.parametrize("name", NO_DATA)
def test_callbacks_do_not_fail_the_snapshot(name: str, level: int) -> None:
    record = replaced(*NO_DATA[name])
    adapter = holding(list[type(record)], [record], level)
    restarted = loaded(adapter.snapshot(), adapter.cls)
    assert restarted.machine.value == [record]
    assert restarted.digest() == adapter.digest()


@pytest.mark.parametrize("name", NO_DATA)
def test_a_listener_causes_no_warning(name: str, caplog) -> None:
    record = replaced(*NO_DATA[name])
    holding(list[type(record)], [record]).digest()
    assert caplog.messages == []


@at_each_level
@pytest.mark.parametrize("name", DATA)
def test_empty_groups_and_data_among_callbacks_fail_the_snapshot(name: str, level: int) -> None:
    record = replaced(*DATA[name])
    with pytest.raises(StateNotSaved, match=r"value\[0\]\._extra"):
        holding(list[type(record)], [record], level).digest()


def test_a_method_that_stands_for_the_state_of_its_object_fails_the_snapshot() -> None:
    record = with_attribute(lambda self: self.method)()
    record._extra = record.__post_init__
    with pytest.raises(StateNotSaved):
        holding(type(record), record).digest()


@pytest.mark.parametrize("wrap", [lambda method: method, lambda method: {"undo": [partial(method, 5)]}])
@pytest.mark.parametrize("is_of_field", [False, True])
def test_a_method_of_the_state_itself_is_no_callback(wrap: Callable[[Any], object], is_of_field: bool) -> None:
    """A command has stored it, as the next step or as an undo."""
    record = Words(["fig"])
    record._steps = wrap(record.words.remove if is_of_field else record.remove)
    with pytest.raises(StateNotSaved, match=r"value\._steps"):
        holding(Words, record).digest()


@at_each_level
def test_a_drained_queue_fails_the_snapshot_although_post_init_reads_a_field(level: int) -> None:
    @dataclass
    class Broker:
        limit: int = 100

        def __post_init__(self) -> None:
            assert self.limit > 0
            self._queues = {}

    broker = Broker()
    broker._queues["mail"] = deque()
    with pytest.raises(StateNotSaved, match=r"value\._queues"):
        holding(Broker, broker, level).digest()


@pytest.mark.parametrize("words", [["fig"], ["fig", "plum"]])
def test_an_index_with_an_empty_group_fails_the_snapshot_and_the_error_shows_the_property(words: list[str]) -> None:
    record = Words(words.copy())
    record.remove("fig")
    with pytest.raises(StateNotSaved, match=r"value\._by_letter .*@functools\.cached_property def "):
        holding(Words, record).digest()


@dataclass
class CachedWords:
    words: list[str] = field(default_factory=list)

    @cached_property
    def _by_letter(self) -> dict[str, set[str]]:
        index = {}
        for word in self.words:
            index.setdefault(word[0], set()).add(word)
        return index

    def remove(self, word: str) -> None:
        self.words.remove(word)
        vars(self).pop("_by_letter", None)


@at_each_level
def test_an_index_in_a_cached_property_is_the_same_after_loading(level: int, caplog) -> None:
    record = CachedWords(["fig", "pear", "plum"])
    adapter = holding(CachedWords, record, level)
    assert record._by_letter["f"] == {"fig"}
    record.remove("fig")
    assert record._by_letter == {"p": {"pear", "plum"}}
    restarted = loaded(adapter.snapshot(), adapter.cls)
    for each in (adapter, restarted):
        each.machine.value.remove("pear")
        assert each.machine.value._by_letter == {"p": {"plum"}}
    assert restarted.digest() == adapter.digest()
    assert caplog.messages == []


def test_a_callback_in_a_slot_does_not_fail_the_snapshot() -> None:
    record = Slotted()
    record.note = print
    holding(Slotted, record).digest()
    adapter = exact(Notes)
    call(adapter, Notes.upgrade)
    adapter.machine.application = print
    adapter.machine.notes.append(print)
    adapter.digest()


def test_a_slot_that_the_program_has_passed_in_may_have_its_callback_but_no_data_of_a_command() -> None:
    machine = Notes()
    machine.notes.append(print)
    adapter = Adapter(machine)
    call(adapter, Notes.upgrade)
    adapter.digest()
    call(adapter, Notes.add, 5)
    with pytest.raises(StateNotSaved, match=r"Notes\.notes is no field"):
        adapter.digest()


@pytest.mark.parametrize(("name", "init"), [("groups", True), ("groups", False), ("_groups", True), ("_groups", False)])
def test_an_empty_group_of_a_field_is_data(name: str, init: bool) -> None:
    fields = [(name, dict[str, list[int]], field(default_factory=dict, init=init, compare=False))]
    record = make_dataclass(
        "Record", fields, namespace={"__post_init__": lambda self: setattr(self, name, {"b": [1]})}
    )()
    getattr(record, name)["a"] = []
    with pytest.raises(StateNotSaved):
        holding(type(record), record).digest()


def test_the_marker_of_pydantic_1_does_not_fail_the_snapshot() -> None:
    """The `__init__()` of its dataclasses sets the marker, and loading does not call that."""
    adapter = holding(Plain, Plain())
    adapter.machine.value.__pydantic_initialised__ = True
    adapter.digest()
    adapter.machine.value._note = 5
    with pytest.raises(StateNotSaved, match=r"value\._note"):
        adapter.digest()


def test_a_direct_call_reads_a_state_with_a_callback() -> None:
    adapter = exact(Bank)
    call(adapter, Bank.pay, 5)
    adapter.machine.accounts["x"].payments[:] = []
    adapter.machine.accounts["x"].on_change = print
    assert adapter.machine.total() == 0


@pytest.mark.parametrize(("make", "extra"), [(dict, {"total": 5}), (int, 5), (lambda: {"a": [1]}, {"a": [5]})])
def test_an_argument_is_refused_if_its_private_attribute_would_change(make: Any, extra: object) -> None:
    record = replaced(make, extra)
    cls = box(type(record))
    with pytest.raises(TypeError, match=r"value\._extra"):
        call(exact(cls), cls.put, record)


@pytest.mark.parametrize(("make", "extra"), [(lambda: None, 5), (int, 5), (str, "a"), (list, [5])])
def test_a_result_is_refused_if_its_attribute_would_change(make: Any, extra: object) -> None:
    record = replaced(make, extra)

    class Source(Machine):
        @command
        def get(self) -> type(record):
            return record

    with pytest.raises(CommandFailed, match=r"value\._extra"):
        call(exact(Source), Source.get)


def test_a_conversion_inside_an_argument_causes_no_warning() -> None:
    adapter = exact(cls := box(Words))
    assert call(adapter, cls.put, Words(("fig",))) == Words(["fig"])
    assert adapter.warnings() == []


def test_an_argument_may_have_a_listener() -> None:
    record = replaced(list, [print])
    cls = box(type(record))
    assert call(exact(cls), cls.put, record) == record


def test_the_default_of_a_parameter_does_not_keep_its_class_from_starting() -> None:
    record = replaced(int, 5)

    class Old(Machine):
        @command
        def name(self, of: type(record) = record) -> str:
            return of.name

    assert call(exact(Old), Old.name) == "a"


class Closing(sqlite3.Connection):
    def __del__(self) -> None:
        self.close()


def shared_row() -> list[list[int]]:
    return 2 * [[]]


SAME_DATA = {
    "order": (lambda: {1: 1, 2: 2}, lambda: {2: 2, 1: 1}, "another order"),
    "type": (lambda: 1, lambda: True, "type bool, but int"),
    "digits": (lambda: Decimal("1.5"), lambda: Decimal("1.50"), "1.50"),
    "sign": (lambda: 0.0, lambda: -0.0, "-0.0"),
    "limit": (deque, lambda: deque(maxlen=2), "maxlen"),
    "factory": (lambda: defaultdict(int), lambda: defaultdict(list), "default_factory"),
    "one object": (lambda: [[], []], shared_row, "same object"),
    "two objects": (shared_row, lambda: [[], []], "same object"),
    "generator": (lambda: (each for each in "ab"), None, "hides its content"),
    "cycle": (lambda: itertools.cycle("ab"), None, "hides its content"),
    "database": (lambda: sqlite3.connect(":memory:", factory=Closing), None, "hides its content"),
}


@pytest.mark.parametrize("name", SAME_DATA)
def test_any_other_difference_in_an_attribute_fails_the_snapshot(name: str) -> None:
    make, make_live, reason = SAME_DATA[name]
    record = replaced(make, (make_live or make)())
    with pytest.raises(StateNotSaved, match=rf"value\[0\]\._extra.*{reason}.*new version"):
        holding(list[type(record)], [record]).digest()
