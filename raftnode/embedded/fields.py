"""Saves and loads the annotated fields of a machine: the default of `Machine.dump()` and `Machine.load()`.

A long list or dictionary takes several pieces. Each piece is read back before it is given, because a snapshot replaces
the log: it must load, and give the state that the other nodes have. If several places hold one mutable object, a last
piece without a name lists them.
"""

import copy
from collections.abc import Callable, Iterable, Iterator
from datetime import datetime
from functools import cache, partial
from itertools import chain, islice
from typing import Any, Final

import msgspec

from raftnode.embedded.corrections import Correction
from raftnode.embedded.equality import Difference, aliases, differences
from raftnode.embedded.notices import Losses, warn
from raftnode.embedded.structure import ABSENT, Path, changed, children, encode, place_of
from raftnode.embedded.values import UNFIT, Codec, Packed, Use
from raftnode.wire.calls import EXACT_LEVEL

ITEMS_AT_ONCE: Final = 1024

_SHARED: Final = "an object in two places"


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


def dump_fields(
    machine: msgspec.Struct, level: int, losses: Losses | None = None, keep_alive: Callable[[], None] = lambda: None
) -> Iterator[bytes]:
    """Give the fields as they are at this call, whatever changes later. Raises ValueError, now or later.

    Below EXACT_LEVEL, it gives and refuses just what version 0.2.0 does, and notes in `losses` what that drops.
    Until it returns, it calls `keep_alive` every few milliseconds.
    """
    is_exact, codecs = level >= EXACT_LEVEL, codecs_of(type(machine))
    pack = _pack_exact if is_exact else partial(_pack_inexact, losses)
    parts: list[Iterable[bytes]] = []
    for name, codec in codecs.items():
        value = getattr(machine, name)
        if codec.is_flat:
            parts.append(_dump(name, codec, copy.copy(value), pack))
        else:
            for piece in _dump(name, codec, value, pack):
                parts.append([piece])
                keep_alive()
    if is_exact or (losses is not None and losses.is_new(_SHARED)):
        shared = aliases(machine, [name for name, codec in codecs.items() if not codec.is_flat], keep_alive)
        if shared and is_exact:
            parts.append([encode(("", False, shared))])
        elif shared and losses is not None:
            places = (place_of(machine, path)[1:] for path in next(iter(shared.items())))
            losses.note(_SHARED, f"{' and '.join(places)} are two objects after loading")
    return chain.from_iterable(parts)


def reload_inexact(machine: msgspec.Struct) -> None:
    """Make each field what it would be after a snapshot of version 0.2.0, and log what that changes."""
    for name, codec in codecs_of(type(machine)).items():
        value = getattr(machine, name)
        if (loaded := _reloaded(codec, value)) is value and codec.is_divisible and isinstance(value, list | dict):
            # A few items are the obstacle. They came after every snapshot, but the others may not have.
            if isinstance(value, dict):
                loaded = dict(item for pair in value.items() for item in _reloaded(codec, dict([pair])).items())
            else:
                loaded = [item for each in value for item in _reloaded(codec, [each])]
        if found := differences(value, loaded):
            warn(
                f"the field {name} is converted permanently, as a snapshot of version 0.2.0 may have done on another "
                f"node: the value{found[0].text(value)} from now on"
            )
        setattr(machine, name, loaded)


def _reloaded(codec: Codec, value: Any) -> Any:
    """Return a value after saving and loading; the value itself if no snapshot of version 0.2.0 can hold it."""
    try:
        loaded = codec.decode(encode(value))
    except (*UNFIT, RecursionError):
        return value
    # A time in a repeated hour equals no time in UTC. It may come from a time that another node had in UTC.
    others = [each for each in differences(value, loaded) if not type(each.one) is type(each.other) is datetime]
    return value if loaded != value and any(map(_is_unequal, others)) else loaded


def _pack_exact(name: str, codec: Codec, value: object, start: int) -> Packed:
    return codec.pack(value, Use.STATE, start)


def _pack_inexact(losses: Losses | None, name: str, codec: Codec, value: object, start: int) -> Packed:
    loaded, what = codec.decode(encode(value)), f"the field {name}"
    if loaded != value and (wrong := next(filter(_is_unequal, differences(value, loaded)), None)):
        raise ValueError(f"the value{wrong.text(value, start)} after loading")
    if (
        losses is not None
        and losses.is_new(what)
        and not codec.is_plain(value)
        and (found := differences(value, loaded))
    ):
        losses.note(what, f"the value{found[0].text(value, start)} after loading")
    return codec.encode(loaded), ()


def _is_unequal(found: Difference) -> bool:
    return found.other is not ABSENT and found.one != found.other


def _dump(name: str, codec: Codec, value: Any, pack: Callable[[str, Codec, Any, int], Packed]) -> Iterator[bytes]:
    try:
        for number, batch in enumerate(_batches(codec, value)):
            data, corrections = pack(name, codec, batch, number * ITEMS_AT_ONCE)
            yield encode((name, number > 0, msgspec.Raw(data), *([corrections] if corrections else [])))
    except UNFIT as error:
        raise ValueError(f"the field {name} does not fit its annotation: {error}") from error


def _batches(codec: Codec, value: Any) -> Iterator[object]:
    if not (codec.is_divisible and isinstance(value, list | dict)) or len(value) <= ITEMS_AT_ONCE:
        yield value
        return
    items = iter(value.items() if isinstance(value, dict) else value)
    if type(value) not in (list, dict):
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
    """Add a piece of `dump_fields()` to a machine."""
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
