"""The fields of each message, read from its annotations. Both encodings work from this table."""

from functools import cache
from typing import Any, get_args, get_origin, get_type_hints

import msgspec

from raftnode.gateway.messages import UNSIGNED, Message


class Field(msgspec.Struct, frozen=True):
    """One field. `kind` is int, bool, bytes, str, an enum or a message; for a list, the kind of its items."""

    name: str
    number: int
    kind: Any
    is_list: bool
    is_message: bool
    is_unsigned: bool


@cache
def fields_of(message: type[Message]) -> tuple[Field, ...]:
    """Return the fields in the order of their declaration."""
    hints = get_type_hints(message, include_extras=True)
    found = []
    for name in message.__struct_fields__:
        declared, number, *marks = get_args(hints[name])
        kind = next(iter(get_args(declared)), declared)
        is_list = get_origin(declared) is list
        found.append(Field(name, number, kind, is_list, issubclass(kind, Message), UNSIGNED in marks))
    return tuple(found)
