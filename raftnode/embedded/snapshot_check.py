"""Fails a snapshot after which a command could behave differently.

Only snapshots use this check. So its verdicts may change between releases, unlike those on which an entry's result
depends. A repair that changes the class must come as a new version, because the log is replayed with the class.
"""

import asyncio
import re
import threading
from collections import Counter, defaultdict, deque
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from datetime import datetime, time
from decimal import Decimal
from enum import Enum
from functools import cached_property
from typing import Any, Final

from raftnode.embedded.callbacks import count_callbacks, no_callback
from raftnode.embedded.contents import RESOURCES, Attributes, Hidden, without_defaults
from raftnode.embedded.equality import differences
from raftnode.embedded.notices import Losses
from raftnode.embedded.reach import Reach
from raftnode.embedded.structure import Path, is_mutable
from raftnode.embedded.undeclared import Holder, find_dropped

NEW_VERSION: Final = (
    "do that in a new version of the machine, because a changed class would replay the log differently "
    "(see REPAIR A CLASS in raftnode-embedded(7))"
)

_DECLARE: Final = (
    f"keep the data in a field that __post_init__() does not reset, and {NEW_VERSION}; only an index of the fields, a "
    "connection or a collection of listeners needs no new version: build it in "
    "`@functools.cached_property def _index(self): return build_index(self)`, and discard it with "
    "`vars(self).pop('_index', None)` whenever those fields change"
)
_CALLBACK: Final = (
    "holds a callback that a command may have stored, and no snapshot has a callback; "
    f"store what it needs in a field, and {NEW_VERSION}; "
    "if it is your program's listener, keep the listeners in a functools.cached_property"
)
_PLAIN: Final = f"store the annotated type, and {NEW_VERSION}"

_LOCKS: Final = (type(threading.Lock()), threading.Semaphore, asyncio.Lock, asyncio.Semaphore)


class WouldChange(ValueError):
    """The state would not be the same after a snapshot. The message has the place and the repair."""


def shared_default_error(attribute: str) -> str:
    """Return the problem of a nested class's mutable default, and the repair."""
    return (
        f"all instances share the mutable default of {attribute}, and no snapshot has it; "
        f"give it a default_factory, and {NEW_VERSION}"
    )


@dataclass(slots=True)
class _Found:
    """A mutable object of the state, and where it was found first."""

    value: object
    field: str
    loaded: tuple[int, int]
    """The number of the piece, and the id of the object's copy in that piece."""
    is_in_field: bool = False
    attribute: str = ""
    """An undeclared attribute that holds the object, if any does."""


class SnapshotCheck:
    """Compares the pieces of one snapshot with the state.

    Args:
        losses: It gets the differences that lose nothing.
        reach: Returns what the commands can do. Most states never need that.
        shared_defaults: The mutable objects in the defaults of nested classes by their id, each with its attribute.
    """

    def __init__(
        self,
        losses: Losses,
        reach: Callable[[], Reach] = lambda: Reach((), []),
        shared_defaults: Mapping[int, str] | None = None,
    ) -> None:
        self.losses = losses
        self._find_reach = reach
        self._shared_defaults = shared_defaults or {}
        self._field, self._piece = "", 0
        self._found: dict[int, _Found] = {}
        self._first_copies: dict[int, tuple[int, int]] = {}
        """By the id of each object with undeclared attributes, the piece and the id of its first loaded copy."""
        self._originals: dict[int, tuple[object, object]] = {}
        """By the id of each mutable object in the loaded piece, its original and that object."""

    @cached_property
    def _reach(self) -> Reach:
        return self._find_reach()

    def compare(
        self, field: str, value: object, loaded: object, first_index: int, holder: Holder | None = None
    ) -> None:
        """Raise WouldChange unless `loaded` can replace this part of a field. A list begins at `first_index`."""
        self._field, self._piece, self._originals = field, self._piece + 1, {}
        found = find_dropped(
            value, loaded, first_index, is_listener=self._is_listener, objection=self._objection, holder=holder
        )
        if (dropped := next(found, None)) is not None:
            if (data := next(find_dropped(value, loaded, first_index), None)) is not None:
                raise WouldChange(f"{field}{data.place} has data that loading does not restore; {_DECLARE}")
            raise WouldChange(f"{field}{dropped.place} {dropped.reason or _CALLBACK}")

    def compare_aliases(self, places: Mapping[int, Path]) -> None:
        """Raise WouldChange if loading would part objects that are one. `places` has the first path to each object."""
        for key, attribute in self._shared_defaults.items():
            if key in places:
                raise WouldChange(shared_default_error(attribute))
        for key, found in self._found.items():
            if found.attribute and key in places and places[key][0] != found.field:
                shared = f"holds an object of the field {places[key][0]}, but a copy of it after loading"
                raise WouldChange(f"the attribute {found.attribute} in {found.field} {shared}; {_DECLARE}")

    def _is_listener(self, callback: object) -> bool:
        return not self._reach.can_get(callback)

    def _objection(self, one: Any, other: Any, holder: Holder | None) -> str:
        """Return how two values with the same data differ, and the repair. Their children do not count."""
        if change := self._change(one, other, holder):
            reason = f"{change}; {_DECLARE if holder else _PLAIN}"
        elif _has_identity(one) and not self._has_same_aliases(one, other, holder):
            reason = f"is the same object as another attribute only before or after loading; {_DECLARE}"
        else:
            return ""
        # A collection of listeners is the program's, whatever its form.
        return "" if count_callbacks(one, self._is_listener) else reason

    def _change(self, one: Any, other: Any, holder: Holder | None) -> str:
        cls = type(one)
        if cls is not type(other):
            if isinstance(one, Enum):
                loss = f"{one!r:.80} is the {type(other).__name__} {other!r:.80} after loading"
                self.losses.note(f"the field {self._field}", loss, "no command may depend on the difference")
            elif not isinstance(one, RESOURCES):
                return f"has the type {cls.__name__}, but {type(other).__name__} after loading"
        elif cls is Hidden:
            return "hides its content, so no snapshot can have it"
        elif isinstance(one, dict) and cls is not Attributes:
            return self._change_of_mapping(one, other, holder)
        elif isinstance(one, deque) and one.maxlen != other.maxlen:
            return "has another maxlen after loading"
        elif cls in (float, Decimal, datetime, time):
            if differences(one, other) and not _has_foreign_fixed_zone(one, other):
                return f"is {one!r:.120}, but {other!r:.120} after loading"
        # A reader may hold a lock, but only `acquire()` lets a command keep it.
        elif isinstance(one, _LOCKS) and _state_of(one) != _state_of(other) and "acquire" in self._reach.names:
            return "is acquired, but not after loading"
        return ""

    def _change_of_mapping(self, one: dict[Any, Any], other: dict[Any, Any], holder: Holder | None) -> str:
        factories = getattr(one, "default_factory", None), getattr(other, "default_factory", None)
        if factories[0] is not factories[1] and any(find_dropped(*factories, is_listener=no_callback)):
            return "has a default_factory that loading does not restore"
        if list(one) == list(other):
            return ""
        # If commands only read single groups, as they do with listeners, they cannot see the empty ones.
        if isinstance(one, defaultdict | Counter) and (holder is None or holder.name in self._reach.filled):
            empty = [each.keys() - without_defaults(each).keys() for each in (one, other)]
            if keys := empty[0] ^ empty[1]:
                return f"has the key {min(map(repr, keys)):.40} with the default value only before or after loading"
        if [key for key in one if key in other] != [key for key in other if key in one]:
            return "has another order after loading"
        return ""

    def _has_same_aliases(self, one: object, other: object, holder: Holder | None) -> bool:
        """A snapshot records which fields share an object, but only `__post_init__()` links other attributes."""
        if self._originals.setdefault(id(other), (one, other))[0] is not one:
            return False
        if holder is not None:
            copy = (self._piece, holder.copy)
            if self._first_copies.setdefault(holder.owner, copy) != copy:
                return True  # Loading replaces this copy of the owner by the first.
        loaded = (self._piece, id(other))
        if (found := self._found.get(id(one))) is None:
            found = self._found[id(one)] = _Found(one, self._field, loaded)
        if holder is None:
            is_restored, found.is_in_field = found.is_in_field, True
            return is_restored or found.loaded == loaded
        found.attribute = holder.name
        return found.loaded == loaded


def _has_identity(value: object) -> bool:
    """Return whether it matters that two places hold this one object."""
    if is_mutable(value):
        return True
    return type(value).__eq__ is object.__eq__ and not (callable(value) or isinstance(value, (Enum, *RESOURCES)))


def _has_foreign_fixed_zone(one: Any, other: Any) -> bool:
    """Return whether a time has a zone such as `pytz.utc`, which becomes an equal zone of the standard library."""
    if not isinstance(one, datetime | time) or one.tzinfo is None or type(one.tzinfo) is type(other.tzinfo):
        return False
    return other.tzinfo is not None and one.tzinfo.utcoffset(None) == other.utcoffset()


def _state_of(lock: object) -> str:
    """Only its text shows the count of a semaphore."""
    return re.sub("0x[0-9a-f]+", "", repr(lock))
