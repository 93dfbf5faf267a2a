"""Values, types and machines that several tests use."""

import dataclasses
import datetime as dt
import decimal
import enum
import logging
import random
import uuid
from datetime import UTC, datetime
from typing import Annotated, Any, Literal, NamedTuple, TypedDict
from zoneinfo import ZoneInfo

import msgspec

from raftnode.embedded import Machine, command

BERLIN = ZoneInfo("Europe/Berlin")
REPEATED = datetime(2026, 10, 25, 2, 30, tzinfo=BERLIN)
SKIPPED = datetime(2026, 3, 29, 2, 30, tzinfo=BERLIN)
NEW_YEAR = datetime(2026, 12, 31, 23, 30, tzinfo=UTC)


def order(**fields: Any) -> type:
    """Return a dataclass. Each field is given as a type, or as a type and a default."""
    return dataclasses.make_dataclass(
        "Order", [(name, *each) if isinstance(each, tuple) else (name, each) for name, each in fields.items()]
    )


class One(Machine):
    machine_name = "Counters"
    values: dict[str, int] = {}

    @command
    def add(self, name: str) -> int:
        self.values[name] = self.values.get(name, 0) + 1
        return self.values[name]


class Two(Machine):
    machine_previous = One
    counts: dict[str, int] = {}
    calls: int = 0

    @command
    def add(self, name: str) -> int:
        self.calls += 1
        self.counts[name] = self.counts.get(name, 0) + 10
        return self.counts[name]

    @command
    def clear(self) -> None:
        self.counts.clear()

    def migrate(self, previous: One) -> None:
        self.counts = previous.values


class Color(enum.Enum):
    RED = "red"


class Point(NamedTuple):
    x: int
    y: float


class Options(TypedDict):
    mode: Literal["a", "b"]


@dataclasses.dataclass(frozen=True)
class Label:
    names: frozenset[str]


class Tree(msgspec.Struct, tag=True, rename="camel"):
    sub_trees: list["Tree"]  # noqa: UP037  # as programs for older Pythons write it
    label: Label | None


Times = tuple[dt.datetime, dt.date, dt.time, dt.timedelta]


class Correct(Machine):
    trees: list[Tree] = []
    labels: set[Label] = set()
    points: dict[Point, tuple[Color, Options, Times]] = {}
    money: dict[uuid.UUID, decimal.Decimal] = {}

    @command
    def plant(self, tree: Tree, label: Label) -> set[Label]:
        logging.getLogger(__name__).warning("a log record has a time")
        self.trees[:] = [tree]
        self.labels.add(label)
        return self.labels

    @command
    def mark(self, point: Point, color: Color, *, options: Options, times: Times) -> None:
        self.points[point] = (color, options, times)

    @command
    def pay(self, who: uuid.UUID, amount: decimal.Decimal, count: Annotated[int, msgspec.Meta(gt=5000)]) -> float:
        self.money[who] = self.money.get(who, amount) / amount
        return random.Random(count).random()


class Array:
    def __repr__(self) -> str:
        return "array()"

    def __eq__(self, other: object) -> bool:
        raise ValueError("the truth value of an array is ambiguous")
