"""Checks a caller's arguments before anything changes, so that a mistake does not stop the node.

Callers catch ValueError and TypeError. The subclasses here tell the node that nothing was changed. Any other ValueError
or TypeError comes from a storage or a clock in the middle of a change, and stops the node.
"""

import math
from enum import Enum

ID_MAX = 2**63 - 1


class InvalidArgument(ValueError):
    """An argument of the right type has an invalid value. Nothing was changed."""


class InvalidArgumentType(TypeError):
    """An argument has the wrong type. Nothing was changed."""


def check_index(name: str, value: object) -> int:
    """Return a log index (or a count of them), which is an int or in an IntEnum. Raises TypeError."""
    if type(value) is int:
        return value
    if isinstance(value, int) and isinstance(value, Enum):
        return int(value)
    raise InvalidArgumentType(f"{name} is {value!r}; it must be an int")


def check_node_id(name: str, value: object) -> int:
    """Return a node's id: an int from 1 to ID_MAX. Raises TypeError, ValueError."""
    found = check_index(name, value)
    if not 1 <= found <= ID_MAX:
        raise InvalidArgument(f"{name} is {found}; node ids are 1 to {ID_MAX}")
    return found


def check_seconds(name: str, value: object) -> float:
    """Return a time in seconds, which is a number. Raises TypeError, ValueError for NaN."""
    if isinstance(value, bool) or not isinstance(value, int | float):
        raise InvalidArgumentType(f"{name} is {value!r}; it must be a number of seconds")
    if math.isnan(value):
        raise InvalidArgument(f"{name} is NaN; it must be a number of seconds")
    return value


def check_priority(value: object) -> float:
    """Return how readily a node campaigns: a number from 0 (never) to 1. Raises TypeError, ValueError."""
    if isinstance(value, bool) or not isinstance(value, int | float):
        raise InvalidArgumentType(f"priority is {value!r}; it must be a number")
    if not 0 <= value <= 1:
        raise InvalidArgument(f"priority is {value}; it must be between 0 (never leads) and 1")
    return value


def check_stamp(by: object, time_ms: object) -> None:
    """Raise TypeError or ValueError if an entry cannot store this author and time."""
    if type(by) is not str:
        raise InvalidArgumentType(f"by is {by!r}; it must be a str")
    try:
        by.encode()
    except UnicodeEncodeError as error:
        raise InvalidArgument(f"by is {by!r}; it must be valid Unicode") from error
    if not -(2**63) <= check_index("time_ms", time_ms) < 2**63:
        raise InvalidArgument(f"time_ms is {time_ms}; it must fit in 64 bits")


def command_bytes(value: object, name: str = "a command") -> bytes:
    """Return bytes, or a copy of a bytearray or memoryview, as bytes. Raises TypeError for anything else."""
    if type(value) is bytes:
        return value
    if isinstance(value, bytes | bytearray | memoryview):
        return bytes(value)
    raise InvalidArgumentType(f"{name} is bytes, bytearray or memoryview, not {type(value).__name__}")
