"""A value that cannot be kept exactly takes its annotated type if that loses nothing, and is refused otherwise."""

import dataclasses
from collections import defaultdict
from datetime import UTC, datetime, timedelta, tzinfo
from http import HTTPMethod, HTTPStatus
from typing import Any, NamedTuple
from uuid import UUID

import pytest

from raftnode.core.types import EntryKind, LogEntry
from raftnode.embedded import CommandFailed, Machine, command
from raftnode.embedded.adapter import Adapter
from raftnode.embedded.applying import ProgramMachine
from raftnode.machine.errors import StateNotSaved
from raftnode.machine.sessions.machine import encode_open_session, encode_write
from raftnode.machine.sessions.session import RESULT_OVERHEAD_BYTES
from tests.embedded.adapters import box, call, exact, loaded
from tests.embedded.samples import REPEATED, Array


@dataclasses.dataclass
class Item:
    name: str

    def __eq__(self, other: Any) -> bool:
        return self.name == other.name


@dataclasses.dataclass(eq=False)
class Gift(Item):
    tags: list[str]


class Sample(Item):
    """It has no further data."""


class Point(NamedTuple):
    x: int


class Lenient(dict):
    def __missing__(self, key: str) -> int:
        return 70


class Nameless(tzinfo):
    def utcoffset(self, at):
        return timedelta(0)


class Summer(Nameless):
    def utcoffset(self, at):
        return at and timedelta(hours=at.month // 6)


def noted() -> Item:
    item = Item("a")
    item.note = "fragile"
    return item


@dataclasses.dataclass
class Vector:
    size: int

    def __post_init__(self) -> None:
        self.array = Array()


EQUAL = [
    (str, HTTPMethod.GET, "GET"),
    (int, HTTPStatus.OK, 200),
    (float, HTTPStatus.OK, 200.0),
    (dict[str, set[int]], {HTTPMethod.GET: {HTTPStatus.OK}}, {"GET": {200}}),
    (tuple[str, datetime], (HTTPMethod.GET, REPEATED), ("GET", REPEATED)),
]
HARMLESS = [
    (Vector, Vector(1), Vector(1)),
    (datetime, datetime(2026, 1, 1, tzinfo=Nameless()), datetime(2026, 1, 1, tzinfo=UTC)),
]


def holding(kind: Any, *values: object) -> Adapter:
    adapter = exact(box(kind))
    call(adapter, Machine.upgrade)
    adapter.machine.values += values
    return adapter


@pytest.mark.parametrize(("kind", "value", "wanted"), EQUAL + HARMLESS)
def test_a_field_is_saved_with_one_warning_about_its_enums(kind: Any, value: object, wanted: object, caplog) -> None:
    live = holding(kind, value)
    digest, restarted = live.digest(), loaded(live.snapshot(), live.cls)
    assert ["values" in message for message in caplog.messages] == [True] * (kind not in (Vector, datetime))
    assert repr(restarted.machine.values) == repr([wanted])
    assert restarted.digest() == digest


@pytest.mark.parametrize(("kind", "value", "wanted"), [*EQUAL, *HARMLESS, (dict[str, int], defaultdict(lambda: 1), {})])
def test_an_argument_is_accepted(kind: Any, value: object, wanted: object) -> None:
    cls = box(kind)
    assert repr(call(exact(cls), cls.put, value)) == repr(wanted)


@pytest.mark.parametrize("value", [noted(), Gift("a", ["fragile"])])
def test_an_argument_that_would_lose_data_is_refused(value: Item) -> None:
    cls = box(Item)
    with pytest.raises(TypeError, match=r"value\.(note|tags) has data"):
        call(exact(cls), cls.put, value)


def test_an_attribute_without_a_comparison_stops_neither_a_snapshot_nor_the_switch_of_the_level() -> None:
    cls = box(Vector)
    adapter = Adapter(cls())
    call(adapter, cls.put, Vector(1))
    adapter.reload()
    assert loaded(adapter.snapshot(), cls).machine.values == [Vector(1)]


@pytest.mark.parametrize(
    ("kind", "value"),
    [
        (dict[str, int], defaultdict(lambda: 70)),
        (dict[str, list[int]], defaultdict(lambda: [])),  # noqa: PIE807
        (dict[str, int], Lenient()),
        (tuple[int], Point(1)),
        (Item, Sample("a")),
        (datetime, datetime(2026, 1, 1, tzinfo=Summer())),
        (bytes, bytearray(b"a")),
        (frozenset[int], {1}),
    ],
)
def test_an_equal_value_that_would_behave_differently_fails_the_snapshot(kind: Any, value: object) -> None:
    with pytest.raises(StateNotSaved, match=r"values\[0\] .* after loading; store the annotated type.*new version"):
        holding(kind, value).digest()


def test_a_factory_that_post_init_restores_is_saved(caplog) -> None:
    @dataclasses.dataclass
    class Prices:
        by_name: dict[str, int]

        def __post_init__(self) -> None:
            self.by_name = defaultdict(lambda: 70, self.by_name)

    live = holding(Prices, Prices({"a": 1}))
    assert loaded(live.snapshot(), live.cls).machine.values[0].by_name["b"] == 70
    assert caplog.messages == []


def test_a_further_field_of_an_equal_subclass_fails_the_snapshot() -> None:
    with pytest.raises(StateNotSaved, match=r"values\[0\]\.tags"):
        list(holding(Item, Gift("a", ["fragile"])).snapshot())


class Shop(Machine):
    @command
    def get(self) -> Item:
        return Gift("a", [])

    @command
    def sample(self) -> Item:
        return Sample("a")

    @command
    def watched(self) -> tuple[Item, str]:
        item = Item("a")
        item.on_change = print
        return item, UUID(int=1)


def test_a_result_that_would_lose_data_fails_and_its_session_has_the_size_that_it_has_in_the_release_before() -> None:
    """That size decides whether a later write is applied."""
    adapter = exact(Shop)
    machine = ProgramMachine(adapter, lambda work: work())
    machine.apply(1, encode_open_session())
    write = encode_write(1, 1, 0, adapter.encode(Shop.get, (), {}))
    (outcome,) = machine.apply_commands([LogEntry(index=2, term=1, kind=EntryKind.COMMAND, data=write)])
    with pytest.raises(CommandFailed, match=r"get was applied, but .* value\.tags"):
        adapter.decode(Shop.get, bytes(outcome.result))
    assert machine.result_bytes == 133 + RESULT_OVERHEAD_BYTES


def test_a_result_that_loses_no_data_is_returned_with_a_warning() -> None:
    adapter = exact(Shop)
    machine = ProgramMachine(adapter, lambda work: work())
    machine.apply(1, encode_open_session())
    write = encode_write(1, 1, 0, adapter.encode(Shop.sample, (), {}))

    def get(index: int) -> Item:
        (outcome,) = machine.apply_commands([LogEntry(index=index, term=1, kind=EntryKind.COMMAND, data=write)])
        return adapter.decode(Shop.sample, bytes(outcome.result))

    assert repr(get(2)) == repr(get(3)) == repr(Item("a"))
    assert adapter.warnings() == ["the result of sample is not kept exactly"]
    machine.restore(list(machine.snapshot()))
    with pytest.raises(CommandFailed):
        get(4)


def test_a_result_may_have_a_listener_beside_a_value_of_another_form() -> None:
    assert call(exact(Shop), Shop.watched) == (Item("a"), str(UUID(int=1)))
