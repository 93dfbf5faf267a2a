"""Looks into an object of any class, also of a class that msgspec cannot write."""

import asyncio
import enum
import logging
import pickle
import re
import socket
import struct
import threading
import weakref
from collections import Counter, deque
from collections.abc import Iterator, MappingView
from concurrent.futures import Executor
from contextvars import ContextVar
from functools import partial
from itertools import count, repeat
from types import (
    CellType,
    FunctionType,
    MappingProxyType,
    MemberDescriptorType,
    ModuleType,
)
from typing import Any, Final

from raftnode.embedded.structure import (
    ABSENT,
    ATOMS,
    assign,
    fields_of,
    ignored_attributes,
    per_class,
)

RESOURCES: Final = (
    *(type(threading.Lock()), type(threading.RLock()), threading.Condition, threading.Semaphore, threading.local),
    *(asyncio.Lock, asyncio.Condition, asyncio.Semaphore, asyncio.AbstractEventLoop),
    *(logging.Logger, logging.LoggerAdapter, logging.Handler, threading.Thread, Executor, socket.socket, ModuleType),
)
"""Objects that belong to one process, and hold no data."""

LEAVES: Final = (*ATOMS, bytearray, memoryview, re.Pattern, type)
SEQUENCES: Final = (list, tuple, deque)
SETS: Final = (set, frozenset)
MAPPINGS: Final = (dict, MappingProxyType)
COLLECTIONS: Final = (*SEQUENCES, *SETS, *MAPPINGS)
WEAK_COLLECTIONS: Final = (weakref.WeakSet, weakref.WeakKeyDictionary, weakref.WeakValueDictionary)

_PYDANTIC_MARKER: Final = "__pydantic_initialised__"
"""pydantic 1 sets it in the `__init__()` of a dataclass, which loading does not call."""


class Attributes(dict[str, Any]):
    """The attributes of an object, as a part of its content."""


class Hidden(list[Any]):
    """The content of an object that shows at most its size, such as a generator."""


@per_class
def saved_fields(cls: type) -> frozenset[str]:
    """Return the fields that msgspec writes. It skips the private fields of attrs."""
    if hasattr(cls, "__attrs_attrs__"):
        return frozenset(name for name in fields_of(cls) or () if not name.startswith("_"))
    return frozenset(fields_of(cls) or ())


def without_defaults(mapping: Any) -> dict[Any, Any]:
    """Return the items that differ from a missing one. Any reader of a defaultdict adds the others."""
    factory: Any = int if isinstance(mapping, Counter) else getattr(mapping, "default_factory", None)
    has_empty_default = factory in (int, float, list, set, dict)
    return {key: item for key, item in mapping.items() if not (has_empty_default and item == factory())}


def content_of(value: Any) -> object:
    """Return the data in an object of an unsupported class, as far as Python shows it. Mostly, pickle saves that."""
    match value:
        case FunctionType():
            return id(value.__code__), value.__defaults__, value.__closure__
        case partial():
            return value.func, value.args, value.keywords, stored_attributes(value)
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
        return repr(value).partition(" at 0x")[0] if isinstance(value, count | repeat) else Hidden()
    try:
        reduced = value.__reduce_ex__(4)
    except TypeError, RuntimeError, pickle.PicklingError:
        if hasattr(type(value), "digest"):
            return value.digest()
        if hasattr(type(value), "qsize"):
            return Hidden([value.qsize()]) if value.qsize() else []
        return () if isinstance(value, MappingView | struct.Struct | ContextVar) else Hidden()
    if isinstance(reduced, str):
        return reduced
    arguments, state, items, pairs = [*reduced, None, None, None][1:5]
    if state is None or isinstance(state, dict):
        ignored = layout_of(type(value))[1]
        state = Attributes({name: each for name, each in (state or {}).items() if name not in ignored})
    return arguments, state, list(items or ()), list(pairs or ())


@per_class
def layout_of(cls: type) -> tuple[tuple[str, ...], frozenset[str]]:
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
    names, ignored = layout_of(type(value))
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
        if isinstance(value, COLLECTIONS):
            stack += value
            stack += value.values() if isinstance(value, MAPPINGS) else ()
        if not isinstance(value, RESOURCES):
            stack += stored_attributes(value).values()


def set_attribute(owner: object, name: str, item: object) -> None:
    """Set any attribute, also of a frozen class."""
    if name in layout_of(type(owner))[0]:
        assign(owner, name, item)
    else:
        vars(owner)[name] = item
