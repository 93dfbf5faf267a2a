"""Runs calls on a machine for `check_machine()`, and compares its state with a loaded snapshot."""

from collections import deque
from collections.abc import Callable, Iterator
from typing import Any, Final

import msgspec

from raftnode.core.errors import RaftError
from raftnode.embedded.adapter import Adapter
from raftnode.embedded.machine import Machine
from raftnode.embedded.values import attributes, difference
from raftnode.embedded.version import version_of
from raftnode.machine.protocol import load_all

Sequence = list[bytes]
Trace = list[str]
"""The result and the digest of the state after each command."""

CONTAINERS: Final = (list, dict, set, deque, bytearray)


def new_adapter(cls: type[Machine]) -> Adapter[Machine]:
    """Return the adapter of a new machine."""
    return Adapter(cls())


def run_calls(
    cls: type[Machine], sequence: Sequence, before: Callable[[Adapter[Machine]], Adapter[Machine]] = lambda same: same
) -> Iterator[str]:
    """Give the Trace of a new machine, one command at a time. `before` returns the adapter for the next command."""
    adapter = new_adapter(cls)
    for position, call in enumerate(sequence):
        try:
            adapter = before(adapter)
            yield (adapter.apply(position, call) + adapter.digest()).hex()
        except RaftError as error:
            yield str(error)
            return


def state_fault(adapter: Adapter[Machine]) -> str:
    """Return how the state differs from its loaded snapshot; empty: it does not."""
    try:
        machine, loaded = adapter.machine, reloaded(adapter).machine
    except RaftError:
        raise
    except Exception as error:
        return f"migrate() raises {error!r}"
    title = type(machine).__name__
    if found := difference(machine, loaded, exact=True):
        return f"the state does not survive saving and loading: {title}{found} after loading"
    if (shared := _shared(machine, title, {})) and not _shared(loaded, title, {}):
        return f"the state does not survive saving and loading: {shared} are one object, and two after loading"
    return ""


def reloaded(adapter: Adapter[Machine]) -> Adapter[Machine]:
    """Return a new adapter that has loaded a snapshot of this one."""
    loaded = new_adapter(adapter.cls)
    load_all(loaded.loader(), adapter.snapshot())
    return loaded


def _children(value: Any) -> list[tuple[str, Any]]:
    if isinstance(value, dict):
        return [(f"[{key!r}]", item) for key, item in value.items()]
    if isinstance(value, list | tuple):
        return [(f"[{place}]", item) for place, item in enumerate(value)]
    return [(f".{name}", getattr(value, name)) for name in attributes(value)]


def _is_changeable_record(value: Any) -> bool:
    if isinstance(value, msgspec.Struct):
        return not value.__struct_config__.frozen
    return bool(attributes(value)) and not value.__dataclass_params__.frozen


def _shared(value: Any, path: str, seen: dict[int, str]) -> str:
    """Return two paths that lead to one changeable object; empty: there are none."""
    if isinstance(value, CONTAINERS) or _is_changeable_record(value):
        if id(value) in seen:
            return f"{seen[id(value)]} and {path}"
        seen[id(value)] = path
    return next(filter(None, (_shared(item, path + step, seen) for step, item in _children(value))), "")


class ReversedSet(set[Any]):
    """A set in the opposite order."""

    def __iter__(self) -> Iterator[Any]:
        return iter(list(super().__iter__())[::-1])

    def pop(self) -> Any:
        if not self:
            return super().pop()
        self.remove(item := next(iter(self)))
        return item


def with_reversed_sets(adapter: Adapter[Machine]) -> Adapter[Machine]:
    """Reverse the order of each set in the state, and return the adapter."""

    def reverse(value: Any) -> Any:
        if type(value) is set:
            return ReversedSet(value)
        if isinstance(value, dict | list):
            for key in list(value) if isinstance(value, dict) else range(len(value)):
                value[key] = reverse(value[key])
        elif _is_changeable_record(value):
            for name in attributes(value):
                setattr(value, name, reverse(getattr(value, name)))
        return value

    if not version_of(adapter.cls).has_own_dump:
        reverse(adapter.machine)
    return adapter
