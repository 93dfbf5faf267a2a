"""What a command does to one key. Nothing here changes a machine."""

from raftnode.machine.kv.record import unpack
from raftnode.wire.kv import (
    KEY_BYTES_MAX,
    VALUE_BYTES_MAX,
    BadCommand,
    BasicCommand,
    CompareAndSet,
    ConflictResult,
    Delete,
    GetKey,
    Increment,
    KeyValue,
    Put,
    PutExpiring,
    incremented,
)


def over_limit(command: BasicCommand | PutExpiring | GetKey) -> str:
    """Return which limit `command` exceeds, or "". The limits are part of the machine, so they never differ by node."""
    key = command.key
    if not 0 < len(key) <= KEY_BYTES_MAX:
        return key_over_limit(key)
    return value_over_limit(command.value) if isinstance(command, (Put, CompareAndSet, PutExpiring)) else ""


def value_over_limit(value: bytes) -> str:
    """Return why there can be no such value, or ""."""
    return f"the value has {len(value)} bytes; the limit is {VALUE_BYTES_MAX}" if len(value) > VALUE_BYTES_MAX else ""


def key_over_limit(key: bytes) -> str:
    """Return why there can be no such key, or ""."""
    if not key:
        return "the key is empty"
    if len(key) > KEY_BYTES_MAX:
        return f"the key has {len(key)} bytes; the limit is {KEY_BYTES_MAX}"
    return ""


def effect_of(command: BasicCommand | PutExpiring, packed: bytes | None) -> bytes | ConflictResult | BadCommand | None:
    """Return the value that `command` gives to its key, None if it deletes it, or why it changes nothing.

    `packed` is the key's present record. The command is within the limits.
    """
    record = None if packed is None else unpack(packed)
    match command:
        case Put(value=value, expected_revision=expected) | PutExpiring(value=value, expected_revision=expected):
            return _revision_conflict(record, expected) or value
        case Delete(expected_revision=expected):
            return _revision_conflict(record, expected)
        case CompareAndSet(expected=expected_value, value=value):
            if expected_value == (None if record is None else record.value):
                return value
            return ConflictResult("the key does not exist" if record is None else "the key has another value", record)
        case Increment(delta=delta):
            return incremented(record, delta)


def _revision_conflict(record: KeyValue | None, expected: int | None) -> ConflictResult | None:
    actual = 0 if record is None else record.mod_revision
    if expected is None or actual == expected:
        return None
    if record is None:
        return ConflictResult(f"the key does not exist; revision {expected} was expected", None)
    return ConflictResult(f"the key's revision is {actual}; {expected} was expected", record)
