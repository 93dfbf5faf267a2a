"""Which types a machine may use. A kind is a type as `msgspec.inspect` describes it."""

from collections.abc import Iterator
from typing import Annotated, Any, Final, get_origin

import msgspec
from msgspec import inspect as kinds

from raftnode.embedded.structure import Path, Step, children, is_frozen

Json = Annotated[Any, msgspec.Meta(extra={"json": True})]
"""A JSON value: None, a bool, an int, a float, a str, or a list or a dict[str, ...] of such values."""

JSON_DEPTH_MAX: Final = 100
"""Deeper values could exhaust the stack, which would stop each node."""

RECORDS: Final = (kinds.StructType, kinds.DataclassType, kinds.TypedDictType, kinds.NamedTupleType)
LIMITS: Final = ("gt", "ge", "lt", "le", "multiple_of", "min_length", "max_length", "pattern", "tz")
_SCALARS: Final = (
    *(kinds.NoneType, kinds.BoolType, kinds.IntType, kinds.FloatType, kinds.StrType, kinds.BytesType),
    *(kinds.DateTimeType, kinds.DateType, kinds.TimeType, kinds.TimeDeltaType, kinds.UUIDType, kinds.DecimalType),
    *(kinds.EnumType, kinds.LiteralType),
)
SETS: Final = (kinds.SetType, kinds.FrozenSetType)
JSON_SCALARS: Final = frozenset({type(None), bool, int, float, str})


def is_json(kind: kinds.Type) -> bool:
    """Return whether this is the type `Json`."""
    return isinstance(kind, kinds.Metadata) and isinstance(kind.type, kinds.AnyType) and "json" in (kind.extra or ())


def find_not_json(kind: kinds.Type, value: Any, depth: int = 1) -> Path | None:
    """Return the first place at which a loaded value has the type `Json` and is not JSON; None: there is none."""
    inner: list[tuple[Step, kinds.Type, Any]]
    if type(value) in JSON_SCALARS:
        return None
    if is_json(kind):
        is_object = type(value) is dict and all(type(key) is str for key in value)
        if depth > JSON_DEPTH_MAX or not (is_object or type(value) is list):
            return ()
        inner = [(step, kind, child) for step, child in children(value).items()]
    elif isinstance(kind, kinds.Metadata | kinds.UnionType):
        return next((path for part in parts(kind) if (path := find_not_json(part, value)) is not None), None)
    else:
        inner = _typed_children(kind, value)
    for step, part, child in inner:
        if (path := find_not_json(part, child, depth + 1 if is_json(kind) else 1)) is not None:
            return (step, *path)
    return None


def _typed_children(kind: kinds.Type, value: Any) -> list[tuple[Step, kinds.Type, Any]]:
    """Return the children of a loaded value with their types; none if it is of another member of a union."""
    if isinstance(kind, kinds.TypedDictType) and isinstance(value, dict):
        return [(field.name, field.type, value[field.name]) for field in kind.fields if field.name in value]
    if isinstance(kind, RECORDS):
        is_this = type(value) is (get_origin(kind.cls) or kind.cls)
        return [(field.name, field.type, getattr(value, field.name)) for field in kind.fields if is_this]
    is_this = isinstance(value, dict if isinstance(kind, kinds.DictType) else (list, tuple, set, frozenset))
    types = parts(kind) if is_this else ()
    return [(step, types[step % len(types)], child) for step, child in children(value).items()] if types else []


def parts(kind: kinds.Type) -> tuple[kinds.Type, ...]:
    """Return the types directly inside a type."""
    if isinstance(kind, RECORDS):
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


def within(kind: kinds.Type, seen: set[int] | None = None) -> Iterator[kinds.Type]:
    """Give a type and all types inside it, each once."""
    seen = set() if seen is None else seen
    if id(kind) not in seen:
        seen.add(id(kind))
        yield kind
        for part in parts(kind):
            yield from within(part, seen)


def is_immutable(kind: kinds.Type) -> bool:
    """Return whether a value of this type cannot change, apart from the values inside it."""
    if isinstance(kind, kinds.StructType | kinds.DataclassType):
        return is_frozen(get_origin(kind.cls) or kind.cls)
    frozen = (kinds.Metadata, kinds.UnionType, kinds.TupleType, kinds.VarTupleType, kinds.FrozenSetType)
    return isinstance(kind, (*_SCALARS, *frozen, kinds.NamedTupleType))


def always_loads(kind: kinds.Type) -> bool:
    """Return whether every value with the class of this type loads again, apart from the values inside it."""
    scalars = (kinds.NoneType, kinds.BoolType, kinds.IntType, kinds.FloatType, kinds.StrType, kinds.BytesType)
    others = (
        kinds.UnionType,
        kinds.ListType,
        kinds.VarTupleType,
        kinds.DictType,
        kinds.DataclassType,
        kinds.StructType,
    )
    return isinstance(kind, (*scalars, *others)) and all(getattr(kind, limit, None) is None for limit in LIMITS)


def shape_text(kind: kinds.Type, outer: list[int]) -> str:
    """Return a type as version 0.2.0 describes it. Raises TypeError if it is not supported."""
    if id(kind) in outer:
        return f"^{outer.index(id(kind))}"
    if is_json(kind):
        return "Json"
    inner = [shape_text(part, [*outer, id(kind)]) for part in parts(kind)]
    if isinstance(kind, kinds.Metadata):
        return inner[0]
    if isinstance(kind, kinds.AnyType):
        raise TypeError(
            "Any does not say how to load a value; give the types of the items too, as in list[str], "
            "or use raftnode.embedded.Json for JSON values"
        )
    if isinstance(kind, kinds.CustomType):
        raise TypeError(f"{kind.cls.__name__} is not supported; use built-in types, a dataclass or a msgspec.Struct")
    if isinstance(kind, RECORDS):
        inner = [f"{field.encode_name}:{part}" for field, part in zip(kind.fields, inner, strict=True)]
        if isinstance(kind, kinds.StructType):
            inner.append(f"{kind.tag_field}={kind.tag},{kind.array_like}")
    elif isinstance(kind, kinds.EnumType):
        inner = sorted(repr(member.value) for member in kind.cls)
    elif isinstance(kind, kinds.LiteralType):
        inner = sorted(map(repr, kind.values))
    elif isinstance(kind, kinds.UnionType):
        inner.sort()
    elif not inner and not isinstance(kind, (*_SCALARS, kinds.TupleType, kinds.ByteArrayType)):
        raise TypeError(f"{type(kind).__name__.removesuffix('Type')} is not supported")
    inner += [f"{limit}={value}" for limit in LIMITS if (value := getattr(kind, limit, None)) is not None]
    return f"{type(kind).__name__}({','.join(inner)})"
