"""The version check sees every change of meaning, and names it."""

import dataclasses
import enum
import re
import uuid
from collections import Counter
from datetime import date, datetime
from decimal import Decimal
from typing import Any, NamedTuple, NotRequired, TypedDict

import msgspec
import pytest

from raftnode.core.errors import SerializationError
from raftnode.embedded import Json, Machine, command
from raftnode.embedded.adapter import Adapter
from raftnode.machine.protocol import CommandRefused
from raftnode.wire.calls import MachineId, conflict
from tests.embedded.adapters import box, call, exact, loaded
from tests.embedded.samples import order


def made_by(factory: Any) -> Any:
    return dataclasses.field(default_factory=factory)


class Hundred(NamedTuple):
    price: int = 100


class FiveHundred(NamedTuple):
    price: int = 500


class Required(TypedDict):
    price: int


class Optional(TypedDict):
    price: NotRequired[int]


def renamed(**names: str) -> type:
    return msgspec.defstruct("Order", [(name, int, msgspec.field(name=key)) for name, key in names.items()])


CHANGES = [
    (enum.Enum("State", "OPEN PAID"), enum.Enum("State", "PAID OPEN"), "values[].OPEN: it has the value 1"),
    (order(price=(int, 100)), order(price=(int, 500)), "values[].price default: it has 100, and this program has 500"),
    (order(price=(Decimal, Decimal(1))), order(price=(Decimal, Decimal("1.0"))), "has Decimal('1.0')"),
    (order(tags=(list[str], made_by(list))), order(tags=(list[str], made_by(lambda: ["new"]))), "has ['new']"),
    (dict[str, Hundred | None], dict[str, FiveHundred | None], "values[][]?.price default"),
    (order(top=(Hundred, made_by(lambda: Hundred(1)))), order(top=(Hundred, made_by(lambda: Hundred(2)))), "has [2]"),
    (order(by=(dict[str, int], made_by(dict))), order(by=(dict[str, int], made_by(Counter))), "has Counter{}"),
    (Required, Optional, "values[].price default"),
    (renamed(net="a", gross="b"), renamed(gross="a", net="b"), "values[].net key"),
    (order(a=int), order(a=str), "values[].a: it has int, and this program has str"),
    (
        order(a=int),
        order(a=int, b=(int, 0)),
        "values[] fields: it has the order a, and this program has the order a, b",
    ),
]


@pytest.mark.parametrize(("before", "after", "words"), CHANGES)
def test_a_changed_meaning_is_refused_and_named(before: Any, after: Any, words: str) -> None:
    old, new = exact(box(before)), box(after)
    assert words in conflict(Adapter(new()).id, old.id, "it")
    call(old, Machine.upgrade)
    with pytest.raises(SerializationError, match=re.escape(words.replace("it has", "the snapshot has"))):
        loaded(old.snapshot(), new)


def test_what_the_release_before_wrote_has_only_the_shape_and_is_accepted() -> None:
    old, new = (Adapter(box(kind)()) for kind in CHANGES[0][:2])
    assert conflict(new.id, MachineId.of(old.id.as_tuple()), "it") is None


@pytest.mark.parametrize(
    ("before", "after"),
    [
        (enum.Enum("State", {"OPEN": 1, "PAID": 2}), enum.Enum("Status", {"PAID": 2, "OPEN": 1})),
        (order(id=(uuid.UUID, made_by(uuid.uuid4))), order(id=(uuid.UUID, made_by(lambda: uuid.uuid4())))),
        (order(day=(date, made_by(date.today))), order(day=(date, made_by(lambda: date(2000, 1, 1))))),
        (int | Hundred, Hundred | int),
        # These defaults differ between processes, or between versions of Python.
        (
            order(at=(datetime, datetime(2026, 1, 1, microsecond=1))),
            order(at=(datetime, datetime(2027, 1, 1, microsecond=2))),
        ),
        (order(id=(uuid.UUID, uuid.uuid4())), order(id=(uuid.UUID, uuid.uuid4()))),
        (order(all=(list[int], made_by(lambda: list({1, 2})))), order(all=(list[int], made_by(lambda: [2, 1])))),
        (order(all=(list[int], made_by(lambda: [n for n in (1,)]))), order(all=(list[int], made_by(list)))),  # noqa: C416
        (order(day=(date, date(2026, 1, 1))), order(day=(date, made_by(date.today)))),
    ],
)
def test_a_change_that_keeps_the_meaning_of_stored_values_is_accepted(before: Any, after: Any) -> None:
    assert conflict(Adapter(box(after)()).id, Adapter(box(before)()).id, "it") is None


def test_the_declarations_stay_as_they_are() -> None:
    """Directories and snapshots hold these texts. If one changes, programs refuse their own data."""
    state = enum.Enum("State", "OPEN")
    kind = order(state=(state, state.OPEN), more=(dict[str, Json] | None, made_by(lambda: {"a": [1.5]})))
    declared = Adapter(box(kind)()).id.declarations[0]
    assert {place: text for place, text in declared.items() if not place.startswith("put")} == {
        "values": "list",
        "values[]": "dataclass",
        "values[].state": "enum",
        "values[].state.OPEN": "the value 1",
        "values[].state default": "OPEN",
        "values[].more": "dict | none",
        "values[].more?": "dict",
        "values[].more?[key]": "str",
        "values[].more?[]": "Json",
        "values[].more default": "{'a': [1.5]}",
        "values[] fields": "the order state, more",
        "values default": "[]",
        "the fields": "the order values",
    }
    assert {"put(value)", "put() result", "put() parameters"} <= declared.keys()


def versions(old: tuple[Any, Any], new: tuple[Any, Any]) -> tuple[Adapter, type[Machine]]:
    """Return a new program in a cluster of the old version. Each version has a type of parameter, and of result."""

    class One(Machine):
        @command
        def get(self, value: old[0]) -> old[1]:
            return old[1](1)

    class Two(Machine):
        machine_previous = One

        @command
        def get(self, value: new[0]) -> new[1]:
            return new[1](1)

    adapter = exact(Two)
    adapter.apply(1, Adapter(One()).encode(One.upgrade, (), {}))
    return adapter, Two


def test_a_new_field_with_a_default_in_a_result_works_before_the_upgrade() -> None:
    later = order(id=int, notes=(list[order(text=str)], made_by(list)))
    adapter, cls = versions((int, order(id=int)), (int, later))
    assert call(adapter, cls.get, 0) == later(1, [])
    call(adapter, cls.upgrade)
    assert call(adapter, cls.get, 0) == later(1, [])


def test_a_changed_default_in_a_nested_class_does_not_stop_a_command() -> None:
    adapter, cls = versions((Hundred, Hundred), (FiveHundred, FiveHundred))
    assert call(adapter, cls.get, FiveHundred()) == FiveHundred(1)


@pytest.mark.parametrize(
    ("old", "new", "words"),
    [
        ((int, order(id=int)), (int, order(id=int, more=int)), "get() result.more: version 1 has nothing"),
        ((order(id=int), Hundred), (order(id=int, more=(int, 0)), Hundred), "get(value).more: version 1 has nothing"),
        ((CHANGES[0][0], Hundred), (CHANGES[0][1], Hundred), "get(value).OPEN: version 1 has the value 1"),
    ],
)
def test_a_call_that_the_running_version_would_misread_is_refused(old: Any, new: Any, words: str) -> None:
    adapter, cls = versions(old, new)
    with pytest.raises(CommandRefused, match=re.escape(words)):
        adapter.encode(cls.get, (None,), {})
