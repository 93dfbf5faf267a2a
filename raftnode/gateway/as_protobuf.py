"""Messages in protobuf's binary form.

The protobuf library would need a second definition of every message, and a copy of each field between its classes and
the Structs. That is more code than this module.
"""

from functools import cache
from typing import Any, Final, TypeVar

from raftnode.gateway.errors import Code, EtcdError
from raftnode.gateway.limits import PartCounter
from raftnode.gateway.messages import Message
from raftnode.gateway.schema import Field, fields_of

M = TypeVar("M", bound=Message)

_VARINT: Final = 0
_SIZED: Final = 2
_FIXED_BYTES: Final = {1: 8, 5: 4}
"""The sizes of the other wire types. Only unknown fields have them."""


def to_protobuf(message: Message) -> bytearray:
    """Return the bytes of a message."""
    out = bytearray()
    for field in fields_of(type(message)):
        if not (value := getattr(message, field.name)):
            continue
        for item in value if field.is_list else (value,):
            if isinstance(item, int):
                _write_varint(out, field.number << 3 | _VARINT)
                _write_varint(out, item % 2**64)
            else:
                data = to_protobuf(item) if field.is_message else item.encode() if field.kind is str else item
                _write_varint(out, field.number << 3 | _SIZED)
                _write_varint(out, len(data))
                out += data
    return out


def _write_varint(out: bytearray, number: int) -> None:
    while number > 127:
        out.append(number & 127 | 128)
        number >>= 7
    out.append(number)


def from_protobuf(kind: type[M], data: bytes) -> M:
    """Return the message in these bytes. Raises EtcdError."""
    try:
        return _message(kind, memoryview(data), PartCounter(), 0)
    except ValueError as error:
        raise EtcdError(Code.INVALID_ARGUMENT, f"invalid protobuf request: {error}") from None


@cache
def _by_number(kind: type[Message]) -> dict[int, Field]:
    return {field.number: field for field in fields_of(kind)}


def _message(kind: type[M], data: memoryview, counter: PartCounter, depth: int) -> M:
    fields, at = _by_number(kind), 0
    values: dict[str, Any] = {}
    while at < len(data):
        counter.count(depth)
        tag, at = _read_varint(data, at)
        raw, at = _read_raw(data, at, tag & 7)
        if (field := fields.get(tag >> 3)) is None:
            continue
        if tag & 7 in _FIXED_BYTES:
            raise ValueError(f"{field.name} has the wrong wire type")
        if not field.is_list:
            values[field.name] = _value(field, raw, counter, depth)
        elif isinstance(raw, int) or not issubclass(field.kind, int):
            values.setdefault(field.name, []).append(_value(field, raw, counter, depth))
        else:
            # A packed list. Only enums are packed, and each of their values takes one byte.
            for number in raw:
                counter.count(depth)
                values.setdefault(field.name, []).append(field.kind(number))
    return kind(**values)


def _read_varint(data: memoryview, at: int) -> tuple[int, int]:
    if at < len(data) and data[at] < 128:
        return data[at], at + 1
    number = 0
    for index, byte in enumerate(data[at : at + 10]):
        number |= (byte & 127) << 7 * index
        if byte < 128:
            return number % 2**64, at + index + 1
    raise ValueError("an integer does not end")


def _read_raw(data: memoryview, at: int, wire_type: int) -> tuple[int | memoryview, int]:
    if wire_type == _VARINT:
        return _read_varint(data, at)
    if wire_type == _SIZED:
        size, at = _read_varint(data, at)
    elif (size := _FIXED_BYTES.get(wire_type, 0)) == 0:
        raise ValueError(f"wire type {wire_type} is unknown")
    if at + size > len(data):
        raise ValueError("a field is longer than its message")
    return data[at : at + size], at + size


def _value(field: Field, raw: int | memoryview, counter: PartCounter, depth: int) -> Any:
    if isinstance(raw, int) != issubclass(field.kind, int):
        raise ValueError(f"{field.name} has the wrong wire type")
    if isinstance(raw, int):
        return field.kind(raw if raw < 2**63 or field.is_unsigned else raw - 2**64)
    if field.is_message:
        return _message(field.kind, raw, counter, depth + 1)
    return str(raw, "utf-8") if field.kind is str else bytes(raw)
