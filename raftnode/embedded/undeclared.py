"""Guards the data that msgspec does not write, such as a list that `__post_init__()` creates and commands fill.

`equality` finds every difference in supported types, and its verdicts are replicated, so they cannot change. This
module asks only whether data is missing, and looks into objects of any class.
"""

import asyncio
import copy
import enum
import itertools
import logging
import pickle
import re
import socket
import threading
import weakref
from collections import Counter, OrderedDict, defaultdict, deque
from collections.abc import Iterable, Iterator
from concurrent.futures import Executor
from datetime import datetime
from decimal import Decimal
from types import CellType, FunctionType, MappingProxyType, MemberDescriptorType, ModuleType
from typing import Any, Final, NamedTuple, TypeVar

import msgspec

from raftnode.embedded.structure import (
    ABSENT,
    ATOMS,
    assign,
    children,
    fields_of,
    ignored_attributes,
    per_class,
    sorted_members,
)

T = TypeVar("T")

RESOURCES: Final = (
    *(type(threading.Lock()), type(threading.RLock()), threading.Condition, threading.Semaphore, threading.local),
    *(asyncio.Lock, asyncio.Condition, asyncio.Semaphore, asyncio.AbstractEventLoop),
    *(logging.Logger, logging.LoggerAdapter, logging.Handler, threading.Thread, Executor, socket.socket, ModuleType),
)
"""Objects that belong to one process, and hold no data."""

_LEAVES: Final = (*ATOMS, bytearray, memoryview, re.Pattern, type)
_SEQUENCES: Final = (list, tuple, deque)
_SETS: Final = (set, frozenset)
_MAPPINGS: Final = (dict, MappingProxyType)
_COLLECTIONS: Final = (*_SEQUENCES, *_SETS, *_MAPPINGS)

_Child = tuple[str, object, Any, Any]
"""A format and its argument, which describe a step, and then the original and the loaded value behind that step."""


class Dropped(NamedTuple):
    """A place, such as `["a"].payments`, that has other data after loading. `loaded` may be ABSENT."""

    place: str
    loaded: object

    def __str__(self) -> str:
        return (
            f"the value{self.place} has data that loading does not restore; declare it as a field that "
            "__post_init__() does not reset, or make it a cached_property if it is a cache"
        )


def find_dropped(value: object, loaded: object, first_index: int = 0) -> Iterator[Dropped]:
    """Give the places at which `loaded` lacks data of `value`. A list `value` begins at `first_index`."""
    # Attributes may form cycles and long chains. `seen` keeps temporary objects alive, so that their ids stay unique.
    seen: dict[tuple[int, int], object] = {}
    queue: deque[tuple[Any, Any, Any]] = deque([(None, value, loaded)])
    while queue:
        trail, one, other = queue.popleft()
        if (key := (id(one), id(other))) in seen:
            continue
        seen[key] = one, other
        if (inner := _pair_children(one, other, 0 if trail else first_index)) is None:
            yield Dropped(_place(trail), other)
            continue
        for form, step, left, right in inner:
            if left is not right and not (type(left) is type(right) in (str, int) and left == right):
                queue.append(((trail, form, step), left, right))


def _place(trail: Any) -> str:
    text = ""
    while trail:
        trail, form, step = trail
        # The inside of a library's object means nothing to the user.
        text = form.format(step) + text if form else ""
    return text


def _pair_children(one: Any, other: Any, first_index: int) -> Iterable[_Child] | None:
    """Return the children of two values side by side; None: the values themselves have different data."""
    if isinstance(one, enum.Enum) or isinstance(other, enum.Enum):
        return () if one == other else None
    if fields_of(type(one)) is not None:
        return None if fields_of(type(other)) is None else _pair_attributes(one, other)
    if isinstance(one, _COLLECTIONS):
        items = _pair_items(one, other, first_index)
        return None if items is None else itertools.chain(items, _pair_attributes(one, other))
    if isinstance(one, _LEAVES):
        if not (isinstance(other, _LEAVES) and _is_equal_leaf(one, other)):
            return None
        return () if type(one) in ATOMS or isinstance(one, type) else _pair_attributes(one, other)
    if isinstance(one, RESOURCES):
        return ()
    return [("", None, _content(one), _content(other))] if type(one) is type(other) else None


def _is_equal_leaf(one: Any, other: Any) -> bool:
    if isinstance(one, datetime) and isinstance(other, datetime) and one.tzinfo and other.tzinfo:
        # A time in a repeated hour equals no time in another zone.
        return not one - other
    if isinstance(one, (float, Decimal)) and repr(one) == repr(other):
        return True  # NaN equals nothing.
    return bool(one == other)


def _pair_attributes(one: object, other: object) -> Iterator[_Child]:
    left, right = stored_attributes(one), stored_attributes(other)
    for name in left | right:
        yield (
            ".{}",
            name,
            left[name] if name in left else getattr(type(one), name, ABSENT),
            right[name] if name in right else getattr(type(other), name, ABSENT),
        )


def _pair_items(one: Any, other: Any, first_index: int) -> Iterable[_Child] | None:
    if type(one) is type(other) and len(one) != len(other) and isinstance(one, defaultdict | Counter):
        one, other = _without_defaults(one), _without_defaults(other)
    family = _SEQUENCES if isinstance(one, _SEQUENCES) else _MAPPINGS if isinstance(one, _MAPPINGS) else _SETS
    if not isinstance(other, family) or len(one) != len(other):
        return None
    if family is _SEQUENCES:
        return zip(itertools.repeat("[{}]"), itertools.count(first_index), one, other)
    return _pair_by_key(one, other)


def _without_defaults(mapping: Any) -> dict[Any, Any]:
    """Return the items that differ from a missing one. Any reader of a defaultdict adds the others."""
    factory = getattr(mapping, "default_factory", int)
    has_empty_default = factory in (int, float, list, set, dict)
    return {key: item for key, item in mapping.items() if not (has_empty_default and item == factory())}


def _pair_by_key(one: Any, other: Any) -> Iterator[_Child]:
    partners = {key: key for key in other}
    if not isinstance(other, OrderedDict) and all(key in partners for key in one):
        keys, others = one, [partners[key] for key in one]
    else:
        keys, others = (sorted_members(one), sorted_members(other)) if isinstance(one, _SETS) else (one, other)
    for key, partner in zip(keys, others, strict=True):
        if isinstance(one, _SETS):
            yield " (a member)", None, key, partner
        else:
            yield " (a key)", None, key, partner
            yield "[{!r:.40}]", key, one[key], other[partner]


def _content(value: Any) -> object:
    """Return the data in an object of an unsupported class, as far as Python shows it. Mostly, pickle saves that."""
    match value:
        case FunctionType():
            return id(value.__code__), value.__defaults__, value.__closure__
        case CellType():
            return None if value == CellType() else value.cell_contents
        case weakref.ref():
            return value()
        case threading.Event() | asyncio.Event():
            return value.is_set()
    if type(value).__module__ == "itertools":
        # Pickling these is deprecated. count() and repeat() show their position.
        return repr(value).partition(" at 0x")[0]
    try:
        reduced = value.__reduce_ex__(4)
    except (TypeError, RuntimeError, pickle.PicklingError):
        return [getattr(value, name)() for name in ("digest", "qsize") if hasattr(type(value), name)]
    if isinstance(reduced, str):
        return reduced
    arguments, state, items, pairs = [*reduced, None, None, None][1:5]
    if state is None or isinstance(state, dict):
        state = {name: each for name, each in (state or {}).items() if name not in _layout(type(value))[1]}
    return arguments, state, list(items or ()), list(pairs or ())


@per_class
def _layout(cls: type) -> tuple[tuple[str, ...], frozenset[str]]:
    """Return the fields and slots of a class, also the private ones, and the attributes that do not count."""
    slots = [
        name
        for base in cls.__mro__
        if "__slots__" in vars(base)
        for name, each in vars(base).items()
        if isinstance(each, MemberDescriptorType)
    ]
    ignored = ignored_attributes(cls)
    return tuple(name for name in dict.fromkeys((*(fields_of(cls) or ()), *slots)) if name not in ignored), ignored


def stored_attributes(value: object) -> dict[str, Any]:
    """Return the attributes of an object or a collection, declared or not."""
    names, ignored = _layout(type(value))
    found = {name: each for name in names if (each := getattr(value, name, ABSENT)) is not ABSENT}
    if (own := getattr(value, "__dict__", None)) and own is not value:
        # A reader in another thread may be filling a cached property.
        found |= {name: each for name, each in own.copy().items() if name not in ignored}
    return found


def reachable(root: object) -> Iterator[Any]:
    """Give a value and each object inside it once, apart from simple values."""
    seen, stack = set(), [root]
    while stack:
        value: Any = stack.pop()
        if type(value) in ATOMS or isinstance(value, (enum.Enum, type)) or id(value) in seen:
            continue
        seen.add(id(value))
        yield value
        if isinstance(value, _COLLECTIONS):
            stack += value
            stack += value.values() if isinstance(value, _MAPPINGS) else ()
        if not isinstance(value, RESOURCES):
            stack += stored_attributes(value).values()


def whole_copy(value: T) -> T:
    """Return a deep copy that shares the RESOURCES. `deepcopy()` alone drops attributes of a Struct or a Counter."""
    objects = list(reachable(value))
    copies = {id(each): each for each in objects if isinstance(each, RESOURCES)}
    result = copy.deepcopy(value, copies)
    for each in objects:
        if isinstance(each, _COLLECTIONS) or fields_of(type(each)) is not None:
            copied = copies.get(id(each), each)
            for name, item in stored_attributes(each).items():
                found = getattr(copied, name, ABSENT)
                if found is not copies.get(id(item), item) and (found is ABSENT or any(find_dropped(item, found))):
                    set_attribute(copied, name, copy.deepcopy(item, copies))
    return result


def set_attribute(owner: object, name: str, item: object) -> None:
    """Set any attribute, also of a frozen class."""
    if name in _layout(type(owner))[0]:
        assign(owner, name, item)
    else:
        vars(owner)[name] = item


def filled_slots(machine: msgspec.Struct) -> dict[str, Any]:
    """Return the slots of a machine's base classes in which a new machine has other data."""
    if _layout(type(machine))[0] == machine.__struct_fields__:
        return {}
    new = stored_attributes(type(machine)())
    return {
        name: item
        for name, item in stored_attributes(machine).items()
        if name not in machine.__struct_fields__ and any(find_dropped(item, new.get(name, ABSENT)))
    }


def move_state(source: msgspec.Struct, target: msgspec.Struct) -> None:
    """Give `target` the fields and the filled slots of a machine, without a copy."""
    slots = {name: item for name, item in filled_slots(source).items() if hasattr(type(target), name)}
    for name, item in (children(source) | slots).items():
        setattr(target, name, item)
