"""Guards the data that msgspec does not write, such as a list that `__post_init__()` creates and commands fill.

`equality` finds every difference in supported types, and its verdicts are replicated, so they cannot change. This
module asks only whether data is missing, and looks into objects of any class.

Callbacks are not data, although loading does not restore them. An empty group, such as `{"mail": deque()}`, is data,
because an index cannot be told from data by its shape.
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
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import Executor
from datetime import datetime
from decimal import Decimal
from functools import partial
from types import (
    BuiltinMethodType,
    CellType,
    FunctionType,
    MappingProxyType,
    MemberDescriptorType,
    MethodType,
    ModuleType,
)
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
_WEAK_COLLECTIONS: Final = (weakref.WeakSet, weakref.WeakKeyDictionary, weakref.WeakValueDictionary)

_PYDANTIC_MARKER: Final = "__pydantic_initialised__"
"""pydantic 1 sets it in the `__init__()` of a dataclass, which loading does not call."""

_CALLBACK_DEPTH_MAX: Final = 20
"""Anything deeper counts as data, and so does a cycle."""

_OWN_METHODS_DEPTH: Final = 2
"""How many collections deep an attribute is searched for methods of its owner."""

_ATTRIBUTE: Final = ".{}"

_Child = tuple[str, object, Any, Any]
"""A format and its argument, which describe a step, and then the original and the loaded value behind that step."""


class Dropped(NamedTuple):
    """A place, such as `["a"].payments`, that has other data after loading. `loaded` may be ABSENT."""

    place: str
    loaded: object
    is_private: bool = False
    """Whether an attribute on the way to the place begins with `_`."""

    def __str__(self) -> str:
        return (
            f"the value{self.place} has data that loading does not restore; declare it as a field that "
            "__post_init__() does not reset, or, if it is only a cache or an index of the fields, build it in "
            "`@functools.cached_property def _index(self): return build_index(self)`, and discard it with "
            "`vars(self).pop('_index', None)` whenever those fields change"
        )


def find_dropped(value: object, loaded: object, first_index: int = 0, *, strict: bool = False) -> Iterator[Dropped]:
    """Give the places at which `loaded` lacks data of `value`. A list `value` begins at `first_index`.

    If `strict`, callbacks count too.
    """
    # Attributes may form cycles and long chains. `seen` keeps temporary objects alive, so that their ids stay unique.
    seen: dict[tuple[int, int], object] = {}
    queue: deque[tuple[Any, Any, Any]] = deque([(None, value, loaded)])
    while queue:
        trail, one, other = queue.popleft()
        if (key := (id(one), id(other))) in seen:
            continue
        if not strict and _is_registered_callback(one, other):
            continue
        if (inner := _pair_children(one, other, 0 if trail else first_index, strict)) is None:
            yield _dropped(trail, other)
            continue
        seen[key] = one, other
        for form, step, left, right in inner:
            if left is right or (type(left) is type(right) in (str, int) and left == right):
                continue
            is_undeclared = form == _ATTRIBUTE and step not in _saved_fields(type(one))
            if is_undeclared and _own_methods(left, one) != _own_methods(right, other):
                yield _dropped((trail, form, step), right)
            else:
                queue.append(((trail, form, step), left, right))


def _dropped(trail: Any, loaded: object) -> Dropped:
    text, is_private = "", False
    while trail:
        trail, form, step = trail
        # The inside of a library's object means nothing to the user.
        text = form.format(step) + text if form else ""
        is_private = is_private or (form == _ATTRIBUTE and step.startswith("_"))
    return Dropped(text, loaded, is_private)


@per_class
def _saved_fields(cls: type) -> frozenset[str]:
    """Return the fields that msgspec writes. It skips the private fields of attrs."""
    if hasattr(cls, "__attrs_attrs__"):
        return frozenset(name for name in fields_of(cls) or () if not name.startswith("_"))
    return frozenset(fields_of(cls) or ())


def _own_methods(value: Any, owner: object, depth: int = 0) -> list[str]:
    """Return the methods of `owner` and of its fields that a value holds. They are data, such as a next step."""
    if isinstance(value, _COLLECTIONS) and depth < _OWN_METHODS_DEPTH:
        members = value.values() if isinstance(value, _MAPPINGS) else value
        return sorted(name for member in members for name in _own_methods(member, owner, depth + 1))
    method = value.func if isinstance(value, partial) else value
    if not isinstance(method, MethodType | BuiltinMethodType):
        return []
    parts = (owner, *(getattr(owner, name, owner) for name in _saved_fields(type(owner))))
    return [method.__name__] if any(method.__self__ is part for part in parts if part is not None) else []


def _is_registered_callback(one: Any, other: Any) -> bool:
    """Return whether `one` is only callbacks, in a place that loading leaves empty or gives a default callback."""
    if other is None or other is ABSENT:
        return bool(_count_callbacks(one))
    if not (callable(one) and callable(other)) or _origin(one) == _origin(other):
        return False
    return bool(_count_callbacks(one) and _count_callbacks(other))


def _without_callbacks(one: Any, other: Any) -> Any:
    """Return the items of `one` without the callbacks that `other` lacks."""
    if isinstance(one, _MAPPINGS):
        return {key: item for key, item in one.items() if key in other or not _count_callbacks({key: item})}
    # A callback that loading creates too may hold data, so it is compared.
    defaults = {_origin(each) for each in other if callable(each)}
    members = [each for each in one if not _count_callbacks(each) or _origin(each) in defaults]
    return set(members) if isinstance(one, _SETS) else members


def _origin(callback: Any) -> tuple[type, str | None]:
    """Return what is equal for the callbacks that two runs of `__post_init__()` create."""
    target = callback() if isinstance(callback, weakref.ref) else callback
    function = target.func if isinstance(target, partial) else target
    return type(target), getattr(function, "__qualname__", None)


def _count_callbacks(value: Any, depth: int = 0) -> int | None:
    """Return the number of callbacks in a value, so 0 for an empty collection; None: it has data."""
    if depth > _CALLBACK_DEPTH_MAX:
        return None
    count = partial(_count_callbacks, depth=depth + 1)
    if isinstance(value, FunctionType | MethodType | partial):
        return 1
    if isinstance(value, weakref.ref):
        # The program owns a listener, but a record or a collection may be a part of the state.
        target = value()
        return None if isinstance(target, _COLLECTIONS) or fields_of(type(target)) is not None else 1
    if isinstance(value, _WEAK_COLLECTIONS):
        return count(_content(value))
    if isinstance(value, _COLLECTIONS):
        return None if stored_attributes(value) else _count_in_items(value, count)
    if not callable(value) or isinstance(value, type):
        return None
    # A callable object with data cannot be told from other data.
    for name, item in stored_attributes(value).items():
        if not (name.startswith("__") or item is None or isinstance(item, RESOURCES)) and count(item) is None:
            return None
    return 1


def _count_in_items(collection: Any, count: Callable[[Any], int | None]) -> int | None:
    members = collection
    if isinstance(collection, _MAPPINGS):
        # The key of a callback is only a label. `{callback: None}` is an ordered set.
        items = _without_defaults(collection).items()
        members = (key if item is None and callable(key) else item for key, item in items)
    total = 0
    for member in members:
        # An empty group is data, because it has a key or a position.
        if not (found := count(member)):
            return None
        total += found
    return total


def _pair_children(one: Any, other: Any, first_index: int, strict: bool) -> Iterable[_Child] | None:
    """Return the children of two values side by side; None: the values themselves have different data."""
    if isinstance(one, enum.Enum) or isinstance(other, enum.Enum):
        return () if one == other else None
    if fields_of(type(one)) is not None:
        return None if fields_of(type(other)) is None else _pair_attributes(one, other)
    if isinstance(one, _COLLECTIONS):
        items = _pair_items(one, other, first_index, strict)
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
            _ATTRIBUTE,
            name,
            left[name] if name in left else _class_default(type(one), name),
            right[name] if name in right else _class_default(type(other), name),
        )


def _class_default(cls: type, name: str) -> object:
    default = getattr(cls, name, ABSENT)
    return ABSENT if isinstance(default, MemberDescriptorType) else default


def _pair_items(one: Any, other: Any, first_index: int, strict: bool) -> Iterable[_Child] | None:
    if type(one) is type(other) and len(one) != len(other) and isinstance(one, defaultdict | Counter):
        one, other = _without_defaults(one), _without_defaults(other)
    family = _SEQUENCES if isinstance(one, _SEQUENCES) else _MAPPINGS if isinstance(one, _MAPPINGS) else _SETS
    if not isinstance(other, family):
        return None
    if len(one) > len(other) and not strict:
        one = _without_callbacks(one, other)
    if len(one) != len(other):
        return None
    if family is _SEQUENCES:
        return zip(itertools.repeat("[{}]"), itertools.count(first_index), one, other)
    return _pair_by_key(one, other)


def _without_defaults(mapping: Any) -> dict[Any, Any]:
    """Return the items that differ from a missing one. Any reader of a defaultdict adds the others."""
    factory: Any = int if isinstance(mapping, Counter) else getattr(mapping, "default_factory", None)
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
        case weakref.WeakSet():
            return set(map(weakref.ref, value))
        case weakref.WeakKeyDictionary():
            return {weakref.ref(key): item for key, item in value.items()}
        case weakref.WeakValueDictionary():
            return {key: weakref.ref(item) for key, item in value.items()}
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
    ignored = ignored_attributes(cls) | {_PYDANTIC_MARKER}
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
                if found is not copies.get(id(item), item) and (
                    found is ABSENT or any(find_dropped(item, found, strict=True))
                ):
                    set_attribute(copied, name, copy.deepcopy(item, copies))
    return result


def set_attribute(owner: object, name: str, item: object) -> None:
    """Set any attribute, also of a frozen class."""
    if name in _layout(type(owner))[0]:
        assign(owner, name, item)
    else:
        vars(owner)[name] = item


def filled_slots(machine: msgspec.Struct, *, strict: bool = True) -> dict[str, Any]:
    """Return the slots of a machine's base classes in which a new machine has other data.

    If `strict`, callbacks count too.
    """
    if _layout(type(machine))[0] == machine.__struct_fields__:
        return {}
    new = stored_attributes(type(machine)())
    return {
        name: item
        for name, item in stored_attributes(machine).items()
        if name not in machine.__struct_fields__ and any(find_dropped(item, new.get(name, ABSENT), strict=strict))
    }


def move_state(source: msgspec.Struct, target: msgspec.Struct) -> None:
    """Give `target` the fields and the filled slots of a machine, without a copy."""
    slots = {name: item for name, item in filled_slots(source).items() if hasattr(type(target), name)}
    for name, item in (children(source) | slots).items():
        setattr(target, name, item)
