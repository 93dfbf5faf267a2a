"""Saves and loads the annotated fields of a machine: the default of `Machine.dump()` and `Machine.load()`.

A piece is the name of a field, whether it continues that field, and a value. A long list or dictionary takes several
pieces. Each piece is read back before it is given, because a snapshot replaces the log: it must load, and give the
state that the other nodes have.
"""

import copy
from collections.abc import Iterable, Iterator
from functools import cache
from itertools import chain, islice
from typing import Any, Final

import msgspec

from raftnode.embedded.values import UNFIT, Codec, encode

ITEMS_AT_ONCE: Final = 1024

_pieces: Final = msgspec.msgpack.Decoder(tuple[str, bool, msgspec.Raw])


@cache
def codecs_of(cls: type[msgspec.Struct]) -> dict[str, Codec]:
    """Return the codec of each field. Raises TypeError for a type that is not supported."""
    return {
        each.name: Codec(each.type, f"the field {cls.__name__}.{each.name}") for each in msgspec.structs.fields(cls)
    }


def dump_fields(machine: msgspec.Struct) -> Iterator[bytes]:
    """Give the fields as they are at this call, whatever changes later. Raises ValueError, now or later."""
    parts: list[Iterable[bytes]] = []
    for name, codec in codecs_of(type(machine)).items():
        value = getattr(machine, name)
        parts.append(_dump(name, codec, copy.copy(value)) if codec.is_flat else list(_dump(name, codec, value)))
    return chain.from_iterable(parts)


def _dump(name: str, codec: Codec, value: Any) -> Iterator[bytes]:
    try:
        for number, batch in enumerate(_batches(codec, value)):
            yield encode((name, number > 0, msgspec.Raw(codec.checked(batch))))
    except UNFIT as error:
        raise ValueError(f"the field {name} does not fit its annotation: {error}") from error


def _batches(codec: Codec, value: Any) -> Iterator[object]:
    if not (codec.is_divisible and isinstance(value, list | dict)) or len(value) <= ITEMS_AT_ONCE:
        yield value
        return
    items = iter(value.items() if isinstance(value, dict) else value)
    while batch := list(islice(items, ITEMS_AT_ONCE)):
        yield dict(batch) if isinstance(value, dict) else batch


def load_field(machine: msgspec.Struct, piece: bytes) -> None:
    """Add a piece of `dump_fields()` to a machine."""
    name, continues, raw = _pieces.decode(piece)
    value = codecs_of(type(machine))[name].decode(raw)
    if not continues:
        setattr(machine, name, value)
    elif isinstance(value, dict):
        getattr(machine, name).update(value)
    else:
        getattr(machine, name).extend(value)
