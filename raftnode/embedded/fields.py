"""Saves and loads the annotated fields of a machine: the default of `Machine.dump()` and `Machine.load()`.

A long list or dictionary takes several pieces. Each piece is read back before it is given, because a snapshot replaces
the log: it must load, and give the state that the other nodes have. If several places hold one mutable object, a last
piece without a name lists them.
"""

import copy
from collections.abc import Callable, Iterable, Iterator
from functools import cache, partial
from itertools import chain, islice
from typing import Any, Final

import msgspec

from raftnode.embedded.corrections import Correction
from raftnode.embedded.equality import Difference, aliases, differences
from raftnode.embedded.structure import ABSENT, Path, changed, children, encode, place_of
from raftnode.embedded.values import UNFIT, Codec, Packed, Use

ITEMS_AT_ONCE: Final = 1024

OnLoss = Callable[[str, str], None]
"""Called with a field, and a sentence about what it loses in the format of version 0.2.0."""


class Piece(msgspec.Struct, frozen=True, array_like=True):
    """A field's value, or a further part of it. Version 0.2.0 can read a piece that ends before `corrections`."""

    name: str
    continues: bool
    data: msgspec.Raw
    corrections: list[Correction] = []


_pieces: Final = msgspec.msgpack.Decoder(Piece)
_aliases: Final = msgspec.msgpack.Decoder(dict[Path, Path])


@cache
def codecs_of(cls: type[msgspec.Struct]) -> dict[str, Codec]:
    """Return the codec of each field. Raises TypeError for a type that is not supported."""
    return {
        each.name: Codec(each.type, f"the field {cls.__name__}.{each.name}") for each in msgspec.structs.fields(cls)
    }


def dump_fields(machine: msgspec.Struct) -> Iterator[bytes]:
    """Give the fields exactly as they are at this call, whatever changes later. Raises ValueError, now or later."""
    pieces = _dump_all(machine, lambda name, codec, value, start: codec.pack(value, Use.STATE, start))
    shared = _aliases_in(machine)
    return chain(pieces, [encode(("", False, shared))] if shared else [])


def dump_inexact(machine: msgspec.Struct, on_loss: OnLoss) -> Iterator[bytes]:
    """Like `dump_fields()`, but give and refuse just what version 0.2.0 does. Clusters below EXACT_LEVEL need that."""
    pieces = _dump_all(machine, partial(_pack_inexact, on_loss))
    for path, first in _aliases_in(machine).items():
        on_loss(
            f"the field {path[0]}",
            f"it shares an object with {place_of(machine, first)[1:]}, but has a copy after loading",
        )
    return pieces


def reload_inexact(machine: msgspec.Struct, on_loss: OnLoss) -> None:
    """Make each field what it would be after a snapshot of version 0.2.0."""
    for name, codec in codecs_of(type(machine)).items():
        try:
            data, _ = _pack_inexact(on_loss, name, codec, getattr(machine, name), 0)
        except UNFIT:
            continue  # No snapshot has this value, so it is the same on all nodes.
        setattr(machine, name, codec.decode(data))


def _aliases_in(machine: msgspec.Struct) -> dict[Path, Path]:
    return aliases(machine, [name for name, codec in codecs_of(type(machine)).items() if not codec.is_flat])


def _pack_inexact(on_loss: OnLoss, name: str, codec: Codec, value: object, start: int) -> Packed:
    loaded = codec.decode(encode(value))
    if found := differences(value, loaded):
        if loaded != value and (wrong := next(filter(_is_unequal, found), None)):
            raise ValueError(f"the value{wrong.text(value, start)} after loading")
        on_loss(f"the field {name}", f"the value{found[0].text(value, start)} after loading")
    return codec.encode(loaded), ()


def _is_unequal(found: Difference) -> bool:
    return found.other is not ABSENT and found.one != found.other


def _dump_all(machine: msgspec.Struct, pack: Callable[[str, Codec, Any, int], Packed]) -> Iterator[bytes]:
    def dump(name: str, codec: Codec, value: Any) -> Iterator[bytes]:
        try:
            for number, batch in enumerate(_batches(codec, value)):
                data, corrections = pack(name, codec, batch, number * ITEMS_AT_ONCE)
                yield encode((name, number > 0, msgspec.Raw(data), *([corrections] if corrections else [])))
        except UNFIT as error:
            raise ValueError(f"the field {name} does not fit its annotation: {error}") from error

    parts: list[Iterable[bytes]] = []
    for name, codec in codecs_of(type(machine)).items():
        value = getattr(machine, name)
        parts.append(dump(name, codec, copy.copy(value)) if codec.is_flat else list(dump(name, codec, value)))
    return chain.from_iterable(parts)


def _batches(codec: Codec, value: Any) -> Iterator[object]:
    if not (codec.is_divisible and isinstance(value, list | dict)) or len(value) <= ITEMS_AT_ONCE:
        yield value
        return
    items = iter(value.items() if isinstance(value, dict) else value)
    # The first batch has the type of the whole, such as Counter.
    first = copy.copy(value)
    first.clear()
    _extend(first, islice(items, ITEMS_AT_ONCE))
    yield first
    while batch := list(islice(items, ITEMS_AT_ONCE)):
        yield dict(batch) if isinstance(value, dict) else batch


def _extend(container: Any, items: Iterable[Any]) -> None:
    if isinstance(container, list):
        container.extend(items)
    elif type(container) is dict:
        container.update(items)
    else:
        # Counter.update() would count the pairs.
        for key, item in items:
            container[key] = item


def load_field(machine: msgspec.Struct, data: bytes) -> None:
    """Add a piece of `dump_fields()` or `dump_inexact()` to a machine."""
    piece = _pieces.decode(data)
    if not piece.name:
        _share(machine, _aliases.decode(piece.data))
        return
    value = codecs_of(type(machine))[piece.name].unpack(piece.data, piece.corrections)
    if piece.continues:
        _extend(getattr(machine, piece.name), value.items() if isinstance(value, dict) else value)
    else:
        setattr(machine, piece.name, value)


def _share(machine: msgspec.Struct, shared: dict[Path, Path]) -> None:
    """Replace the copy at each path by the object at the path that belongs to it."""

    @cache
    def inside(path: Path) -> dict[Any, Any]:
        return children(inside(path[:-1])[path[-1]] if path else machine)

    def original(first: Path) -> Callable[[object], object]:
        found = inside(first[:-1])[first[-1]]
        return lambda copied: found

    changed(machine, [(path, original(first)) for path, first in shared.items()])
