"""Runs calls on a machine for `check_machine()`, and compares its state with a loaded snapshot."""

from collections.abc import Callable, Iterator
from typing import Any

from raftnode.core.errors import RaftError
from raftnode.embedded.adapter import Adapter
from raftnode.embedded.equality import difference
from raftnode.embedded.machine import Machine
from raftnode.embedded.structure import fields_of, is_mutable
from raftnode.embedded.version import version_of
from raftnode.machine.protocol import load_all
from raftnode.wire.calls import EXACT_LEVEL

Sequence = list[bytes]
Trace = list[str]
"""The result and the digest of the state after each command."""


def new_adapter(cls: type[Machine]) -> Adapter[Machine]:
    """Return the adapter of a new machine in a cluster that has the newest feature level."""
    adapter = Adapter(cls())
    adapter.raise_level(EXACT_LEVEL)
    return adapter


def run_calls(
    cls: type[Machine], sequence: Sequence, before: Callable[[Adapter[Machine]], Adapter[Machine]] = lambda same: same
) -> Iterator[str]:
    """Give the Trace of a new machine, one command at a time. `before` returns the adapter for the next command."""
    adapter = new_adapter(cls)
    for position, call in enumerate(sequence):
        try:
            adapter = before(adapter)
            result = adapter.apply(position, call)
            if before is with_reversed_sets:
                _replace_sets(adapter, ReversedSet, set)
            yield (result + adapter.digest()).hex()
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
    if found := difference(machine, loaded):
        return f"the state does not survive saving and loading: {title}{found} after loading"
    return ""


def reloaded(adapter: Adapter[Machine]) -> Adapter[Machine]:
    """Return a new adapter that has loaded a snapshot of this one."""
    loaded = new_adapter(adapter.cls)
    load_all(loaded.loader(), adapter.snapshot())
    return loaded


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
    _replace_sets(adapter, set, ReversedSet)
    return adapter


def _replace_sets(adapter: Adapter[Machine], old: type[set[Any]], new: type[set[Any]]) -> None:
    # One set may be in several places. The old one stays alive, so that its id() is not used again.
    replaced: dict[int, tuple[object, object]] = {}

    def replace(value: Any) -> Any:
        if type(value) is old:
            return replaced.setdefault(id(value), (value, new(value)))[1]
        if isinstance(value, dict | list):
            for key in list(value) if isinstance(value, dict) else range(len(value)):
                value[key] = replace(value[key])
        elif is_mutable(value):
            for name in fields_of(type(value)) or ():
                setattr(value, name, replace(getattr(value, name)))
        return value

    if not version_of(adapter.cls).has_own_dump:
        replace(adapter.machine)
