"""The result of a call in bytes. Sessions remember them, so they are the same on every node."""

from typing import Any, Final

import msgspec

from raftnode.embedded.corrections import Correction
from raftnode.embedded.errors import CommandFailed, Raised, ZoneMissing, pack_error, unpack_error
from raftnode.embedded.notices import Losses
from raftnode.embedded.structure import encode
from raftnode.embedded.values import UNFIT, Codec, Inexact, Packed, Reshaped, Use
from raftnode.machine.protocol import CommandRefused
from raftnode.wire.calls import EXACT_LEVEL

RESULT_BYTES_MAX: Final = 8 * 1024 * 1024

# A result is one of these bytes, and then:
_RETURNED: Final = b"\x00"  # a value
_RAISED: Final = b"\x01"  # a Raised
_LOST: Final = b"\x02"  # a text
_REFUSED: Final = b"\x03"  # a text
_CORRECTED: Final = b"\x04"  # a value and its corrections, from EXACT_LEVEL on

_corrected: Final = msgspec.msgpack.Decoder(tuple[msgspec.Raw, list[Correction]])


class Converted(bytes):
    """The result of a command whose value had to be converted, such as a subclass of the annotated dataclass.

    The bytes are what version 0.3.0 records, mostly an error, and the caller gets `answer`. The size of remembered
    results decides whether a session's next write is applied, so it must be the same in every version with this feature
    level. A snapshot has only the bytes.
    """

    answer: bytes


def returned(name: str, codec: Codec, value: object, level: int, losses: Losses) -> bytes:
    """Return the result of the command `name`, which has returned `value`."""
    try:
        if type(value) is codec.simple_class and len(data := encode(value)) <= RESULT_BYTES_MAX:
            return _RETURNED + data
        if level >= EXACT_LEVEL:
            return _of_packed(name, codec.pack(value, Use.RESULT))
        # A float may be an int here, and a float on a node that has loaded a snapshot.
        return _of_packed(name, (codec.encode(codec.decode(encode(value)) if codec.has_floats else value), ()))
    except Reshaped as reshaped:
        result: bytes
        result = Converted(_of_packed(name, reshaped.nearest))
        result.answer = _answer(name, reshaped)
        return result
    except UNFIT as error:
        result = _LOST + _unfit(name, error).encode(errors="replace")
        if isinstance(error, Inexact):
            result = Converted(
                raised(cause, "") if isinstance(cause := error.__cause__, NotImplementedError) else result
            )
            result.answer = _answer(name, error)
            if result.answer[:1] != _LOST:
                losses.note(f"the result of {name}", str(error))
        return result


def _answer(name: str, loss: Inexact) -> bytes:
    """Return what the caller gets for a value that is not kept exactly. It never raises, which would be recorded."""
    try:
        if dropped := loss.find_dropped():
            raise ValueError(dropped)
    except Exception as error:
        return _LOST + _unfit(name, error).encode(errors="replace")
    return _of_packed(name, loss.nearest)


def _of_packed(name: str, packed: Packed) -> bytes:
    kind, (data, corrections) = _RETURNED, packed
    if corrections:
        kind, data = _CORRECTED, encode((msgspec.Raw(data), corrections))
    if len(data) > RESULT_BYTES_MAX:
        reason = f"its result has {len(data)} bytes, and the limit is {RESULT_BYTES_MAX}"
        return _LOST + f"{name} was applied, but {reason}".encode()
    return kind + data


def raised(error: Exception, home: str) -> bytes:
    """Return the result of a command that has raised `error`. `home` is the machine's module."""
    data = encode(pack_error(error, home))
    if len(data) > RESULT_BYTES_MAX:
        return _LOST + f"the command raised a {type(error).__name__} of {len(data)} bytes".encode()
    return _RAISED + data


def refused(reason: str) -> bytes:
    """Return the result of a call that has changed nothing."""
    return _REFUSED + reason.encode()


def is_exception(result: bytes) -> bool:
    """Return whether a result holds the exception that its command raised."""
    return result[:1] == _RAISED


def read_result(name: str, codec: Codec, result: bytes, home: str) -> Any:
    """Return the value of a result, or raise its exception, CommandRefused or CommandFailed."""
    if type(result) is Converted:
        result = result.answer
    kind, data = result[:1], result[1:]
    if kind == _REFUSED:
        raise CommandRefused(data.decode(errors="replace"))
    if kind == _LOST:
        raise CommandFailed(data.decode(errors="replace"))
    try:
        if kind == _RETURNED:
            return codec.decode(data)
        if kind == _CORRECTED:
            return codec.unpack(*_corrected.decode(data))
        error = msgspec.msgpack.decode(data, type=Raised)
    except (*UNFIT, RecursionError, ZoneMissing) as failure:
        raise CommandFailed(_unfit(name, failure)) from None
    raise unpack_error(error, home)


def _unfit(name: str, error: Exception) -> str:
    return f"{name} was applied, but its result does not fit its annotation: {error}"
