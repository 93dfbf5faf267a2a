"""Which types a machine may use, and how their values become bytes that are equal on every node."""

import copy
import dataclasses
import enum
from collections.abc import Iterator
from typing import Any, Final, get_origin

import msgspec
from msgspec import inspect as kinds

encode: Final = msgspec.msgpack.Encoder().encode

UNFIT: Final = (msgspec.MsgspecError, TypeError, ValueError, OverflowError)
"""What msgspec raises for a value that it cannot write, or that does not fit its type."""

_SCALARS: Final = (
    *(kinds.NoneType, kinds.BoolType, kinds.IntType, kinds.FloatType, kinds.StrType, kinds.BytesType),
    *(kinds.DateTimeType, kinds.DateType, kinds.TimeType, kinds.TimeDeltaType, kinds.UUIDType, kinds.DecimalType),
    *(kinds.EnumType, kinds.LiteralType),
)
_RECORDS: Final = (kinds.StructType, kinds.DataclassType, kinds.TypedDictType, kinds.NamedTupleType)
_SETS: Final = (kinds.SetType, kinds.FrozenSetType)
_LIMITS: Final = ("gt", "ge", "lt", "le", "multiple_of", "min_length", "max_length", "pattern", "tz")


class Codec:
    """Writes and reads the values of one annotation. Raises TypeError, which names `what`, if it is not supported.

    Attributes:
        shape: The type as a text that does not depend on the names of classes, nor on the version of Python.
        is_flat: Whether a shallow copy of a value is safe from later changes.
        is_divisible: Whether each part of a value fits the type too: a list or dict without a limit of its length.
    """

    def __init__(self, annotation: Any, what: str) -> None:
        try:
            self.kind = kinds.type_info(annotation)
            self.shape = _shape(self.kind, [])
            self.decode = msgspec.msgpack.Decoder(annotation).decode
        except TypeError as error:
            raise TypeError(f"{what} has a type that cannot be replicated: {error}") from None
        self.annotation = annotation
        self.has_sets = any(isinstance(kind, _SETS) for kind in _within(self.kind, []))
        self.has_floats = any(isinstance(kind, kinds.FloatType) for kind in _within(self.kind, []))
        self.is_flat = all(_is_frozen(kind) for part in _parts(self.kind) for kind in _within(part, []))
        self.is_divisible = isinstance(self.kind, kinds.ListType | kinds.DictType) and (
            self.kind.min_length is None and self.kind.max_length is None
        )

    def encode(self, value: object) -> bytes:
        """Return the bytes of a value. Sets are sorted, and dictionaries keep their order. Raises those in UNFIT."""
        return encode(_ordered(value) if self.has_sets else value)

    def checked(self, value: object) -> bytes:
        """Like `encode()`, but raise ValueError unless the bytes give an equal value again."""
        loaded = self.decode(encode(value))
        if loaded != value and (found := difference(value, loaded)):
            raise ValueError(f"the value{found} after loading")
        # An int in the place of a float is now a float, as it is on a node that has loaded a snapshot.
        return self.encode(loaded)


def _parts(kind: kinds.Type) -> tuple[kinds.Type, ...]:
    if isinstance(kind, _RECORDS):
        return tuple(field.type for field in kind.fields)
    match kind:
        case kinds.Metadata():
            return (kind.type,)
        case kinds.UnionType():
            return kind.types
        case kinds.CollectionType():
            return (kind.item_type,)
        case kinds.TupleType():
            return kind.item_types
        case kinds.DictType():
            return (kind.key_type, kind.value_type)
    return ()


def _within(kind: kinds.Type, seen: list[int]) -> Iterator[kinds.Type]:
    if id(kind) not in seen:
        seen.append(id(kind))
        yield kind
        for part in _parts(kind):
            yield from _within(part, seen)


def _is_frozen(kind: kinds.Type) -> bool:
    if isinstance(kind, kinds.StructType | kinds.DataclassType):
        cls: Any = get_origin(kind.cls) or kind.cls
        # A class of attrs has neither.
        options = getattr(cls, "__struct_config__", None) or getattr(cls, "__dataclass_params__", None)
        return options is not None and bool(options.frozen)
    frozen = (kinds.Metadata, kinds.UnionType, kinds.TupleType, kinds.VarTupleType, kinds.FrozenSetType)
    return isinstance(kind, (*_SCALARS, *frozen, kinds.NamedTupleType))


def _shape(kind: kinds.Type, outer: list[int]) -> str:
    if id(kind) in outer:
        return f"^{outer.index(id(kind))}"
    parts = [_shape(part, [*outer, id(kind)]) for part in _parts(kind)]
    if isinstance(kind, kinds.Metadata):
        return parts[0]
    if isinstance(kind, kinds.AnyType):
        raise TypeError("Any does not say how to load a value; give the types of the items too, as in list[str]")
    if isinstance(kind, kinds.CustomType):
        raise TypeError(f"{kind.cls.__name__} is not supported; use built-in types, a dataclass or a msgspec.Struct")
    if isinstance(kind, _RECORDS):
        parts = [f"{field.encode_name}:{part}" for field, part in zip(kind.fields, parts, strict=True)]
        if isinstance(kind, kinds.StructType):
            parts.append(f"{kind.tag_field}={kind.tag},{kind.array_like}")
    elif isinstance(kind, kinds.EnumType):
        parts = sorted(repr(member.value) for member in kind.cls)
    elif isinstance(kind, kinds.LiteralType):
        parts = sorted(map(repr, kind.values))
    elif isinstance(kind, kinds.UnionType):
        parts.sort()
    elif not parts and not isinstance(kind, (*_SCALARS, kinds.TupleType, kinds.ByteArrayType)):
        raise TypeError(f"{type(kind).__name__.removesuffix('Type')} is not supported")
    parts += [f"{limit}={value}" for limit in _LIMITS if (value := getattr(kind, limit, None)) is not None]
    return f"{type(kind).__name__}({','.join(parts)})"


def attributes(value: object) -> tuple[str, ...]:
    """Return the names of the fields of a struct or a dataclass. Other values have none."""
    if isinstance(value, msgspec.Struct):
        return value.__struct_fields__
    return tuple(field.name for field in dataclasses.fields(value)) if dataclasses.is_dataclass(value) else ()


def _ordered(value: Any) -> Any:
    """Return a value with the same encoding, except that its sets are sorted."""
    if isinstance(value, set | frozenset):
        return tuple(sorted(map(_ordered, value), key=encode))
    if isinstance(value, list | tuple):
        return tuple(map(_ordered, value))
    if isinstance(value, dict):
        return {_ordered(key): _ordered(item) for key, item in value.items()}
    if names := attributes(value):
        value = copy.copy(value)
        assign = msgspec.structs.force_setattr if isinstance(value, msgspec.Struct) else object.__setattr__
        for name in names:
            assign(value, name, _ordered(getattr(value, name)))
    return value


def difference(one: Any, other: Any, *, exact: bool = False, any_sequence: bool = False) -> str:
    """Return where two values differ first, such as `["a"] is (1,), but [1]`; empty: nowhere. NaN equals NaN.

    With `exact`, equal values of different types differ too, like 1 and 1.0. With `any_sequence`, a tuple may stand
    for a list.
    """
    same_type = type(one) is type(other)
    pairs: list[tuple[str, Any, Any]]
    if exact and not same_type:
        return f" is the {type(one).__name__} {one!r:.80}, but the {type(other).__name__} {other!r:.80}"
    if isinstance(one, dict) and isinstance(other, dict) and len(one) == len(other):
        pairs = [(": a key", *keys) for keys in zip(one, other, strict=True)]
        pairs += [(f"[{key!r:.40}]", one[key], item) for key, item in zip(one, other.values(), strict=True)]
    elif isinstance(one, list | tuple) and (same_type or (any_sequence and isinstance(other, list | tuple))):
        if len(one) != len(other):
            return f" has the length {len(one)}, but {len(other)}"
        pairs = [(f"[{place}]", *items) for place, items in enumerate(zip(one, other, strict=True))]
    elif same_type and (names := attributes(one)):
        pairs = [(f".{name}", getattr(one, name), getattr(other, name)) for name in names]
    elif exact and repr(one) == object.__repr__(one):
        # The object of a machine with its own dump(). Its text has only its address.
        pairs = [("", one.__getstate__(), other.__getstate__())]
    else:
        # A datetime equals the same moment in another zone, and 0.0 equals -0.0.
        by_text = exact and not isinstance(one, set | frozenset | enum.Enum)
        is_equal = repr(one) == repr(other) if by_text else one == other or (one != one and other != other)
        return "" if is_equal else f" is {one!r:.80}, but {other!r:.80}"
    for place, left, right in pairs:
        if found := difference(left, right, exact=exact, any_sequence=any_sequence):
            return place + found
    return ""
