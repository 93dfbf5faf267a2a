"""Tells callbacks from data in the attributes that a snapshot does not save."""

import weakref
from collections.abc import Callable
from functools import partial
from types import (
    BuiltinMethodType,
    FunctionType,
    MethodType,
)
from typing import Any, Final

from raftnode.embedded.contents import (
    COLLECTIONS,
    MAPPINGS,
    RESOURCES,
    SETS,
    WEAK_COLLECTIONS,
    content_of,
    saved_fields,
    stored_attributes,
    without_defaults,
)
from raftnode.embedded.structure import (
    ABSENT,
    fields_of,
)

_CALLBACK_DEPTH_MAX: Final = 20
"""Anything deeper counts as data, and so does a cycle."""

_OWN_METHODS_DEPTH: Final = 2
"""How many collections deep an attribute is searched for methods of its owner."""

IsListener = Callable[[object], bool]
"""Returns whether a callback is the program's, so that loading need not restore it."""


def any_callback(callback: object) -> bool:
    return True


def no_callback(callback: object) -> bool:
    return False


def own_methods(value: Any, owner: object, depth: int = 0) -> list[str]:
    """Return the methods of `owner` and of its fields that a value holds. They are data, such as a next step."""
    if isinstance(value, COLLECTIONS) and depth < _OWN_METHODS_DEPTH:
        members = value.values() if isinstance(value, MAPPINGS) else value
        return sorted(name for member in members for name in own_methods(member, owner, depth + 1))
    method = value.func if isinstance(value, partial) else value
    if not isinstance(method, MethodType | BuiltinMethodType):
        return []
    parts = (owner, *(getattr(owner, name, owner) for name in saved_fields(type(owner))))
    return [method.__name__] if any(method.__self__ is part for part in parts if part is not None) else []


def is_registered_callback(one: Any, other: Any, is_listener: IsListener) -> bool:
    """Return whether `one` is only listeners, in a place that loading leaves empty or gives a default callback."""
    if other is None or other is ABSENT:
        return bool(count_callbacks(one, is_listener))
    if not (callable(one) and callable(other)) or _origin(one) == _origin(other):
        return False
    return bool(count_callbacks(one, is_listener) and count_callbacks(other, any_callback))


def without_callbacks(one: Any, other: Any, is_listener: IsListener) -> Any:
    """Return the items of `one` without the listeners that `other` lacks."""
    count = partial(count_callbacks, is_listener=is_listener)
    if isinstance(one, MAPPINGS):
        return {key: item for key, item in one.items() if key in other or not count({key: item})}
    # A callback that loading creates too may hold data, so it is compared.
    defaults = {_origin(each) for each in other if callable(each)}
    members = [each for each in one if not count(each) or _origin(each) in defaults]
    return set(members) if isinstance(one, SETS) else members


def _origin(callback: Any) -> tuple[type, str | None]:
    """Return what is equal for the callbacks that two runs of `__post_init__()` create."""
    target = callback() if isinstance(callback, weakref.ref) else callback
    function = target.func if isinstance(target, partial) else target
    return type(target), getattr(function, "__qualname__", None)


def count_callbacks(value: Any, is_listener: IsListener, depth: int = 0) -> int | None:
    """Return the number of listeners in a value, so 0 for an empty collection, or None if it has anything else."""
    if depth > _CALLBACK_DEPTH_MAX:
        return None
    count = partial(count_callbacks, is_listener=is_listener, depth=depth + 1)
    if isinstance(value, WEAK_COLLECTIONS):
        return count(content_of(value))
    if isinstance(value, COLLECTIONS):
        return None if stored_attributes(value) else _count_in_items(value, count)
    return 1 if _is_callback(value, depth) and is_listener(value) else None


def _is_callback(value: Any, depth: int) -> bool:
    if isinstance(value, FunctionType | MethodType | partial):
        return True
    if isinstance(value, weakref.ref):
        # The program owns a listener, but a record or a collection may be a part of the state.
        target = value()
        return not isinstance(target, COLLECTIONS) and fields_of(type(target)) is None
    if not callable(value) or isinstance(value, type):
        return False
    # A callable object with data cannot be told from other data.
    for name, item in stored_attributes(value).items():
        may_be_data = not (name.startswith("__") or item is None or isinstance(item, RESOURCES))
        if may_be_data and count_callbacks(item, any_callback, depth + 1) is None:
            return False
    return True


def _count_in_items(collection: Any, count: Callable[[Any], int | None]) -> int | None:
    members = collection
    if isinstance(collection, MAPPINGS):
        # The key of a callback is only a label. `{callback: None}` is an ordered set.
        items = without_defaults(collection).items()
        members = (key if item is None and callable(key) else item for key, item in items)
    total = 0
    for member in members:
        # An empty group is data, because it has a key or a position.
        if not (found := count(member)):
            return None
        total += found
    return total
