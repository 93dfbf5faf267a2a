"""Describes the types and defaults of a machine as texts, so that nodes can compare them and name a difference.

    orders[]               dataclass
    orders[].price         int
    orders[].price default 100
    orders[].state.OPEN    the value 1

Directories, snapshots and members compare these texts, so they are a format. They depend neither on the names of
classes nor on the version of Python.
"""

import builtins
import dis
import enum
import inspect
import zlib
from collections import Counter, OrderedDict, defaultdict
from collections.abc import Iterable, Iterator
from datetime import datetime, timedelta
from decimal import Decimal
from typing import Any, Final, NamedTuple
from uuid import UUID

import msgspec
from msgspec import inspect as kinds

from raftnode.embedded.kinds import LIMITS, RECORDS, is_json, parts
from raftnode.embedded.structure import children, fields_of, initializer_of
from raftnode.wire.calls import COMPUTED

TEXT_LENGTH_MAX: Final = 60

_CONSTANT_CLASSES: Final = (
    *(bool, int, float, str, bytes, bytearray, list, tuple, dict, set, frozenset),
    *(Decimal, timedelta, Counter, OrderedDict, defaultdict),
)
"""Calls of these classes give the same value each time."""


class Declaration(NamedTuple):
    """One fact about a place in a value.

    Attributes:
        is_format: Whether it decides what the bytes of a value mean. A default does not, because they have all fields.
        optional_in: The places of the fields around it that a value may lack.
    """

    place: str
    text: str
    is_format: bool = True
    optional_in: tuple[str, ...] = ()


def declare(place: str, kind: kinds.Type) -> list[Declaration]:
    """Return the declarations of a type and of all types inside it."""
    return list(_declare(place, kind, (), {}))


def _declare(place: str, kind: kinds.Type, optional: tuple[str, ...], seen: dict[int, str]) -> Iterator[Declaration]:
    while isinstance(kind, kinds.Metadata) and not is_json(kind):
        kind = kind.type
    if isinstance(kind, RECORDS) and seen.setdefault(id(kind), place) != place:
        yield Declaration(place, f"the type of {seen[id(kind)]}", True, optional)
        return
    yield Declaration(place, _name(kind), True, optional)
    if isinstance(kind, RECORDS):
        yield from _declare_fields(place, kind, optional, seen)
    elif isinstance(kind, kinds.EnumType):
        for name, member in sorted(kind.cls.__members__.items()):
            yield Declaration(f"{place}.{name}", f"the value {text_of(member.value)}", True, optional)
    elif not is_json(kind):
        for step, part in _steps(kind):
            yield from _declare(place + step, part, optional, seen)


def _declare_fields(place: str, kind: Any, optional: tuple[str, ...], seen: dict[int, str]) -> Iterator[Declaration]:
    by_position = isinstance(kind, kinds.NamedTupleType) or getattr(kind, "array_like", False)
    options = getattr(kind.cls, "__struct_config__", None)
    omits_defaults = options is not None and options.omit_defaults
    for position, field in enumerate(kind.fields):
        inner = f"{place}.{field.name}"
        around = optional if field.required else (*optional, inner)
        yield from _declare(inner, field.type, around, seen)
        if by_position or field.encode_name != field.name:
            yield Declaration(f"{inner} key", repr(position if by_position else field.encode_name), True, around)
        if not field.required:
            yield Declaration(f"{inner} default", _default(field), omits_defaults, around)
    yield order_of(f"{place} fields", [field.name for field in kind.fields])


def order_of(place: str, names: Iterable[str]) -> Declaration:
    """Return the declaration of the order of fields or parameters."""
    return Declaration(place, f"the order {_short(', '.join(names))}", False)


def _name(kind: kinds.Type) -> str:
    if is_json(kind):
        return "Json"
    if isinstance(kind, kinds.UnionType):
        return " | ".join(sorted(map(_name, kind.types)))
    if isinstance(kind, kinds.Metadata):
        return _name(kind.type)
    details = [f"{limit}={value}" for limit in LIMITS if (value := getattr(kind, limit, None)) is not None]
    if isinstance(kind, kinds.LiteralType):
        details = sorted(map(repr, kind.values))
    elif isinstance(kind, kinds.StructType) and kind.tag is not None:
        details = [f"{kind.tag_field}={kind.tag!r}"]
    name = "tuple" if isinstance(kind, kinds.VarTupleType) else type(kind).__name__.removesuffix("Type").lower()
    return f"{name}({_short(', '.join(details))})" if details else name


def _steps(kind: kinds.Type) -> list[tuple[str, kinds.Type]]:
    """Return the types directly inside a type, each with what it adds to the place."""
    match kind:
        case kinds.UnionType():
            members = [part for part in kind.types if not isinstance(part, kinds.NoneType)]
            named = [("?" if len(members) == 1 else f"<{_name(part)}>", part) for part in members]
            return sorted(named, key=lambda pair: pair[0])
        case kinds.DictType():
            return [("[key]", kind.key_type), ("[]", kind.value_type)]
        case kinds.TupleType():
            return [(f"[{position}]", part) for position, part in enumerate(kind.item_types)]
    return [("[]", part) for part in parts(kind)]


def _default(field: kinds.Field) -> str:
    if field.default is not msgspec.NODEFAULT:
        return COMPUTED if _looks_computed(field.default) else text_of(field.default)
    if field.default_factory is msgspec.NODEFAULT:
        return "no value"
    if not _is_constant(field.default_factory):
        return COMPUTED
    return text_of(field.default_factory())


def _looks_computed(default: object) -> bool:
    """Return whether a default probably comes from `datetime.now()` or `uuid4()`, and so changes at each start."""
    return (
        bool(default.microsecond)
        if isinstance(default, datetime)
        else isinstance(default, UUID) and default.version == 4
    )


def _is_constant(function: Any, outer: tuple[object, ...] = ()) -> bool:
    """Return whether a default factory surely gives the same value in every process, and with every Python."""
    if function in outer:
        return False
    if isinstance(function, type) and (fields_of(function) is not None or hasattr(function, "_fields")):
        record: Any = kinds.type_info(function)
        factories = [each.default_factory for each in record.fields if each.default_factory is not msgspec.NODEFAULT]
        return not initializer_of(function) and all(_is_constant(each, (*outer, function)) for each in factories)
    if not inspect.isfunction(function):
        return function in _CONSTANT_CLASSES
    code = function.__code__
    # A comprehension is nested code in some versions of Python, and has local variables in others.
    if code.co_nlocals or code.co_freevars or any(map(inspect.iscode, code.co_consts)):
        return False
    used = [function.__globals__.get(name, getattr(builtins, name, name)) for name in code.co_names]
    enums = [each for each in used if isinstance(each, enum.EnumType)]
    members = [name for each in enums for name in each.__members__]
    if not all(each in (*enums, *members) or (isinstance(each, type) and _is_constant(each, outer)) for each in used):
        return False
    # The order of a set differs between processes.
    has_set = set in used or frozenset in used or any(each.opname == "BUILD_SET" for each in dis.get_instructions(code))
    return not has_set or isinstance(function(), set | frozenset)


def text_of(value: object) -> str:
    """Return a short text that tells a value from all others."""
    return _short(_text(value))


def _text(value: object) -> str:
    if isinstance(value, enum.Enum):
        return str(value.name)
    if isinstance(value, dict):
        name = "" if type(value) is dict else type(value).__name__
        return name + "{" + ", ".join(f"{_text(key)}: {_text(item)}" for key, item in value.items()) + "}"
    if fields_of(type(value)) is not None:
        return "(" + ", ".join(f"{name}={_text(item)}" for name, item in children(value).items()) + ")"
    if isinstance(value, (list, tuple, set, frozenset)):
        return "[" + ", ".join(map(_text, children(value).values())) + "]"
    # The decimal context decides between "e" and "E".
    return f"Decimal('{str(value).upper()}')" if isinstance(value, Decimal) else repr(value)


def _short(text: str) -> str:
    if len(text) <= TEXT_LENGTH_MAX:
        return text
    return f"{text[:TEXT_LENGTH_MAX]}... (checksum {zlib.crc32(text.encode(errors='replace')):08x})"
