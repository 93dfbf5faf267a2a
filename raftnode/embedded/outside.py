"""Guards the data outside a machine's fields: in class attributes, in shared defaults, and in the program's slots.

No snapshot has that data, so no command may change it. The program may attach its own objects there.
"""

import enum
import io
from collections.abc import Callable, Iterator
from typing import Any

from raftnode.embedded.contents import COLLECTIONS, MAPPINGS, stored_attributes
from raftnode.embedded.machine import Machine
from raftnode.embedded.reach import Reach
from raftnode.embedded.snapshot_check import NEW_VERSION, WouldChange, shared_default_error
from raftnode.embedded.structure import ATOMS
from raftnode.embedded.undeclared import slots_of
from raftnode.embedded.version import Version

_Item = tuple[tuple[object, ...], type, object]
"""The keys and attributes that lead to a simple value or a callback, its type, and that value."""


class OutsideData:
    """Remembers that data as it is when a version of the machine begins to run.

    Attributes:
        slots: The slots that the program has filled before the start.
    """

    def __init__(self, version: Version, state: Machine, slots: set[str]) -> None:
        self._version, self._state, self.slots = version, state, slots
        self._classes = frozenset(version.records)
        self._defaults = {name: self._items(default) for name, default in version.shared_defaults.items()}
        self._attributes = {place: self._items(value) for place, value in self._read().items()}

    def check(self, keep_alive: Callable[[], None]) -> None:
        """Raise WouldChange if a command may have changed the data since."""
        for name, default in self._version.shared_defaults.items():
            if self._items(default) != self._defaults[name]:
                raise WouldChange(shared_default_error(name))
        now = self._read()
        for owner, name in now | self._attributes:
            value = now.get((owner, name))
            before, after = self._attributes.get((owner, name), []), self._items(value)
            keep_alive()
            if before != after and _can_cause(self._version.reach(keep_alive, value), name, value, before, after):
                raise WouldChange(
                    f"{owner.__name__}.{name} is no field, so no snapshot has it, but a command may have changed it; "
                    f"keep the data in a field, and {NEW_VERSION}; move a cache or the program's own data to a module"
                )

    def _read(self) -> dict[tuple[type, str], object]:
        if self._version.has_own_dump:
            return {}
        cls, slots = self._version.cls, slots_of(self._state)
        found = {(cls, name): slots[name] for name in self.slots if name in slots}
        for base in {base for each in (cls, *self._classes) for base in each.__mro__} - set(Machine.__mro__):
            for name, value in vars(base).copy().items():
                if not name.startswith("__"):
                    found.setdefault((base, name), value)
        return found

    def _items(self, value: object) -> list[_Item]:
        """Return the data in a value. An object of a class that no field or argument has is the program's own."""
        found: list[_Item] = []
        stack: list[tuple[tuple[object, ...], Any]] = [((), value)]
        seen: set[int] = set()
        while stack:
            path, each = stack.pop()
            cls = type(each)
            if issubclass(cls, COLLECTIONS) or cls in self._classes:
                if id(each) not in seen:
                    seen.add(id(each))
                    stack += _children(path, each)
            elif each is not None and _is_simple(each):
                found.append((path, cls, each))
            elif cls is bytearray:
                found.append((path, cls, bytes(each)))
            elif issubclass(cls, Iterator) and not issubclass(cls, io.IOBase):
                found.append((path, cls, object()))  # Any use changes it.
        return found


def _is_simple(value: object) -> bool:
    """Return whether only an assignment can change an attribute with this value."""
    return type(value) in ATOMS or issubclass(type(value), enum.Enum) or callable(value)


def _children(path: tuple[object, ...], value: Any) -> list[tuple[tuple[object, ...], object]]:
    if isinstance(value, COLLECTIONS) and not isinstance(value, MAPPINGS):
        return [(path, item) for item in list(value)]
    named = value if isinstance(value, MAPPINGS) else stored_attributes(value)
    return [((*path, key), item) for key, item in list(named.items())]


def _can_cause(reach: Reach, name: str, value: object, before: list[_Item], after: list[_Item]) -> bool:
    """Return whether the commands can have made this change of the attribute `name`."""
    if name in reach.assigned:
        return True
    if name not in reach.names or _is_simple(value):
        return False

    def without_listeners(items: list[_Item]) -> list[_Item]:
        return [(path, cls, item) for path, cls, item in items if not callable(item) or reach.can_get(item)]

    return without_listeners(before) != without_listeners(after)
