"""Guards the data outside a machine's fields: in class attributes, in shared defaults, and in the program's slots.

No snapshot has that data, so no command may change it. The program may attach its own objects there.
"""

import enum
import io
from collections.abc import Callable, Iterator
from random import Random
from typing import Any, NamedTuple

from raftnode.embedded.contents import COLLECTIONS, MAPPINGS, stored_attributes
from raftnode.embedded.machine import CLASS_BODIES, Machine
from raftnode.embedded.reach import Reach, is_own
from raftnode.embedded.snapshot_check import NEW_VERSION, WouldChange, shared_default_error
from raftnode.embedded.structure import ABSENT, ATOMS
from raftnode.embedded.undeclared import slots_of
from raftnode.embedded.version import Version

_Steps = tuple[object, ...]


class _Item(NamedTuple):
    """A simple value or another object, with the keys and attributes that lead to it. An empty group is ABSENT."""

    steps: _Steps
    cls: type
    value: object


class OutsideData:
    """Remembers that data as it is when a version of the machine begins to run.

    Attributes:
        slots: The slots that the program has filled before the start.
    """

    def __init__(self, version: Version, state: Machine, slots: set[str]) -> None:
        self._version, self._state, self.slots = version, state, slots
        self._defaults = {name: self._items(default) for name, default in version.shared_defaults.items()}
        self._attributes = {place: self._items_at(*place, value) for place, value in self._read().items()}

    def check(self, keep_alive: Callable[[], None]) -> None:
        """Raise WouldChange if a command may have changed the data since."""
        for name, default in self._version.shared_defaults.items():
            if self._items(default) != self._defaults[name]:
                raise WouldChange(shared_default_error(name))
        now = self._read()
        for owner, name in now | self._attributes:
            value = now.get((owner, name))
            before, after = self._attributes.get((owner, name), []), self._items_at(owner, name, value)
            keep_alive()
            if before != after and _can_cause(self._version.reach(keep_alive, value), name, value, before, after):
                raise WouldChange(
                    f"{owner.__name__}.{name} is no field, so no snapshot has it, but a command may have changed it; "
                    f"keep the data in a field, and {NEW_VERSION}; move a cache or the program's own data to a module"
                )

    def _read(self) -> dict[tuple[type, str], object]:
        version, slots = self._version, slots_of(self._state)
        if version.has_own_dump:
            return {}
        found: dict[tuple[type, str], object] = {(version.cls, name): slots[name] for name in slots.keys() & self.slots}
        for base in {base for each in (version.cls, *version.records) for base in each.__mro__} - set(Machine.__mro__):
            for name, value in vars(base).copy().items():
                if not name.startswith("__"):
                    found.setdefault((base, name), value)
        return found

    def _items_at(self, owner: type, name: str, value: object) -> list[_Item]:
        """An object that the program has attached to the machine is the program's, unlike one of the class body."""
        is_attached = owner in CLASS_BODIES and CLASS_BODIES[owner].get(name) is not value
        return self._items(value, is_helper=not is_attached)

    def _items(self, value: object, *, is_helper: bool = False) -> list[_Item]:
        """Return the data in a value. It looks into collections, the types of the fields, and a helper object."""
        found: list[_Item] = []
        stack: list[tuple[_Steps, Any, bool]] = [] if value is None else [((), value, is_helper)]
        seen: set[int] = set()
        classes = [self._version.cls, *self._version.records]
        while stack:
            steps, each, is_helper = stack.pop()
            cls = type(each)
            if _is_simple(each):
                found.append(_Item(steps, cls, each))
            elif id(each) in seen:
                continue
            elif issubclass(cls, COLLECTIONS):
                stack += [(inner, item, False) for inner, item in _members(steps, each)]
                if steps and not each:
                    found.append(_Item(steps, cls, ABSENT))
            elif cls in classes[1:] or (is_helper and is_own(each, classes) and not issubclass(cls, Machine)):
                named = stored_attributes(each).items()
                stack += [((*steps, name), item, is_helper) for name, item in named if item is not None]
            else:
                found.append(_Item(steps, cls, _state_of(each)))
            seen.add(id(each))
        return found


def _is_simple(value: object) -> bool:
    return type(value) in ATOMS or issubclass(type(value), enum.Enum) or callable(value)


def _members(steps: _Steps, collection: Any) -> list[tuple[_Steps, object]]:
    """Positions do not count, because the program may remove its listeners. `{listener: None}` is an ordered set."""
    if isinstance(collection, tuple) and any(map(callable, collection)):
        return [(steps, item) for item in collection if callable(item)]  # The others are labels, such as a priority.
    if not isinstance(collection, MAPPINGS):
        return [(steps, item) for item in list(collection)]
    return [(steps, key) if item is None else ((*steps, key), item) for key, item in list(collection.items())]


def _state_of(value: Any) -> object:
    """Return a simple value that changes with an object, or else the object itself."""
    cls = type(value)
    if cls is bytearray:
        return bytes(value)
    if cls is Random:
        return repr(value.getstate())
    if issubclass(cls, Iterator) and not issubclass(cls, io.IOBase):
        return float("nan")  # Any use changes it, so it equals nothing.
    return value


def _can_cause(reach: Reach, name: str, value: Any, before: list[_Item], after: list[_Item]) -> bool:
    """Return whether the commands can have made this change of the attribute `name`."""
    if name in reach.assigned:
        return True
    # Without an assignment, they can change only what is inside the value.
    if name not in reach.names or any(item.value is value and not item.steps for item in after):
        return False
    is_filled = name in reach.filled
    if not is_filled and isinstance(value, MAPPINGS) and all(map(_is_simple, list(value.values()))):
        return False

    def is_of_commands(item: _Item) -> bool:
        if item.value is ABSENT:
            return is_filled
        return type(item.value) in ATOMS or isinstance(item.value, enum.Enum) or reach.can_get(item.value)

    return list(filter(is_of_commands, before)) != list(filter(is_of_commands, after))
