"""Every node, replay and snapshot has exactly the value that the program gave, or there is a warning or an error."""

import dataclasses
import enum
import functools
import math
import random
from collections import Counter, OrderedDict, defaultdict
from datetime import UTC, date, datetime, time, timedelta, timezone, tzinfo
from decimal import Decimal
from typing import Any, Literal, NamedTuple, TypedDict
from uuid import UUID
from zoneinfo import ZoneInfo

import msgspec
import pytest

from raftnode.embedded import CommandFailed, Json, Machine, MachineFailed, command
from raftnode.embedded.adapter import Adapter
from raftnode.embedded.equality import difference
from raftnode.embedded.fields import ITEMS_AT_ONCE
from raftnode.embedded.values import Codec, Use, refuse_dropped
from raftnode.machine.errors import StateNotSaved
from raftnode.machine.protocol import LevelNeeded
from tests.embedded.adapters import box, call, exact, loaded
from tests.embedded.samples import BERLIN, NEW_YEAR, REPEATED, SKIPPED
from tests.support.scale import VALUE_SEEDS


class Color(enum.StrEnum):
    RED = "red"
    BLUE = "blue"


class Right(enum.Flag):
    READ = 1
    WRITE = 2


ZONES = [None, UTC, BERLIN, ZoneInfo("UTC"), timezone(timedelta(0), "Z"), timezone(-timedelta(hours=3, microseconds=7))]
MOMENTS = [REPEATED, SKIPPED, datetime(1800, 1, 1, 0, 0, 0, 1), datetime(2026, 12, 31, 23, 59, 59, 999_999)]
SCALARS = [
    (bool, [False, True]),
    (int, [0, -(2**63), 2**64 - 1]),
    (float, [0.0, -0.0, 0.1, 5e-324, math.inf, math.nan]),
    (str, ["", "\0", "é\U0001f600", "e\u0301", "2026-01-01"]),
    (bytes, [b"", b"\xff"]),
    (Decimal, [Decimal(text) for text in ("-0", "1.50", "1E+3", "NaN7", "-Infinity", "0." + "3" * 40)]),
    (UUID, [UUID(int=0), UUID(int=2**128 - 1)]),
    (date, [date.min, date.max]),
    (timedelta, [timedelta.min, timedelta.max, timedelta(microseconds=-1)]),
    (datetime, [each.replace(tzinfo=zone, fold=fold) for each in MOMENTS for zone in ZONES for fold in (0, 1)]),
    (time, [time(2, 30, 0, 1, zone, fold=fold) for zone in ZONES for fold in (0, 1)]),
    (Color, list(Color)),
    (Right, [Right(0), Right.READ | Right.WRITE]),
    (Literal["a", 1], ["a", 1]),
]
MUTABLE = [(bytearray, [bytearray(b"a")]), (Json, [None, 1, 1.0, True, "a", {"b": [{}, -0.0], "a": []}])]


def random_type(rng: random.Random, depth: int, *, hashable: bool = False) -> tuple[Any, Any]:
    """Return a type, and a function that makes a random value of it."""
    if not depth or rng.random() < 0.2:
        kind, values = rng.choice(SCALARS + 4 * SCALARS[9:11] + ([] if hashable else MUTABLE))
        return kind, lambda: rng.choice(values)
    (one, make), (two, make_two) = (random_type(rng, depth - 1, hashable=hashable) for _ in range(2))
    key, make_key = random_type(rng, depth - 1, hashable=True)
    fields = [("one", one), ("two", two)]

    def some(make_one: Any) -> list[Any]:
        return [make_one() for _ in range(rng.randrange(4))]

    def keys() -> list[Any]:
        # Two keys that become equal in UTC cannot be kept, and have their own test.
        return some(make_key)[: 1 if "TimeType" in Codec(key, "a key").shape else None]

    def record(cls: Any) -> tuple[Any, Any]:
        return cls, lambda: cls(one=make(), two=make_two())

    choices = [
        lambda: (one | None, lambda: rng.choice([None, make()])),
        lambda: (tuple[one, two], lambda: (make(), make_two())),
        lambda: (tuple[one, ...], lambda: tuple(some(make))),
        lambda: (frozenset[key], lambda: frozenset(keys())),
        lambda: record(NamedTuple("Pair", fields)),
        lambda: record(dataclasses.make_dataclass("Pair", fields, frozen=hashable, slots=rng.random() < 0.5)),
        lambda: record(msgspec.defstruct("Pair", fields, frozen=hashable, array_like=rng.random() < 0.5)),
    ]
    if not hashable:
        choices += [
            lambda: (list[one], lambda: some(make)),
            lambda: (set[key], lambda: set(keys())),
            lambda: (dict[key, one], lambda: {each: make() for each in keys()}),
            lambda: record(TypedDict("Pair", dict(fields))),
        ]
    return rng.choice(choices)()


def text(value: Any) -> Any:
    """Describe a value without the code under test."""
    if isinstance(value, set | frozenset):
        return type(value), sorted(map(repr, map(text, value)))
    if isinstance(value, list | tuple | dict):
        return type(value), [text(item) for item in (value.items() if isinstance(value, dict) else value)]
    return (type(value), text(value.one), text(value.two)) if hasattr(value, "one") else repr(value)


@pytest.mark.long
@pytest.mark.parametrize("seed", range(VALUE_SEEDS))
def test_a_random_value_is_the_same_after_a_call_a_replay_and_a_snapshot(seed: int) -> None:
    rng = random.Random(seed)
    for _ in range(10):
        kind, make = random_type(rng, 3)
        cls, values = box(kind), [make() for _ in range(4)]
        live, replayed = exact(cls), exact(cls)
        for value in values:
            data = live.encode(cls.put, (value,), {})
            result = live.apply(1, data)
            assert text(live.decode(cls.put, result)) == text(value)
            assert replayed.apply(1, data) == result
            # The comparison, which the fast check saves, gives the same.
            codec = Codec(kind, "it")
            packed = codec._pack_compared(value, codec.encode(value), Use.STATE, 0, refuse_dropped)
            assert text(codec.unpack(*packed)) == text(value)
        restarted = loaded(live.snapshot(), cls)
        for adapter in (live, replayed, restarted):
            assert text(adapter.machine.values) == text(values)
            assert difference(adapter.machine, live.machine) == ""
            assert adapter.digest() == live.digest()


@pytest.mark.parametrize(
    ("one", "other"),
    [
        (1, 1.0),
        (0.0, -0.0),
        (Decimal("1.0"), Decimal("1.00")),
        (REPEATED, REPEATED.replace(fold=1)),
        (SKIPPED.astimezone(UTC).astimezone(BERLIN), SKIPPED.astimezone(UTC)),
        (Color.RED, "red"),
        ({"a": 1, "b": 2}, {"b": 2, "a": 1}),
        ({1}, {True}),
        (defaultdict(list), defaultdict(set)),
        ([[]] * 2, [[], []]),
    ],
    ids=repr,
)
def test_equal_values_differ_if_a_command_could_tell_them_apart(one: object, other: object) -> None:
    assert one == other
    assert difference(one, other)
    assert difference(other, one)
    assert not difference(one, one)


@dataclasses.dataclass
class Item:
    name: str
    at: datetime | None = None

    @functools.cached_property
    def upper(self) -> str:
        return self.name.upper()


class Gift(Item):
    pass


def noted() -> Item:
    item = Item("a")
    item.note = "fragile"
    return item


class Parts(TypedDict):
    name: str


class Fixed(tzinfo):
    """The zone of another library, like that of pydantic."""

    def utcoffset(self, at):
        return timedelta(hours=2)

    def dst(self, at):
        return None

    def tzname(self, at):
        return "+02:00"


LOST = [
    (list[Item], [Item("a"), Gift("b")], r"\[1\] is Gift"),
    (Parts, {"name": "a", "more": 1}, r"\['more'\] is the int 1, but missing"),
    (float, 2**53 + 1, "is the int"),
    (set[datetime], {REPEATED, REPEATED.astimezone(UTC)}, "is the set"),
    (Json, {"a": [b"x"]}, r"\['a'\]\[0\] is not JSON"),
    (list[Json] | None, [{1: 2}], r"\[0\] is not JSON"),
    (Json, [Decimal(1), Item("a")], r"is (Decimal|Item)"),
]


@pytest.mark.parametrize(("kind", "value", "words"), LOST)
def test_a_value_that_would_lose_something_is_refused_with_its_path(kind: Any, value: Any, words: str) -> None:
    cls = box(kind)
    adapter = exact(cls)
    with pytest.raises(TypeError, match=words):
        call(adapter, cls.put, value)
    call(adapter, cls.upgrade)
    adapter.machine.values.append(value)
    with pytest.raises(StateNotSaved, match=f"the field values.*{words}"):
        list(adapter.snapshot())


def returning(kind: Any, value: object) -> Any:
    class Source(Machine):
        @command
        def get(self) -> kind:
            return value

    return call(exact(Source), Source.get)


@pytest.mark.parametrize(("kind", "value", "words"), LOST[-3:-1])
def test_a_result_that_is_not_json_is_reported(kind: Any, value: Any, words: str) -> None:
    with pytest.raises(CommandFailed, match=f"get was applied, but.*{words}"):
        returning(kind, value)


CONVERTED = [
    (list[int], (1,), [1]),
    (tuple[datetime, ...], [REPEATED], (REPEATED,)),
    (float, 1, 1.0),
    (Decimal, 1, Decimal(1)),
    (str, Color.RED, "red"),
    (bytes, bytearray(b"a"), b"a"),
    (set[float], frozenset({1, 2.5}), {1.0, 2.5}),
    (dict[str, int], Counter[str]("a"), {"a": 1}),
    (Json, {"a": (1,)}, {"a": [1]}),
    (
        datetime,
        datetime(2026, 1, 1, tzinfo=Fixed()),
        datetime(2026, 1, 1, tzinfo=timezone(timedelta(hours=2), "+02:00")),
    ),
]


@pytest.mark.parametrize(("kind", "value", "wanted"), CONVERTED)
def test_an_argument_and_a_result_take_the_annotated_type(kind: Any, value: Any, wanted: Any) -> None:
    cls = box(kind)
    assert text(call(exact(cls), cls.put, value)) == text(returning(kind, value)) == text(wanted)


@pytest.mark.parametrize(
    ("kind", "value", "wanted"),
    [
        (str, UUID(int=0), str(UUID(int=0))),
        (list[str], {"b", "a"}, ["a", "b"]),
        (Item, {"at": REPEATED, "name": "a"}, Item("a", REPEATED)),
        (Item, {"name": "a"}, Item("a")),
        (dict[str, str | None], Item("a"), {"name": "a", "at": None}),
    ],
)
def test_a_result_may_have_another_form_with_the_same_content(kind: Any, value: Any, wanted: Any) -> None:
    assert repr(returning(kind, value)) == repr(wanted)


def moved() -> OrderedDict:
    items = OrderedDict(a=1, b=2)
    items.move_to_end("a")
    return items


class State(Machine):
    price: float = 0
    amount: Decimal = Decimal(0)
    counts: dict[str, int] = {}
    groups: dict[str, list[Item]] = {}
    items: list[Item] = []
    last: tuple[Item, ...] = ()
    data: bytes = b""


@pytest.mark.parametrize(
    "fields",
    [
        {"price": 1, "amount": 2, "data": bytearray(b"a")},
        {"counts": moved()},
        {"counts": Counter(map(str, range(ITEMS_AT_ONCE + 1)))},
        {"groups": defaultdict[str, list](list, a=[Item("a", SKIPPED)])},
    ],
    ids=lambda fields: next(iter(fields)),
)
def test_a_snapshot_keeps_the_types_that_a_command_has_stored(fields: dict) -> None:
    adapter = exact(State)
    call(adapter, State.upgrade)
    for name, value in fields.items():
        setattr(adapter.machine, name, value)
    assert repr(loaded(adapter.snapshot(), State).machine) == repr(adapter.machine)


def test_a_snapshot_keeps_one_object_in_several_places() -> None:
    adapter, item = exact(State), Item("a", REPEATED)
    call(adapter, State.upgrade)
    adapter.machine.items = adapter.machine.groups["all"] = [*map(Item, "b" * ITEMS_AT_ONCE), item]
    adapter.machine.last = (item,)
    assert item.upper == "A"  # A reader fills this cache on one node only.
    state = loaded(adapter.snapshot(), State).machine
    assert state.items is state.groups["all"]
    assert state.last[0] is state.items[-1]
    assert repr(state) == repr(adapter.machine)


def test_the_path_of_a_refused_item_counts_from_the_start_of_a_long_list() -> None:
    adapter = exact(State)
    call(adapter, State.upgrade)
    adapter.machine.items = [*map(Item, "b" * ITEMS_AT_ONCE), noted(), Gift("c")]
    with pytest.raises(StateNotSaved, match=rf"\[{ITEMS_AT_ONCE + 1}\] is Gift"):
        list(adapter.snapshot())


@dataclasses.dataclass
class Meeting:
    at: datetime

    def __post_init__(self) -> None:
        self.hour, self.end = self.at.hour, self.at + timedelta(hours=1)


def test_an_attribute_that_is_derived_from_a_time_is_derived_in_its_zone() -> None:
    cls = box(Meeting)
    adapter = exact(cls)
    assert call(adapter, cls.put, Meeting(REPEATED)).hour == 2
    assert loaded(adapter.snapshot(), cls).machine.values[0].hour == 2


def test_the_default_of_a_parameter_keeps_its_zone() -> None:
    class Clock(Machine):
        @command
        def hour(self, at: datetime = REPEATED) -> int:
            return at.hour

    assert call(exact(Clock), Clock.hour) == 2


def test_a_node_without_the_zone_stops_instead_of_guessing() -> None:
    cls = box(datetime)
    data = exact(cls).encode(cls.put, (REPEATED,), {}).replace(b"Berlin", b"Utopia")
    with pytest.raises(MachineFailed, match="lacks the time zone Europe/Utopia: install tzdata"):
        exact(cls).apply(1, data)


def test_a_time_keeps_its_moment_and_its_offset_if_the_rules_of_its_zone_have_changed() -> None:
    cls = box(datetime)
    adapter = exact(cls)
    data = adapter.encode(cls.put, (REPEATED,), {}).replace(b"Berlin", b"Lisbon")
    assert adapter.decode(cls.put, adapter.apply(1, data)).isoformat() == REPEATED.isoformat()


# Below the feature level.


def test_any_call_needs_the_feature_level() -> None:
    cls = box(int)
    adapter = Adapter(cls())
    with pytest.raises(LevelNeeded) as needed:
        adapter.check(adapter.encode(cls.put, (1,), {}))
    assert (needed.value.level, needed.value.is_first) == (3, True)


class Billing(Machine):
    due: datetime | None = None
    total: float = 0

    @command
    def plan(self, at: datetime) -> datetime:
        self.due = at.astimezone(BERLIN)
        return self.due


def test_below_the_level_results_and_snapshots_are_those_of_the_release_before_with_a_warning(caplog) -> None:
    adapter = Adapter(Billing())
    assert call(adapter, Billing.plan, NEW_YEAR).tzinfo is UTC
    assert repr(loaded(adapter.snapshot(), Billing).machine) == repr(Billing(NEW_YEAR, 0.0))
    assert "the field due is not kept exactly" in caplog.text
    assert adapter.digest().hex() == "85eb1532282837b18a80ad95b9d0401373c6ecbfe9f26602258457e503575ef3"


def test_a_reload_makes_a_node_that_never_restarted_equal_to_one_that_did() -> None:
    live = Adapter(Billing())
    call(live, Billing.plan, NEW_YEAR)
    restarted = loaded(live.snapshot(), Billing)
    assert difference(live.machine, restarted.machine)
    for adapter in (live, restarted):
        adapter.reload()
    assert difference(live.machine, restarted.machine) == ""


def test_a_reload_goes_on_after_an_item_that_no_snapshot_of_the_release_before_could_hold(caplog) -> None:
    """Such an item came after every snapshot, so it is the same on all nodes. The earlier items may not be."""
    cls = box(Item)
    adapter = Adapter(cls())
    call(adapter, cls.upgrade)
    adapter.machine.values += [Item("a", NEW_YEAR.astimezone(BERLIN)), Item("b", REPEATED), Gift("c")]
    adapter.reload()
    assert repr(adapter.machine.values) == repr([Item("a", NEW_YEAR), Item("b", REPEATED.astimezone(UTC)), Gift("c")])
    assert "the field values is converted permanently" in caplog.text


def test_a_snapshot_has_its_level() -> None:
    assert [loaded(each.snapshot(), Billing).level for each in (Adapter(Billing()), exact(Billing))] == [1, 3]


def test_the_format_of_corrections_stays_as_it_is() -> None:
    """Stored logs and snapshots hold them."""
    cls = box(list[datetime])
    *_, corrections = msgspec.msgpack.decode(exact(cls).encode(cls.put, ([REPEATED.replace(fold=1)],), {}))
    assert corrections == {"value": [[1, [0], 1, "PT3600S", "Europe/Berlin", None]]}
    assert msgspec.msgpack.decode(list(Billing().dump())[1]) == ["total", False, 0, [[2, [], "int"]]]


def test_keys_that_are_one_moment_in_utc_are_not_saved_as_one() -> None:
    cls = box(dict[datetime, int])
    with pytest.raises(TypeError, match="but missing"):
        call(exact(cls), cls.put, {SKIPPED: 1, SKIPPED.replace(hour=3): 2})


class Point(NamedTuple):
    x: int


@pytest.mark.parametrize(("kind", "value"), [(Color, "red"), (Right, 1), (Point, (1,))])
def test_a_snapshot_keeps_a_plain_value_in_place_of_its_class(kind: Any, value: object) -> None:
    cls = box(kind)
    adapter = exact(cls)
    call(adapter, cls.upgrade)
    adapter.machine.values.append(value)
    assert text(loaded(adapter.snapshot(), cls).machine.values) == text([value])


def test_json_that_is_too_deep_is_refused_whatever_the_stack_allows() -> None:
    cls, value = box(Json), []
    for _ in range(300):
        value = [value]
    with pytest.raises(TypeError, match=r"value must be Json: .* nested at most 100"):
        call(exact(cls), cls.put, value)
    with pytest.raises(CommandFailed, match="nested at most 100"):
        returning(Json, value)


class Wrapped(Billing):
    def dump(self):
        return super().dump()

    def load(self, piece: bytes) -> None:
        super().load(piece)


def test_an_own_dump_gets_the_format_of_the_level_from_the_default_one() -> None:
    adapters = Adapter(Wrapped()), exact(Wrapped)
    for adapter in adapters:
        call(adapter, Wrapped.plan, NEW_YEAR)
    assert [loaded(each.snapshot(), Wrapped).machine.due.tzinfo for each in adapters] == [UTC, BERLIN]


def test_an_upgrade_keeps_what_a_snapshot_would_lose() -> None:
    """A member with version 0.3.0 does."""
    cls = box(str)

    class Repaired(Machine):
        machine_previous = cls
        values: list[Color] = []

        def migrate(self, previous: Machine) -> None:
            self.values = previous.values

    adapter = exact(Repaired)
    adapter.apply(1, Adapter(cls()).encode(cls.upgrade, (), {}))
    adapter._state.values.append(Color.RED)
    call(adapter, Repaired.upgrade)
    assert loaded(adapter.snapshot(), Repaired).machine.values[0] is Color.RED


@pytest.mark.parametrize("level", [1, 3])
def test_a_leader_can_send_heartbeats_while_it_encodes_a_large_field(level: int) -> None:
    adapter, beats = Adapter(State()), []
    adapter.raise_level(level)
    call(adapter, State.upgrade)
    adapter.machine.items = [*map(Item, "b" * 3 * ITEMS_AT_ONCE)]
    adapter.keep_alive = lambda: beats.append(1)
    adapter.snapshot()
    assert len(beats) >= 3
