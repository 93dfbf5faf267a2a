"""Gives each machine its own copy of a default. msgspec does that only for an empty list, dict, set or bytearray."""

import copy
import dataclasses
from collections.abc import Callable
from functools import cache, partial
from typing import Any

import msgspec

from raftnode.embedded.structure import ATOMS


def copy_defaults(machine: msgspec.Struct) -> None:
    """Replace each default that a new machine shares with its class. Raises TypeError."""
    for name, default, make in _makers(type(machine)):
        if getattr(machine, name) is default:
            setattr(machine, name, make())


@cache
def _makers(cls: type[msgspec.Struct]) -> list[tuple[str, object, Callable[[], Any]]]:
    defaults = zip(reversed(cls.__struct_fields__), reversed(cls.__struct_defaults__), strict=False)
    # A plain object() is a marker, which a copy would not be.
    return [
        (name, default, partial(_make, f"{cls.__name__}.{name}", default))
        for name, default in defaults
        if type(default) not in (*ATOMS, object)
    ]


def _make(title: str, default: object) -> object:
    if isinstance(default, dataclasses.Field):
        if default.default_factory is not dataclasses.MISSING:
            return default.default_factory()
        if (default := default.default) is dataclasses.MISSING:
            raise TypeError(f"{title} has no default")
    try:
        return copy.deepcopy(default)
    except TypeError as error:
        raise TypeError(f"the default of {title} cannot be copied ({error}): use field(default_factory=...)") from None
