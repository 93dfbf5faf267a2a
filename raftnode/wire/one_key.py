"""The key-value machine's messages that set or read one key.

`raftnode.wire.kv` has all messages, including these. `raftctl kv get` and `put` load only this module, because defining
the others would take a twentieth of their time.
"""

from collections.abc import Callable
from typing import Final, TypeVar, final

import msgspec

from raftnode.wire.frame import UNREADABLE

R = TypeVar("R")

KEY_BYTES_MAX: Final = 64 * 1024
VALUE_BYTES_MAX: Final = 8 * 1024 * 1024


class KeyValue(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """A key's present state. `version` counts its writes since it was created (1 at creation)."""

    key: bytes
    value: bytes
    create_revision: int
    mod_revision: int
    version: int


# Commands.


class Put(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=1):
    """Set `key` to `value`; with `expected_revision`, only if that is the key's mod_revision (0 for an absent key)."""

    key: bytes
    value: bytes
    expected_revision: int | None = None


@final
class CompareAndSet(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=2):
    """Set `key` to `value` only if its present value is `expected` (None: the key does not exist)."""

    key: bytes
    expected: bytes | None
    value: bytes


class Delete(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=3):
    """Remove `key`. With `expected_revision`, only if that is the key's mod_revision."""

    key: bytes
    expected_revision: int | None = None


@final
class Increment(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=4):
    """Add `delta` to the integer at `key` (an absent key counts as 0); the value is ASCII digits, perhaps
    after a `-`.

    Neither the value nor the sum may leave the range of a signed 64-bit integer: that is a BadCommand.
    """

    key: bytes
    delta: int = 1


@final
class PutExpiring(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=5):
    """A Put that also sets the key's time to live, in milliseconds; 0: it lives until it is deleted.

    The key is deleted this long after its last write or renewal, or later. Each other write keeps the time to live, and
    starts it again.
    """

    key: bytes
    value: bytes
    ttl_ms: int
    expected_revision: int | None = None


def whole_ms(ttl: float) -> int:
    """Return a time to live, given in seconds, as a `ttl_ms`. A very short time does not become 0, which is none."""
    return max(1, round(ttl * 1000)) if ttl else 0


# The query.


class Get(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=1):
    """Read one key."""

    key: bytes


# Results.


class PutResult(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=1):
    """The write was applied. `previous_revision` is the mod_revision before it (0: the key was absent)."""

    revision: int
    previous_revision: int = 0


class DeleteResult(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=2):
    """`deleted` is False if there was nothing to delete (not an error).

    `revision` is the machine's latest.
    """

    revision: int
    deleted: bool


class IncrementResult(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=3):
    """The integer after the increment."""

    revision: int
    value: int


class GetResult(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=5):
    """`item` is None if the key does not exist. `revision` is the machine's latest."""

    item: KeyValue | None
    revision: int


encode: Final[Callable[[msgspec.Struct], bytes]] = msgspec.msgpack.Encoder().encode
"""Return a command, query or result as bytes."""


def decode_expected(data: bytes, expected: type[R]) -> R | None:
    """Return the result in `data`; None: it is another result, or unreadable. See `decode_result()`."""
    try:
        return msgspec.msgpack.decode(data, type=expected)
    except UNREADABLE:
        return None
