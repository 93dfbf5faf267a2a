"""Parses numbers, durations and times, with the same rules for command lines, files and environment variables.

A duration is one or more numbers with units ("500ms", "1.5s", "4m2s", "1d"), or a plain number of seconds. Whether
0 is allowed depends on its use.
"""

import re
import time
from typing import Final

WHOLE_MAX: Final = 2**63 - 1
"""The largest number in the protocol and in the files on disk."""


def parse_whole(value: object, least: int = 0, most: int = WHOLE_MAX) -> int:
    """Return a whole number, given as a number or as digits. Raises ValueError with the bounds."""
    number = None
    if isinstance(value, str):
        # A longer number is above every bound, and Python refuses to read thousands of digits.
        if re.fullmatch(r"[+-]?[0-9]{1,30}", value):
            number = int(value)
    elif isinstance(value, int) and not isinstance(value, bool):
        number = value
    if number is None or not least <= number <= most:
        raise ValueError(f"must be an integer from {least} to {most}")
    return number


DURATION_RULE: Final = (
    'must be a duration such as "500ms", "1.5s" or "4m2s", or a number of seconds; below 1000000000 s'
)
POSITIVE_RULE: Final = (
    'must be a duration above 0 such as "500ms", "1.5s" or "4m2s", or a number of seconds; below 1000000000 s'
)

FUTURE_S: Final = 60.0
"""Whatever is dated further ahead was written by a clock that was wrong."""

SECONDS_MAX: Final = 1e9
"""Durations must be below this, 31 years, because system calls fail for much longer times."""

_UNITS: Final = {"ms": 0.001, "s": 1.0, "m": 60.0, "h": 3600.0, "d": 86400.0}
_NUMBER: Final = r"[0-9]+(?:\.[0-9]+)?"
_PART: Final = rf"({_NUMBER})(ms|s|m|h|d)"
_DURATION: Final = rf"(?:{_NUMBER}(?:ms|s|m|h|d))+"


def parse_duration(value: object) -> float:
    """Return a duration in seconds, given as text or as a number. Raises ValueError with DURATION_RULE."""
    seconds = -1.0
    if isinstance(value, str):
        if re.fullmatch(_DURATION, value):
            seconds = sum(float(number) * _UNITS[unit] for number, unit in re.findall(_PART, value))
        elif re.fullmatch(_NUMBER, value):
            seconds = float(value)
    elif isinstance(value, int | float) and not isinstance(value, bool):
        seconds = float(value) if abs(value) < SECONDS_MAX else -1.0
    if not 0 <= seconds < SECONDS_MAX:
        raise ValueError(DURATION_RULE)
    return seconds


def parse_positive_duration(value: object) -> float:
    """Return the seconds of a duration above 0. Raises ValueError with POSITIVE_RULE."""
    try:
        seconds = parse_duration(value)
    except ValueError:
        seconds = 0.0
    if seconds <= 0:
        raise ValueError(POSITIVE_RULE)
    return seconds


def format_duration(seconds: float) -> str:
    """Return a text that `parse_duration()` reads back: "500ms", "1.5s", "14d"; exact to the microsecond."""
    if seconds and seconds % _UNITS["d"] == 0:
        return f"{seconds / _UNITS['d']:.0f}d"
    number, unit = (seconds * 1000, "ms") if seconds < 1 else (seconds, "s")
    return f"{number:.6f}".rstrip("0").rstrip(".") + unit


def rfc3339(epoch: float) -> str:
    """Return seconds since the epoch as RFC 3339 text in UTC with milliseconds: 2026-11-23T03:10:12.677Z."""
    milliseconds = round(epoch * 1000)
    head = time.strftime("%Y-%m-%dT%H:%M:%S", time.gmtime(milliseconds // 1000))
    return f"{head}.{milliseconds % 1000:03d}Z"
