"""Turns the values of a machine into bytes that give the same value on every node."""

import enum
from collections.abc import Callable, Sequence
from datetime import datetime, time
from functools import partial
from typing import Any, Final, get_origin

import msgspec
from msgspec import inspect as kinds

from raftnode.embedded.contents import RESOURCES, reachable, stored_attributes
from raftnode.embedded.corrections import Correction, corrected, correction_of, zone_of
from raftnode.embedded.equality import Difference, differences, is_equal
from raftnode.embedded.kinds import (
    JSON_DEPTH_MAX,
    RECORDS,
    SETS,
    always_loads,
    find_not_json,
    is_immutable,
    is_json,
    parts,
    shape_text,
    within,
)
from raftnode.embedded.scanning import scanner_of
from raftnode.embedded.structure import (
    ABSENT,
    encode,
    extras,
    fields_of,
    initializer_of,
    is_frozen,
    is_mutable,
    ordered,
    place_of,
)
from raftnode.embedded.undeclared import find_dropped

PATH_SHOWN_MAX: Final = 20

UNFIT: Final = (msgspec.MsgspecError, TypeError, ValueError, ArithmeticError)
"""What a Codec raises for a value that it cannot write, or that does not fit its type."""

Packed = tuple[bytes, Sequence[Correction]]
"""A value in msgpack, and what restores the rest of it."""

Refuse = Callable[[object, object, int], None]
"""Gets a value, its loaded copy and its first index, and raises ValueError if the copy cannot replace it."""


class Use(enum.Enum):
    """What a value is for. That decides how it may change on its way and still count as exact."""

    STATE = "after loading"
    """It may not change at all."""
    ARGUMENT = "in the log"
    """It may become an equal value of the annotated type, and a tuple may become a list."""
    RESULT = "for the caller"
    """It may become any value of the annotated type that has all of its content, such as a str for a UUID."""


class Inexact(ValueError):
    """A value can be written, but loses something, such as the class of a StrEnum in a str field.

    Attributes:
        nearest: The value without that.
        find_dropped: Returns which data `nearest` lacks, or an empty string if it has all data.
    """

    def __init__(self, loss: str, nearest: Packed, find_dropped: Callable[[], str]) -> None:
        super().__init__(loss)
        self.nearest = nearest
        self.find_dropped = find_dropped


class Reshaped(Inexact):
    """A result has taken other types, which may hide a loss in an undeclared attribute. It is recorded as exact."""


def refuse_dropped(value: object, loaded: object, first_index: int) -> None:
    """Raise ValueError if loading drops data."""
    for dropped in find_dropped(value, loaded, first_index):
        raise ValueError(str(dropped))


class Codec:
    """Writes and reads the values of one annotation. Raises TypeError, which names `what`, if it is not supported.

    Attributes:
        shape: The type as a text that does not depend on the names of classes, nor on the version of Python.
        simple_class: The annotation, if msgpack keeps every instance of exactly that class; else None.
        is_flat: Whether all types inside this type are immutable.
        has_initializers: Whether a class in this type has a `__post_init__()`.
        is_divisible: Whether each part of a value fits the type too: a list or dict without a limit of its length.
    """

    def __init__(self, annotation: Any, what: str) -> None:
        try:
            self.kind = kinds.type_info(annotation)
            self.shape = shape_text(self.kind, [])
            self.decode = msgspec.msgpack.Decoder(annotation).decode
        except TypeError as error:
            raise TypeError(f"{what} has a type that cannot be replicated: {error}") from None
        self.annotation = annotation
        self._scan = scanner_of(self.kind)
        self._scan_declared = scanner_of(self.kind, trusting=True)
        self.simple_class = annotation if annotation in (type(None), bool, int, float, str, bytes) else None
        self.has_sets = any(isinstance(kind, SETS) for kind in within(self.kind))
        self.has_floats = any(isinstance(kind, kinds.FloatType) for kind in within(self.kind))
        self._has_json = any(map(is_json, within(self.kind)))
        self._always_loads = all(map(always_loads, within(self.kind)))
        self.is_flat = all(is_immutable(kind) for part in parts(self.kind) for kind in within(part))
        self._has_mutable_twins = any(
            isinstance(kind, kinds.BytesType | kinds.FrozenSetType)
            for part in parts(self.kind)
            for kind in within(part)
        )
        classes = [get_origin(kind.cls) or kind.cls for kind in within(self.kind) if isinstance(kind, RECORDS)]
        self.has_initializers = any(map(initializer_of, classes))
        self.is_divisible = isinstance(self.kind, kinds.ListType | kinds.DictType) and (
            self.kind.min_length is None and self.kind.max_length is None
        )

    def encode(self, value: object) -> bytes:
        """Return the bytes of a value without a check. Sets are sorted. Raises those in UNFIT."""
        return encode(ordered(value) if self.has_sets else value)

    def pack(self, value: object, use: Use, first_index: int = 0, refuse: Refuse = refuse_dropped) -> Packed:
        """Return what `unpack()` turns into the same value. Raises those in UNFIT, with the path and the reason.

        The error is Inexact if the loaded value would be equal, or is a result that fits its type. For the state,
        `refuse` must also accept it. If the value is a part of a list, `first_index` is where that part begins.
        """
        if type(value) is self.simple_class:
            return encode(value), ()
        data = self.encode(value)
        if (times := self._scan(value)) is None:
            return self._pack_compared(value, data, use, first_index, refuse)
        if use is not Use.RESULT:
            # This checks the constraints. For a result, the caller does that.
            self.decode(data)
        return data, [zone_of(path, each) for path, each in times] if times else ()

    def _pack_compared(self, value: object, data: bytes, use: Use, first_index: int, refuse: Refuse) -> Packed:
        loaded = self.decode(data)
        if self._has_json and (wrong := find_not_json(self.kind, loaded)) is not None:
            place = place_of(loaded, wrong[:PATH_SHOWN_MAX], first_index)
            raise ValueError(f"the value{place} is not JSON with str keys, nested at most {JSON_DEPTH_MAX} deep")
        cause = None
        try:
            packed, loaded, found = self._compare(value, data, loaded, use)
            lost = _first_loss(found, use)
            loss = None if lost is None else f"the value{lost.text(value, first_index)} {use.value}"
        except (*UNFIT, NotImplementedError) as error:
            # An undeclared attribute may allow no comparison, like an array of numpy. A tzinfo may lack tzname().
            packed, loaded, loss, cause = (data, ()), self.decode(data), str(error), error
        equals = partial(is_equal, value, any_sequence=use is Use.ARGUMENT)
        if loss is not None and not (use is Use.RESULT or equals(loaded) or equals(self.decode(data))):
            raise ValueError(loss)
        if use is Use.STATE and (loss is not None or self._scan_declared(value) is None):
            refuse(value, loaded, first_index)
        if loss is not None:
            raise Inexact(loss, packed, partial(_dropped_by, value, loaded, use)) from cause
        if use is Use.RESULT and any(isinstance(step, str) for each in found for step in each.path):
            raise Reshaped("", packed, partial(_dropped_by, value, loaded, use))
        return packed

    def _compare(self, value: object, data: bytes, loaded: object, use: Use) -> tuple[Packed, Any, list[Difference]]:
        """Return the value with its corrections, what that loads as, and the differences that remain."""
        corrections = []
        if found := differences(value, loaded):
            if not self.has_sets and any(isinstance(each.one, (dict, set, frozenset)) for each in found):
                # msgspec would write an OrderedDict, or a set in place of a list, in another order.
                data = encode(ordered(value))
                loaded = self.decode(data)
                found = differences(value, loaded)
            # Commands go on while a snapshot reads the items of a flat field, so these must stay immutable.
            fixable = [each for each in found if not (self.is_flat and each.path and is_mutable(each.one))]
            corrections = list(filter(None, (correction_of(each, keeps_types=use is Use.STATE) for each in fixable)))
        if corrections:
            loaded = corrected(loaded, corrections)
            found = differences(value, loaded)
        if use is Use.STATE:
            # A reader may hold a lock.
            found = [
                each for each in found if not (isinstance(each.one, RESOURCES) and type(each.one) is type(each.other))
            ]
        return (data, corrections), loaded, found

    def has_immutable_items(self, value: object) -> bool:
        """Return whether a shallow copy is whole, and safe from later changes. A set may pose as a frozenset."""
        if not self.is_flat or stored_attributes(value):
            return False
        return not (self._has_mutable_twins and self._scan(value) is None)

    def has_mutable_attributes(self, value: object) -> bool:
        """Return whether a frozen object in a flat value has an undeclared attribute that can change."""
        return self._scan_declared(value) is None and not all(
            each is value or is_frozen(type(each)) or isinstance(each, (tuple, frozenset, *RESOURCES))
            for each in reachable(value)
        )

    def is_plain(self, value: object) -> bool:
        """Return whether the value surely loses nothing in msgpack. It may break a constraint."""
        return (times := self._scan(value)) is not None and not times

    def needs_no_check(self, value: object) -> bool:
        """Return whether msgpack alone gives the same as `pack()`."""
        return self._always_loads and (times := self._scan(value)) is not None and not times

    def unpack(self, data: bytes | msgspec.Raw, corrections: Sequence[Correction] = ()) -> Any:
        """Return a packed value. Raises those in UNFIT, and ZoneMissing."""
        value = self.decode(data)
        return corrected(value, corrections) if corrections else value


def _first_loss(found: list[Difference], use: Use) -> Difference | None:
    losses = (each for each in found if use is Use.STATE or not _is_conversion(each, use))
    lost = next(losses, None)
    if lost is not None and use is not Use.RESULT and not lost.is_unequal:
        # If the value is refused, the error must name the cause.
        return next((each for each in losses if each.is_unequal), lost)
    return lost


def _dropped_by(value: object, loaded: object, use: Use) -> str:
    """Return which data a value lacks after loading, or an empty string."""
    dropped = list(find_dropped(value, loaded))
    if use is Use.RESULT and dropped and not any(each.is_undeclared for each in dropped):
        # A field of a result may have another form, such as a dict for a dataclass.
        losses = (each for each in differences(value, loaded) if not _is_conversion(each, use))
        if not any(any(find_dropped(each.one, each.other)) for each in losses):
            return ""
    return str(dropped[0]) if dropped else ""


def _is_conversion(found: Difference, use: Use) -> bool:
    """Return whether an argument or a result has only taken the annotated type here, and has lost nothing."""
    _, value, loaded = found
    if type(value) is type(loaded):
        # The zone of another library becomes one of the standard library.
        is_time = isinstance(value, (datetime, time)) and type(value.tzinfo) is not type(loaded.tzinfo)
        return is_time and loaded.tzinfo is not None and value.utcoffset() == loaded.utcoffset()
    if value is ABSENT or loaded is ABSENT:
        return value is ABSENT and use is Use.RESULT
    if fields_of(type(value)) is not None:
        return use is Use.RESULT and not isinstance(value, type(loaded)) and not isinstance(loaded, (list, tuple))
    if isinstance(value, (list, tuple, set, frozenset, dict)):
        if extras(value) or (hasattr(loaded, "__len__") and len(value) != len(loaded)):
            return False
        families = ((list, tuple), (set, frozenset), dict)
        return use is Use.RESULT or any(isinstance(value, each) and isinstance(loaded, each) for each in families)
    return bool(value == loaded) or (use is Use.RESULT and not isinstance(loaded, float))
