"""Checks quickly whether a value has exactly its annotated types, because msgspec keeps such a value.

It only saves time. `Codec.pack()` loads and compares each value that a scanner does not vouch for, which takes about
ten times as long.
"""

from collections.abc import Callable, Iterable, Sequence
from datetime import UTC, date, datetime, time, timedelta, timezone
from decimal import Decimal
from itertools import chain, count, cycle
from types import FunctionType
from typing import Any, Final, get_origin
from uuid import UUID
from zoneinfo import ZoneInfo

from msgspec import inspect as kinds

from raftnode.embedded.kinds import JSON_DEPTH_MAX, JSON_SCALARS, is_json
from raftnode.embedded.structure import ABSENT, Path, Step, initializer_of

Times = Sequence[tuple[Path, datetime | time]]
Scanner = Callable[[Any], Times | None]
"""Returns the times in a value whose zone or fold needs a correction; None: the value may lose something else."""

_Check = type | Scanner
"""A class whose instances need no further look, or a scanner."""

_CLASSES: Final[dict[type, type]] = {
    kinds.NoneType: type(None),
    kinds.BoolType: bool,
    kinds.IntType: int,
    kinds.FloatType: float,
    kinds.StrType: str,
    kinds.BytesType: bytes,
    kinds.ByteArrayType: bytearray,
    kinds.DateType: date,
    kinds.TimeDeltaType: timedelta,
    kinds.UUIDType: UUID,
    kinds.DecimalType: Decimal,
}
_COLLECTIONS: Final[dict[type, type]] = {
    kinds.ListType: list,
    kinds.VarTupleType: tuple,
    kinds.SetType: set,
    kinds.FrozenSetType: frozenset,
}


def scanner_of(kind: kinds.Type, *, trusting: bool = False) -> Scanner:
    """Return the scanner for the values of a type. If `trusting`, it assumes `__post_init__()` changes nothing."""
    check = _check_of(kind, {}, trusting)
    return (lambda value: () if type(value) is check else None) if isinstance(check, type) else check


def _check_of(kind: kinds.Type, records: dict[int, Scanner], trusting: bool) -> _Check:
    """`records` has the scanners that are being built, because a class may contain itself."""
    if is_json(kind):
        return _scan_json
    match kind:
        case kinds.Metadata():
            return _check_of(kind.type, records, trusting)
        case kinds.EnumType():
            return kind.cls
        case kinds.LiteralType():
            return _union([type(value) for value in kind.values])
        case kinds.UnionType():
            return _union([_check_of(part, records, trusting) for part in kind.types])
        case kinds.DateTimeType():
            return _times(datetime, (None, UTC))
        case kinds.TimeType():
            return _times(time, (None,))
        case kinds.CollectionType():
            return _collection(_COLLECTIONS[type(kind)], [_check_of(kind.item_type, records, trusting)])
        case kinds.TupleType():
            return _collection(tuple, [_check_of(part, records, trusting) for part in kind.item_types])
        case kinds.DictType():
            return _collection(
                dict, [_check_of(kind.key_type, records, trusting), _check_of(kind.value_type, records, trusting)]
            )
        case kinds.StructType() | kinds.DataclassType() | kinds.NamedTupleType() | kinds.TypedDictType():
            return records.get(id(kind)) or _record(kind, records, trusting)
    return _CLASSES[type(kind)]


def _scan_all(steps: Iterable[Step], values: Iterable[Any], checks: Iterable[Any]) -> Times | None:
    """Scan the children of a value."""
    found: list[tuple[Path, datetime | time]] = []
    for step, value, check in zip(steps, values, checks):  # noqa: B905 (some are endless)
        if type(value) is not check:
            if type(check) is not FunctionType or (inner := check(value)) is None:
                return None
            for path, each in inner:
                found.append(((step, *path), each))
    return found


def _union(checks: list[_Check]) -> Scanner:
    classes = {check for check in checks if isinstance(check, type)}
    scanners = [check for check in checks if not isinstance(check, type)]

    def scan(value: Any) -> Times | None:
        if type(value) in classes:
            return ()
        for scanner in scanners:
            if (found := scanner(value)) is not None:
                return found
        return None

    return scan


def _times(cls: Any, kept_zones: tuple[timezone | None, ...]) -> Scanner:
    def scan(value: Any) -> Times | None:
        if type(value) is not cls:
            return None
        zone = value.tzinfo
        if not value.fold and (zone is kept_zones[0] or zone is kept_zones[-1]):
            return ()
        return [((), value)] if type(zone) is timezone or (type(zone) is ZoneInfo and zone.key) else None

    return scan


def _collection(cls: Any, checks: list[_Check]) -> Scanner:
    """The children of a value have the types `checks`, again and again."""
    simple = set(checks) if len(checks) == 1 and isinstance(checks[0], type) else None

    def scan(value: Any) -> Times | None:
        if type(value) is not cls or (value and not checks):
            return None
        if simple is not None:
            return () if simple.issuperset(map(type, value)) else None
        found = _scan_all(count(), chain.from_iterable(value.items()) if cls is dict else value, cycle(checks))
        # Keys that differ may be one moment in UTC. And the positions in a set are those of the loaded members.
        in_keys = found and (
            cls in (set, frozenset) or (cls is dict and any(int(path[0]) % 2 == 0 for path, _ in found))
        )
        return None if in_keys else found

    return scan


def _record(kind: Any, records: dict[int, Scanner], trusting: bool) -> Scanner:
    cls = get_origin(kind.cls) or kind.cls
    names = [field.name for field in kind.fields]
    declared, has_dict = set(names), bool(cls.__dictoffset__)
    checks: dict[str, _Check] = {}

    def scan_object(value: Any) -> Times | None:
        if type(value) is not cls:
            return None
        if not has_dict:
            return _scan_all(names, [getattr(value, name, ABSENT) for name in names], checks.values())
        if len(own := value.__dict__) != len(names):
            return None
        # This is _scan_all(), whose iterators would double the time of a small object.
        found: Times = ()
        for name, item in own.items():
            if type(item) is not (check := checks.get(name)):
                if type(check) is not FunctionType or (inner := check(item)) is None:
                    return None
                if inner:
                    found = [*found, *(((name, *path), each) for path, each in inner)]
        return found

    def scan_tuple(value: Any) -> Times | None:
        return _scan_all(count(), value, checks.values()) if type(value) is cls else None

    def scan_dict(value: Any) -> Times | None:
        return _scan_all(count(1, 2), value.values(), map(checks.get, value)) if type(value) is dict else None

    scan = {kinds.NamedTupleType: scan_tuple, kinds.TypedDictType: scan_dict}.get(type(kind), scan_object)
    slots = {name for base in cls.__mro__ for name in vars(base).get("__slots__", ())} - {"__dict__", "__weakref__"}
    may_have_more = not slots <= declared or (has_dict and isinstance(kind, kinds.NamedTupleType))
    # msgspec skips the private fields of attrs.
    if (initializer_of(cls) and not trusting) or may_have_more or hasattr(cls, "__attrs_attrs__"):
        return lambda value: None
    records[id(kind)] = scan
    checks |= {field.name: _check_of(field.type, records, trusting) for field in kind.fields}
    return scan


def _scan_json(value: Any, depth: int = 1) -> Times | None:
    if type(value) is dict and all(type(key) is str for key in value):
        value = value.values()
    elif type(value) is not list:
        return () if type(value) in JSON_SCALARS else None
    if depth > JSON_DEPTH_MAX:
        return None
    return () if all(type(item) in JSON_SCALARS or _scan_json(item, depth + 1) is not None for item in value) else None
