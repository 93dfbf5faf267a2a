"""A value that cannot be kept exactly takes its annotated type, as in version 0.2.0, and the node warns."""

import dataclasses
from collections import defaultdict
from datetime import UTC, datetime, timedelta, tzinfo
from http import HTTPMethod, HTTPStatus
from typing import Any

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


def noted() -> Item:
    item = Item("a")
    item.note = "fragile"
    return item


@dataclasses.dataclass
class Vector:
    size: int

    def __post_init__(self) -> None:
        self.array = Array()


class Nameless(tzinfo):
    def utcoffset(self, at):
        return timedelta(0)


EQUAL = [
    (str, HTTPMethod.GET, "GET"),
    (int, HTTPStatus.OK, 200),
    (float, HTTPStatus.OK, 200.0),
    (dict[str, set[int]], {HTTPMethod.GET: {HTTPStatus.OK}}, {"GET": {200}}),
    (tuple[str, datetime], (HTTPMethod.GET, REPEATED), ("GET", REPEATED)),
    (dict[str, int], defaultdict(lambda: 1, a=2), {"a": 2}),
    (Vector, Vector(1), Vector(1)),
    (datetime, datetime(2026, 1, 1, tzinfo=Nameless()), datetime(2026, 1, 1, tzinfo=UTC)),
]


def holding(kind: Any, *values: object) -> Adapter:
    adapter = exact(box(kind))
    call(adapter, Machine.upgrade)
    adapter.machine.values += values
    return adapter


@pytest.mark.parametrize(("kind", "value", "wanted"), EQUAL)
def test_a_field_is_saved_with_one_warning(kind: Any, value: object, wanted: object, caplog) -> None:
    live = holding(kind, value)
    digest, restarted = live.digest(), loaded(live.snapshot(), live.cls)
    assert ["values" in message for message in caplog.messages] == [True]
    assert repr(restarted.machine.values) == repr([wanted])
    assert restarted.digest() == digest


@pytest.mark.parametrize(("kind", "value", "wanted"), [*EQUAL, (Item, noted(), Item("a"))])
def test_an_argument_is_accepted(kind: Any, value: object, wanted: object) -> None:
    cls = box(kind)
    assert repr(call(exact(cls), cls.put, value)) == repr(wanted)


def test_an_attribute_without_a_comparison_stops_neither_a_snapshot_nor_the_switch_of_the_level() -> None:
    cls = box(Vector)
    adapter = Adapter(cls())
    call(adapter, cls.put, Vector(1))
    adapter.reload()
    assert loaded(adapter.snapshot(), cls).machine.values == [Vector(1)]


@pytest.mark.parametrize(("kind", "cls"), [(bytes, bytearray), (frozenset[int], set)])
def test_a_later_change_of_a_value_that_poses_as_immutable_is_not_in_the_snapshot(kind: Any, cls: type) -> None:
    adapter = holding(kind, cls(b"a"))
    snapshot = adapter.snapshot()
    adapter.machine.values[0].clear()
    assert loaded(snapshot, adapter.cls).machine.values == [cls(b"a")]


def test_a_further_field_of_an_equal_subclass_fails_the_snapshot() -> None:
    with pytest.raises(StateNotSaved, match=r"\[0\]\.tags"):
        list(holding(Item, Gift("a", ["fragile"])).snapshot())


class Shop(Machine):
    @command
    def get(self) -> Item:
        return Gift("a", [])


def test_a_subclass_is_returned_and_its_session_has_the_size_that_it_has_in_the_release_before() -> None:
    """That size decides whether a later write is applied."""
    adapter = exact(Shop)
    machine = ProgramMachine(adapter, lambda work: work())
    machine.apply(1, encode_open_session())
    write = encode_write(1, 1, 0, adapter.encode(Shop.get, (), {}))

    def get(index: int) -> Item:
        (outcome,) = machine.apply_commands([LogEntry(index=index, term=1, kind=EntryKind.COMMAND, data=write)])
        return adapter.decode(Shop.get, bytes(outcome.result))

    assert repr(get(2)) == repr(get(3)) == repr(Item("a"))
    assert machine.result_bytes == 133 + RESULT_OVERHEAD_BYTES
    machine.restore(list(machine.snapshot()))
    with pytest.raises(CommandFailed):
        get(4)
