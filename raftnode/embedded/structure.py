"""The structure of a value: its children, and the paths that lead to them.

A step of a path is the name of an attribute, or a position. A set's members are sorted. In a dictionary, the key of
item n has the position 2n, and its value 2n + 1. So a path means the same on every node.
"""

import copy
import dataclasses
import enum
from collections import deque
from collections.abc import Callable, Iterable, Iterator
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from functools import cache, cached_property
from itertools import chain
from typing import Any, Final
from uuid import UUID

import msgspec

Step = int | str
Path = tuple[Step, ...]
Change = Callable[[Any], Any]

encode: Final = msgspec.msgpack.Encoder().encode

ATOMS: Final = frozenset({type(None), bool, int, float, str, bytes, Decimal, UUID, date, datetime, time, timedelta})
"""The immutable types without children, apart from enums."""

CONTAINERS: Final = (list, dict, set, bytearray, deque)
"""The mutable containers."""

ABSENT: Final = sentinel("ABSENT")
"""Stands for an attribute or a key that a value lacks."""


def per_class[T](function: Callable[[Any], T]) -> Callable[[type], T]:
    """`functools.cache`, whose own annotation does not take classes."""
    return cache(function)


@per_class
def fields_of(cls: type) -> tuple[str, ...] | None:
    """Return the declared fields of a Struct, a dataclass or a class of attrs; None: it is another class."""
    if issubclass(cls, msgspec.Struct):
        return cls.__struct_fields__
    if dataclasses.is_dataclass(cls):
        return tuple(field.name for field in dataclasses.fields(cls))
    declared = getattr(cls, "__attrs_attrs__", None)
    return None if declared is None else tuple(field.name for field in declared)


@per_class
def is_frozen(cls: type) -> bool:
    """Return whether a class is a frozen Struct or a frozen dataclass."""
    options = getattr(cls, "__struct_config__", None) or getattr(cls, "__dataclass_params__", None)
    return options is not None and bool(options.frozen)


@per_class
def initializer_of(cls: type) -> Callable[[Any], None] | None:
    """Return the method that msgspec calls on an object that it has loaded; None: the class has none."""
    return getattr(cls, "__post_init__", None) or getattr(cls, "__attrs_post_init__", None)


def is_mutable(value: object) -> bool:
    """Return whether a value itself can change. Those inside it do not count."""
    cls = type(value)
    return isinstance(value, CONTAINERS) or (fields_of(cls) is not None and not is_frozen(cls))


def ignored_attributes(cls: type) -> frozenset[str]:
    """Return the attributes that are not state. Any reader may fill a cached property, and only on its own node."""
    caches = {name for base in cls.__mro__ for name, each in vars(base).items() if isinstance(each, cached_property)}
    return frozenset({*caches, "__dict__", "__weakref__", "__orig_class__"})


@per_class
def _layout(cls: Any) -> tuple[tuple[str, ...], frozenset[str]] | None:
    """Return the fields and slots of a class, and the attributes that do not count; None: it has no attributes."""
    slots = tuple(name for base in cls.__mro__ for name in vars(base).get("__slots__", ()) if hasattr(base, name))
    fields = fields_of(cls)
    if fields is None:
        # Other objects occur if a machine has its own dump(), or if __post_init__() creates them.
        is_plain_object = cls.__repr__ is object.__repr__ and bool(slots or cls.__dictoffset__)
        if not is_plain_object or issubclass(cls, enum.Enum):
            return None
    ignored = ignored_attributes(cls)
    return tuple(name for name in dict.fromkeys((*(fields or ()), *slots)) if name not in ignored), ignored


def attributes(value: object) -> dict[str, Any] | None:
    """Return the attributes of an object, also the undeclared ones; None: it is a container or a simple value."""
    if (layout := _layout(type(value))) is None:
        return None
    names, ignored = layout
    found = {name: getattr(value, name, ABSENT) for name in names}
    if (own := getattr(value, "__dict__", None)) and not own.keys() <= found.keys():
        found |= {name: each for name, each in own.items() if name not in ignored}
    return found


def extras(collection: object) -> dict[str, Any]:
    """Return the attributes of a collection. `Counter[str]()` adds `__orig_class__`, which does not count."""
    return {name: each for name, each in getattr(collection, "__dict__", {}).items() if name != "__orig_class__"}


def children(value: Any) -> dict[Any, Any]:
    """Return the items or the declared fields of a value, by their steps."""
    if isinstance(value, dict):
        return dict(enumerate(chain.from_iterable(value.items())))
    if isinstance(value, (list, tuple, deque)):
        return dict(enumerate(value))
    if isinstance(value, (set, frozenset)):
        return dict(enumerate(sorted_members(value)))
    return {name: getattr(value, name, ABSENT) for name in fields_of(type(value)) or ()}


def sorted_members(members: Iterable[Any]) -> list[Any]:
    """Return the members of a set in the order of their bytes."""
    try:
        return sorted(members, key=lambda member: encode(ordered(member)))
    except TypeError:
        # Only a machine with its own dump() has members that msgspec cannot write.
        return sorted(members, key=repr)


def ordered(value: Any) -> Any:
    """Return a value whose encoding has each set sorted, and each OrderedDict in its present order."""
    if type(value) in ATOMS:
        return value
    if isinstance(value, (set, frozenset)):
        return tuple(sorted(map(ordered, value), key=encode))
    if isinstance(value, (list, tuple)):
        return tuple(map(ordered, value))
    if isinstance(value, dict):
        return {ordered(key): ordered(item) for key, item in value.items()}
    if fields := children(value):
        value = copy.copy(value)
        for name, item in fields.items():
            assign(value, name, ordered(item))
    return value


def changed(value: Any, changes: Iterable[tuple[Path, Change]], after: Callable[[Any], None] | None = None) -> Any:
    """Return `value` with each change applied at its path. Mutable values and all objects change in place.

    `after` gets each object in which something has changed. A wrong path raises LookupError.
    """
    own: list[Change] = []
    below: dict[Step, list[tuple[Path, Change]]] = {}
    for path, change in changes:
        if path:
            below.setdefault(path[0], []).append((path[1:], change))
        else:
            own.append(change)
    if below and (named := attributes(value)) is not None:
        for step, inner in below.items():
            assign(value, str(step), changed(named[str(step)], inner, after))
        if after is not None:
            after(value)
    elif below:
        items = children(value)
        for step, inner in below.items():
            items[step] = changed(items[step], inner, after)
        value = _with_items(value, iter(items.values()))
    for change in own:
        value = change(value)
    return value


def _with_items(value: Any, each: Iterator[Any]) -> Any:
    if isinstance(value, (tuple, frozenset)):
        return getattr(type(value), "_make", type(value))(each)
    if isinstance(value, dict):
        value.clear()
        for key, item in zip(each, each, strict=True):
            value[key] = item
    elif isinstance(value, list):
        value[:] = each
    else:
        value.clear()
        value.update(each)
    return value


def assign(record: Any, name: str, item: object) -> None:
    """Set a field, also of a frozen class."""
    (msgspec.structs.force_setattr if isinstance(record, msgspec.Struct) else object.__setattr__)(record, name, item)


def place_of(value: Any, path: Path, first_index: int = 0) -> str:
    """Return a path as Python would write it, such as `.orders["a"][2]`. A list `value` begins at `first_index`."""
    text = ""
    for step in path:
        if isinstance(step, str) or isinstance(value, (set, frozenset)):
            text += f".{step}" if isinstance(step, str) else " (a member)"
        elif isinstance(value, dict):
            text += f"[{children(value)[step - 1]!r:.40}]" if step % 2 else " (a key)"
        else:
            text += f"[{step + first_index}]"
        named: Any = value if isinstance(value, dict) else attributes(value)
        value = (named if isinstance(step, str) and named else children(value)).get(step, ABSENT)
        first_index = 0
    return text
