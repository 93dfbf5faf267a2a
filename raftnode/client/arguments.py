"""Checks the arguments of a client's callers: a mistake raises an error at once, which names the argument."""

import inspect
import math
from collections.abc import Callable, Iterable
from datetime import timedelta
from typing import Final, Literal

from raftnode.client.errors import Refused
from raftnode.wire.address import parse_address, split_endpoints
from raftnode.wire.client import Consistency, ErrorCode
from raftnode.wire.kv import VALUE_BYTES_MAX, whole_ms

Text = bytes | str
"""A key or a value; a str is sent as UTF-8."""

Duration = float | timedelta
"""A timedelta, or a number of seconds."""

Reading = Literal["linearizable", "local"]
"""The consistency of a read."""

INTEGER_MAX: Final = 2**63 - 1
"""The store's numbers are signed and have 64 bits."""

_CONSISTENCY: Final[dict[str, Consistency]] = {value.value: value for value in Consistency}


def parse_endpoints(endpoints: str | Iterable[str]) -> list[str]:
    """Return the addresses in "host:port,..." or in a list, each once. Raises TypeError, ValueError."""
    if isinstance(endpoints, bytes) or not isinstance(endpoints, Iterable):
        raise TypeError(f"endpoints must be a str or a list of str, not {type(endpoints).__name__}")
    given = [endpoints] if isinstance(endpoints, str) else list(endpoints)
    for endpoint in given:
        if not isinstance(endpoint, str):
            raise TypeError(f"an endpoint must be a str, not {type(endpoint).__name__}")
    found = split_endpoints(given)
    if not found:
        raise ValueError("no endpoint was given")
    for address in found:
        try:
            parse_address(address)
        except ValueError as error:
            raise ValueError(f"endpoint {address!r} {error}") from None
    return list(found)


def as_bytes(name: str, text: Text) -> bytes:
    """Return a key or a value as bytes. Raises TypeError, ValueError, and Refused if it is larger than any value."""
    if isinstance(text, str):
        try:
            text = text.encode()
        except UnicodeEncodeError as error:
            raise ValueError(f"{name} {text[:40]!r} cannot be written as UTF-8: {error.reason}; pass bytes") from None
    elif isinstance(text, bytearray | memoryview):
        text = bytes(text)
    elif not isinstance(text, bytes):
        raise TypeError(f"{name} must be bytes or str, not {type(text).__name__}")
    if len(text) > VALUE_BYTES_MAX:
        raise Refused(f"the {name} has {len(text)} bytes; the limit is {VALUE_BYTES_MAX}", ErrorCode.TOO_LARGE)
    return text


def check_text(name: str, value: str) -> str:
    """Return a str. Raises TypeError for anything else."""
    if not isinstance(value, str):
        raise TypeError(f"{name} must be a str, not {type(value).__name__}")
    return value


def check_integer(name: str, value: int | None, *, least: int = -INTEGER_MAX - 1) -> None:
    """Raise TypeError for anything but an integer or None, ValueError if it is less than `least` or too large."""
    if value is not None:
        require_integer(name, value, least=least)


def require_integer(name: str, value: int, *, least: int = -INTEGER_MAX - 1, most: int = INTEGER_MAX) -> None:
    """Raise TypeError for anything but an integer, ValueError if it is outside the limits."""
    if not isinstance(value, int) or isinstance(value, bool):
        raise TypeError(f"{name} must be an int, not {type(value).__name__}")
    if not least <= value <= most:
        raise ValueError(f"{name} must be from {least} to {most}, not {value}")


def check_seconds(name: str, value: Duration) -> float:
    """Return a time in seconds. Raises TypeError, ValueError."""
    if isinstance(value, timedelta):
        value = value.total_seconds()
    if isinstance(value, bool) or not hasattr(value, "__float__"):
        raise TypeError(f"{name} must be a number of seconds, not {type(value).__name__}")
    if not value >= 0:
        raise ValueError(f"{name} must be a non-negative number of seconds, not {value}")
    try:
        return float(value)
    except OverflowError:
        return math.inf


def as_ttl_ms(ttl: Duration) -> int:
    """Return a time to live in milliseconds; 0: none. Raises TypeError, ValueError."""
    if (seconds := check_seconds("ttl", ttl)) * 1000 > INTEGER_MAX:
        raise ValueError(f"ttl must be a number of seconds up to {INTEGER_MAX // 1000}, not {ttl}")
    return whole_ms(seconds)


def check_callback(name: str, callback: Callable[..., object], *, may_await: bool) -> None:
    """Raise TypeError unless this can be called with one argument. Otherwise the mistake would show too late."""
    if not callable(callback):
        raise TypeError(f"{name} must be a function, not {type(callback).__name__}")
    if not may_await and inspect.iscoroutinefunction(callback):
        raise TypeError(f"{name} must not be a coroutine function; only AsyncClient can await it")
    try:
        inspect.signature(callback).bind(None)
    except TypeError as error:
        raise TypeError(f"{name} must take one argument: {error}") from None
    except ValueError:
        return  # Some built-in functions have no signature.


def as_consistency(value: Reading) -> Consistency:
    """Return the consistency of a read. Raises ValueError."""
    found = value if isinstance(value, Consistency) else _CONSISTENCY.get(value) if isinstance(value, str) else None
    if found is None:
        raise ValueError(f"consistency must be 'linearizable' or 'local', not {value!r}")
    return found
