"""Makes random calls of a machine's commands. Values come from small pools, so that calls meet the same keys."""

import contextlib
import datetime
import decimal
import inspect
import uuid
import zoneinfo
from random import Random
from typing import Any, Final

from msgspec import inspect as kinds

from raftnode.embedded.kinds import is_json
from raftnode.embedded.signature import Signature
from raftnode.embedded.structure import fields_of
from raftnode.embedded.values import UNFIT
from raftnode.embedded.version import Version

TRIES: Final = 200
DEPTH_MAX: Final = 4
POOL_MAX: Final = 12

_DAYS: Final = [datetime.datetime(2030, 1, day, day, tzinfo=datetime.UTC) for day in (1, 2, 3)]
_OFFSETS: Final = [datetime.timezone(datetime.timedelta(minutes=minutes)) for minutes in (330, -480)]


def _zoned_times() -> list[datetime.datetime]:
    """Return times before the clocks change, in the repeated hour, and on another date than in UTC."""
    try:
        berlin, new_york = zoneinfo.ZoneInfo("Europe/Berlin"), zoneinfo.ZoneInfo("America/New_York")
    except zoneinfo.ZoneInfoNotFoundError:
        return []  # Without a time zone database, the program cannot make such values either.
    return [
        datetime.datetime(2030, 3, 31, 0, 30, tzinfo=berlin),
        *(datetime.datetime(2030, 10, 27, 2, 30, tzinfo=berlin, fold=fold) for fold in (0, 1)),
        datetime.datetime(2029, 12, 31, 23, 59, 59, 999_999, tzinfo=new_york),
    ]


_FIXED: Final[dict[type, list[Any]]] = {
    kinds.NoneType: [None],
    kinds.BoolType: [False, True],
    kinds.FloatType: [0.0, -0.0, 0.1, 1.0, 2.5, -1.0, 100.0],
    kinds.BytesType: [b"", b"a", b"b", b"\xff\x00"],
    kinds.ByteArrayType: [bytearray(data) for data in (b"", b"a", b"b")],
    kinds.DateTimeType: [
        *_DAYS,
        *(day.replace(tzinfo=None) for day in _DAYS[:2]),
        *(_DAYS[0].astimezone(offset) for offset in _OFFSETS),
        *_zoned_times(),
    ],
    kinds.DateType: [day.date() for day in _DAYS],
    kinds.TimeType: [*(day.time() for day in _DAYS), _DAYS[0].timetz(), _DAYS[0].astimezone(_OFFSETS[0]).timetz()],
    kinds.TimeDeltaType: [datetime.timedelta(seconds=seconds) for seconds in (0, 1, 86_400)],
    kinds.UUIDType: [uuid.UUID(int=number) for number in (1, 2, 3)],
    # Equal values with different digits, ties in rounding, a divisor that leaves a remainder, and over 28 digits.
    kinds.DecimalType: [
        decimal.Decimal(text) for text in ("0", "-0", "1.50", "1.5", "-2", "2.665", "0.005", "3", "0." + "6" * 30)
    ],
}
_COLLECTIONS: Final[dict[type, type]] = {
    kinds.ListType: list,
    kinds.VarTupleType: tuple,
    kinds.SetType: set,
    kinds.FrozenSetType: frozenset,
}


class Calls:
    """Makes the calls of one sequence."""

    def __init__(self, rng: Random) -> None:
        self._rng = rng
        self._pools: dict[type, list[Any]] = {int: [0, 1, 2, 3, 8, 16, -1, 100], str: ["a", "b", "c", "d", "", "é"]}

    def learn(self, value: object) -> None:
        """Use a result, such as a new id, as an argument later."""
        if names := fields_of(type(value)):
            self.learn([getattr(value, name) for name in names])
        elif isinstance(value, list | tuple):
            for item in value[:POOL_MAX]:
                self.learn(item)
        # Large numbers would make sums that no snapshot can hold.
        elif (type(value) is str and len(value) < 100) or (type(value) is int and abs(value) < 1000):
            pool = self._pools[type(value)]
            if value not in pool:
                pool[POOL_MAX:] = [value, *pool[POOL_MAX:]][:POOL_MAX]

    def make(self, version: Version, signature: Signature) -> bytes | None:
        """Return a call for the log; None: no arguments were found that fit."""
        for constant in inspect.unwrap(signature.method).__code__.co_consts:
            self.learn(constant)
        for _ in range(TRIES):
            with contextlib.suppress(*UNFIT):
                values = {name: self._value(codec.kind, 0) for name, codec in signature.parameters.items()}
                args = [values.pop(name) for name in signature.positional]
                return signature.encode(version.number, args, values)
        return None

    def _value(self, kind: kinds.Type, depth: int) -> Any:
        """Return a value of this type. It may break a constraint."""
        rng = self._rng
        if depth > 2 * DEPTH_MAX:
            raise ValueError("the value is nested too deeply")
        match kind:
            case kinds.Metadata() if is_json(kind):
                inner = (kinds.ListType(kind), kinds.DictType(kinds.StrType(), kind))
                simple = (kinds.NoneType(), kinds.BoolType(), kinds.IntType(), kinds.FloatType(), kinds.StrType())
                return self._value(rng.choice((*simple, *inner)), depth)
            case kinds.Metadata():
                return self._value(kind.type, depth)
            case kinds.IntType() | kinds.FloatType():
                pool = self._pools[int] if isinstance(kind, kinds.IntType) else _FIXED[kinds.FloatType]
                limits = [limit for limit in (kind.ge, kind.gt, kind.le, kind.lt) if limit is not None]
                near = [limit + step for limit in limits for step in (-1, 0, 1) if abs(limit) < 2**32]
                return type(pool[0])(rng.choice(pool + near))
            case kinds.StrType():
                return rng.choice(self._pools[str]).ljust(kind.min_length or 0, "x")
            case kinds.BytesType(min_length=int(length)):
                return rng.choice(_FIXED[kinds.BytesType]).ljust(length, b"x")
            case kinds.EnumType():
                return rng.choice(list(kind.cls))
            case kinds.LiteralType():
                return rng.choice(kind.values)
            case kinds.UnionType():
                return self._value(rng.choice(kind.types), depth)
            case kinds.TupleType():
                return tuple(self._value(item, depth + 1) for item in kind.item_types)
            case kinds.CollectionType():
                places = range(self._length(kind, depth))
                return _COLLECTIONS[type(kind)](self._value(kind.item_type, depth + 1) for _ in places)
            case kinds.DictType():
                places = range(self._length(kind, depth))
                return {self._value(kind.key_type, depth + 1): self._value(kind.value_type, depth + 1) for _ in places}
            case kinds.StructType() | kinds.DataclassType() | kinds.NamedTupleType() | kinds.TypedDictType():
                return kind.cls(**{field.name: self._value(field.type, depth + 1) for field in kind.fields})
        return rng.choice(_FIXED[type(kind)])

    def _length(self, kind: kinds.CollectionType | kinds.DictType, depth: int) -> int:
        return (kind.min_length or 0) + self._rng.randint(0, max(DEPTH_MAX - depth, 0))
