"""Saves and loads the annotated fields of a machine: the default of `Machine.dump()` and `Machine.load()`.

A long list or dictionary takes several pieces. Each piece is read back before it is given, because a snapshot replaces
the log: it must load, and give a state equal to that of the other nodes. If several places hold one mutable object, a
last piece without a name lists them.
"""

import copy
from collections.abc import Callable, Iterable, Iterator
from datetime import datetime
from functools import cache, partial
from itertools import chain, islice
from typing import Any, Final

import msgspec

from raftnode.embedded.contents import set_attribute, stored_attributes
from raftnode.embedded.corrections import Correction
from raftnode.embedded.equality import aliases, differences, is_equal
from raftnode.embedded.notices import BELOW_LEVEL, Losses, warn
from raftnode.embedded.snapshot_check import SnapshotCheck, WouldChange
from raftnode.embedded.structure import Path, changed, children, encode, place_of
from raftnode.embedded.values import UNFIT, Codec, Inexact, Packed, Use, refuse_dropped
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
    machine: msgspec.Struct,
    level: int,
    check: SnapshotCheck | None = None,
    keep_alive: Callable[[], None] = lambda: None,
) -> Iterator[bytes]:
    """Give the fields as they are at this call, whatever changes later. Raises ValueError, now or later.

    From EXACT_LEVEL on, `check` decides which differences the pieces may have. Without it, they may have none. Below
    that level, it refuses only to drop data. Without `check`, it then gives and refuses just what version 0.2.0 does.
    Until it returns, it calls `keep_alive` every few milliseconds.
    """
    is_exact, codecs = level >= EXACT_LEVEL, codecs_of(type(machine))
    losses = None if check is None else check.losses
    pack = partial(_pack_exact, check) if is_exact else partial(_pack_inexact, losses)
    parts: list[Iterable[bytes]] = []
    for name, codec in codecs.items():
        value = getattr(machine, name)
        if _can_wait(codec, value, keep_alive):
            parts.append(_dump(name, codec, copy.copy(value), pack))
        else:
            for piece in _dump(name, codec, value, pack):
                parts.append([piece])
                keep_alive()
    if is_exact or (losses is not None and losses.is_new(_SHARED)):
        places: dict[int, Path] = {}
        shared = aliases(machine, [name for name, codec in codecs.items() if not codec.is_flat], keep_alive, places)
        if check is not None:
            check.compare_aliases(places)
        if shared and is_exact:
            parts.append([encode(("", False, shared))])
        elif shared and losses is not None:
            names = (place_of(machine, path)[1:] for path in next(iter(shared.items())))
            losses.note(_SHARED, f"{' and '.join(names)} are two objects after loading", BELOW_LEVEL)
    return chain.from_iterable(parts)


def _can_wait(codec: Codec, value: object, keep_alive: Callable[[], None]) -> bool:
    """Return whether a shallow copy can be saved while commands go on."""
    if not codec.has_immutable_items(value):
        return False
    # __post_init__() may give a frozen object a list.
    for batch in _batches(codec, value) if codec.has_initializers else ():
        if codec.has_mutable_attributes(batch):
            return False
        keep_alive()
    return True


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
        if loss := _first_loss(value, loaded):
            warn(
                f"the field {name} is converted permanently, as a snapshot of version 0.2.0 may have done on another "
                f"node: {loss} from now on"
            )
        setattr(machine, name, loaded)


def _reloaded(codec: Codec, value: Any) -> Any:
    """Return a value after saving and loading; the value itself if no snapshot of version 0.2.0 can hold it."""
    try:
        loaded = codec.decode(encode(value))
    except (*UNFIT, RecursionError):
        return value
    if loaded == value:
        return loaded
    # A time in a repeated hour equals no time in UTC. It may come from a time that another node had in UTC.
    others = [each for each in differences(value, loaded) if not type(each.one) is type(each.other) is datetime]
    return value if any(each.is_unequal for each in others) else loaded


def _pack_exact(check: SnapshotCheck | None, name: str, codec: Codec, value: object, start: int) -> Packed:
    if check is None:
        return codec.pack(value, Use.STATE, start)
    try:
        return codec.pack(value, Use.STATE, start, partial(check.compare, name))
    except Inexact as loss:
        loaded = codec.unpack(*loss.nearest)
    # `cluster verify` compares these bytes with those of a node that has loaded them.
    try:
        return codec.pack(loaded, Use.STATE, start)
    except Inexact as loss:
        return loss.nearest


def _pack_inexact(losses: Losses | None, name: str, codec: Codec, value: object, start: int) -> Packed:
    loaded, what = codec.decode(encode(value)), f"the field {name}"
    if not is_equal(value, loaded) and (wrong := next((d for d in differences(value, loaded) if d.is_unequal), None)):
        raise ValueError(f"the value{wrong.text(value, start)} after loading")
    if losses is not None and not codec.is_plain(value):
        refuse_dropped(value, loaded, start)
        if losses.is_new(what) and (loss := _first_loss(value, loaded, start)):
            losses.note(what, f"{loss} after loading", BELOW_LEVEL)
    return codec.encode(loaded), ()


def _first_loss(value: object, loaded: object, start: int = 0) -> str:
    """Return a clause for a warning; empty: nothing is lost."""
    try:
        return next((f"the value{each.text(value, start)}" for each in differences(value, loaded)), "")
    except UNFIT as error:
        return f"an attribute allows no comparison ({error}), and may differ"


def _dump(name: str, codec: Codec, value: Any, pack: Callable[[str, Codec, Any, int], Packed]) -> Iterator[bytes]:
    try:
        for number, batch in enumerate(_batches(codec, value)):
            data, corrections = pack(name, codec, batch, number * ITEMS_AT_ONCE)
            yield encode((name, number > 0, msgspec.Raw(data), *([corrections] if corrections else [])))
    except WouldChange:
        raise
    except UNFIT as error:
        raise ValueError(f"the field {name} does not fit its annotation: {error}") from error


def _batches(codec: Codec, value: Any) -> Iterator[object]:
    if not (codec.is_divisible and isinstance(value, list | dict)) or len(value) <= ITEMS_AT_ONCE:
        yield value
        return
    items = iter(value.items() if isinstance(value, dict) else value)
    if type(value) not in (list, dict):
        # The first batch has the type of the whole, such as Counter, and its attributes.
        first = copy.copy(value)
        first.clear()
        _extend(first, islice(items, ITEMS_AT_ONCE))
        for name, item in stored_attributes(value).items():
            set_attribute(first, name, item)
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
