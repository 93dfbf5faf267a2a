"""Corrections restore what a value loses in msgpack: the zone and fold of a time, and the exact type at a place.

A value travels as the bytes that version 0.2.0 writes, and a list of corrections. Most values need none.
"""

import enum
import zoneinfo
from collections import Counter, OrderedDict, defaultdict
from collections.abc import Callable, Sequence
from datetime import datetime, time, timedelta, timezone, tzinfo
from decimal import Decimal
from functools import partial
from typing import Any, Final, Literal

import msgspec

from raftnode.embedded.equality import Difference
from raftnode.embedded.errors import ZoneMissing
from raftnode.embedded.structure import Path, changed, initializer_of

_FACTORIES: Final = (list, dict, set, int, float, str, Decimal, Counter)
_TYPES: Final[dict[str, Callable[[Any], Any]]] = {
    **{cls.__name__: cls for cls in (int, float, str, bytes, bytearray, tuple, set, frozenset, Counter, OrderedDict)},
    **{f"defaultdict({cls.__name__})": partial(defaultdict, cls) for cls in _FACTORIES},
}
"""The types that a field may hold in place of an equal value of the annotated type."""


class Zoned(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=1):
    """The fold and the zone of a datetime or a time.

    `key` names a ZoneInfo. Without it, `offset` is that of a `timezone`, which may have a `name`; None: it is naive.
    """

    path: Path
    fold: Literal[0, 1]
    offset: timedelta | None
    key: str | None
    name: str | None

    def apply(self, value: datetime | time) -> datetime | time:
        """Return the value in its zone. Raises ZoneMissing."""
        zone = self._zone()
        if isinstance(value, time) or self.offset is None:
            return value.replace(tzinfo=zone, fold=self.fold)
        moved = value.astimezone(zone)
        if moved.utcoffset() == self.offset and moved.fold == self.fold:
            return moved
        # A local time that the zone skips, or a fold without effect.
        local = value.astimezone(timezone(self.offset)).replace(tzinfo=zone, fold=self.fold)
        # If this host's database has other rules for that day, the moment and the local time stay what they were.
        return (
            local if local.utcoffset() == self.offset else local.replace(tzinfo=timezone(self.offset, self.key or ""))
        )

    def _zone(self) -> tzinfo | None:
        if self.key is not None:
            return _zone_named(self.key)
        if self.offset is None:
            return None
        return timezone(self.offset) if self.name is None else timezone(self.offset, self.name)


def _zone_named(key: str) -> zoneinfo.ZoneInfo:
    try:
        return zoneinfo.ZoneInfo(key)
    except zoneinfo.ZoneInfoNotFoundError, OSError:
        raise ZoneMissing(f"this host lacks the time zone {key[:100]}: install tzdata") from None


class Retyped(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=2):
    """The type of a value that is not the annotated one, such as an int in a float field."""

    path: Path
    name: str

    def apply(self, value: object) -> object:
        """Return the value as that type."""
        return _TYPES[self.name](value.value if isinstance(value, enum.Enum) else value)


Correction = Zoned | Retyped


def correction_of(found: Difference, *, keeps_types: bool) -> Correction | None:
    """Return what turns the loaded value of a difference into the original one; None: nothing does."""
    path, value, loaded = found
    cls = type(value)
    if cls is type(loaded):
        return zone_of(path, value) if cls in (datetime, time) else None
    name = cls.__name__
    if cls is defaultdict and value.default_factory in _FACTORIES:
        name += f"({value.default_factory.__name__})"
    elif _TYPES.get(name) is not cls:
        return None
    return Retyped(path, name) if keeps_types and _is_convertible(value, loaded) else None


def _is_convertible(value: object, loaded: object) -> bool:
    families = ((int, float, Decimal), (bytes, bytearray), (set, frozenset), tuple, dict)
    return isinstance(loaded, enum.Enum) or any(
        isinstance(value, family) and isinstance(loaded, family) for family in families
    )


def zone_of(path: Path, value: datetime | time) -> Zoned:
    """Return the nearest zone of the standard library. It is the same zone, unless a library like pytz has made it."""
    zone, offset = value.tzinfo, value.utcoffset()
    fold: Literal[0, 1] = 1 if value.fold else 0
    if type(zone) is zoneinfo.ZoneInfo and zone.key:
        return Zoned(path, fold, offset, zone.key, None)
    if isinstance(key := getattr(zone, "key", None) or getattr(zone, "zone", None), str):
        # pytz has no fold. It chooses between the two offsets of a repeated hour in another way.
        for each in (fold, 1):
            if value.replace(tzinfo=_zone_named(key), fold=each).utcoffset() == offset:
                return Zoned(path, each, offset, key, None)
    name = value.tzname()
    has_name = offset is not None and repr(zone) != repr(timezone(offset))
    is_default = type(zone) is not timezone and offset is not None and name == timezone(offset).tzname(None)
    return Zoned(path, fold, offset, None, name if has_name and not is_default else None)


def corrected(value: Any, corrections: Sequence[Correction]) -> Any:
    """Apply corrections to a value that was just loaded. Raises ValueError if they do not fit it, or ZoneMissing."""
    try:
        if times := [(each.path, each.apply) for each in corrections if type(each) is Zoned]:
            value = changed(value, times, _initialize_again)
        if len(times) < len(corrections):
            value = changed(value, [(each.path, each.apply) for each in corrections if type(each) is Retyped])
    except (LookupError, TypeError, AttributeError, ArithmeticError) as error:
        raise ValueError(f"a correction does not fit its value: {error!r}") from error
    return value


def _initialize_again(record: object) -> None:
    """An object may derive attributes from a time, which was still in UTC when msgspec made the object."""
    if (initialize := initializer_of(type(record))) is not None:
        initialize(record)
