"""Gives each machine its own copy of a default. msgspec does that only for an empty list, dict, set or bytearray."""

import copy
import dataclasses
from functools import cache

import msgspec

from raftnode.embedded.structure import ATOMS


def copy_defaults(machine: msgspec.Struct) -> None:
    """Replace each default that a new machine shares with its class. Raises TypeError."""
    copies: dict[int, object] = {}
    for name, default in _shared_defaults(type(machine)):
        if getattr(machine, name) is default:
            setattr(machine, name, _make(f"{type(machine).__name__}.{name}", default, copies))


@cache
def _shared_defaults(cls: type[msgspec.Struct]) -> list[tuple[str, object]]:
    defaults = zip(reversed(cls.__struct_fields__), reversed(cls.__struct_defaults__), strict=False)
    # A plain object() is a marker, which a copy would not be.
    return [(name, default) for name, default in defaults if type(default) not in (*ATOMS, object)]


def _make(title: str, default: object, copies: dict[int, object]) -> object:
    if isinstance(default, dataclasses.Field):
        if default.default_factory is not dataclasses.MISSING:
            return default.default_factory()
        if (default := default.default) is dataclasses.MISSING:
            raise TypeError(f"{title} has no default")
    try:
        return copy.deepcopy(default, copies)
    except TypeError:
        # It is no data, but something like a lock, which only a machine with its own dump() can have.
        return default
