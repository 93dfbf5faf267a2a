"""Converts keys, durations, times, sizes and bytes to text, in the same way for every command."""

import re
import sys
from collections.abc import Callable
from datetime import datetime
from typing import Final
lazy from base64 import b64encode

from raftnode.cli_common.errors import UsageError
from raftnode.cli_common.text import escape_character, escape_parts
from raftnode.config.values import parse_duration, parse_positive_duration
from raftnode.wire.counted import format_bytes as format_bytes
lazy from raftctl.output.lookalikes import lookalikes

_DATE: Final = r"(?:19|20)[0-9]{2}(?:0[1-9]|1[0-2])(?:0[1-9]|[12][0-9]|3[01])"


def duration(text: str) -> float:
    """Return the seconds in "1.5s", "4m2s", "500ms" or a plain number of seconds. Raises UsageError."""
    return _seconds(text, parse_duration)


def positive_duration(text: str) -> float:
    """Return the seconds in a duration that is not 0. Raises UsageError."""
    return _seconds(text, parse_positive_duration)


def _seconds(text: str, parse: Callable[[str], float]) -> float:
    if len(text) == len("YYYYMMDD") and re.fullmatch(_DATE, text):
        raise UsageError(
            f"{text} may be a date or a number of seconds",
            "this option takes a duration",
            f"for that many seconds, write {text}s; or write 12h or 365d",
        )
    try:
        return parse(text)
    except ValueError as error:
        raise UsageError(
            f"{text[:40]!r} is not a duration", f"it {error}", "write 500ms, 1.5s, 4m2s, 12h or 365d"
        ) from error


def format_ms(milliseconds: float) -> str:
    """Return a short time for people: "0.25ms", "40ms"."""
    return f"{milliseconds:.2f}ms" if milliseconds < 10 else f"{milliseconds:.0f}ms"


def human_duration(seconds: float) -> str:
    """Return a duration for people: "0.1s", "12.4s", "4m2s", "3h5m", "2d4h"."""
    if seconds < 60:
        return f"{seconds:.1f}s"
    whole = int(seconds)
    if whole < 3600:
        return f"{whole // 60}m{whole % 60}s"
    if whole < 86400:
        return f"{whole // 3600}h{whole % 3600 // 60}m"
    return f"{whole // 86400}d{whole % 86400 // 3600}h"


def escape_text(text: str) -> str:
    """Return `text` on one line, with escapes that can be undone: a backslash is doubled. See also `printable()`."""
    if text.isprintable() and "\\" not in text:
        return text
    return escape_parts(text, lambda part: part.translate(_ESCAPES))


class _Escapes(dict[int, str]):
    """The escape of each character, cached because a value may have millions of characters."""

    def __missing__(self, code: int) -> str:
        character = chr(code)
        plain = character.isprintable() and character != "\\"
        self[code] = found = character if plain else escape_character(character)
        return found


_ESCAPES: Final = _Escapes()


def escape_bytes(data: bytes) -> str:
    """Return bytes as printable text: UTF-8 stays, anything else becomes \\xNN; a backslash is doubled."""
    return escape_text(data.decode("utf-8", "surrogateescape"))


def bytes_field(name: str, data: bytes) -> dict[str, str]:
    """Return `{name: text}` where `data` is UTF-8, else `{name_b64: base64}`: the JSON form of bytes."""
    try:
        return {name: data.decode("utf-8")}
    except UnicodeDecodeError:
        return {f"{name}_b64": b64encode(data).decode("ascii")}


def with_article(noun: str) -> str:
    """Return "a voter", "an observer"."""
    return f"{'an' if noun[0] in 'aeiou' else 'a'} {noun}"


_KEY_ESCAPE: Final = r"\\(?:([\\nrt])|x([0-9a-f]{2})|u([0-9a-f]{4})|U([0-9a-f]{8})|)"
_SHORT: Final = {"\\": "\\", "n": "\n", "r": "\r", "t": "\t"}


def escape_key(key: bytes) -> str:
    """Return a key as one line of text, escaped like `escape_text()`, and with escapes if it looks like another key."""
    text = key.decode("utf-8", "surrogateescape")
    if text.isascii() and text.isprintable() and "\\" not in text and text.strip() == text:
        return text

    parts, begin = [], 0
    for at in sorted(lookalikes(text)):
        parts += [escape_text(text[begin:at]), escape_character(text[at])]
        begin = at + 1
    return "".join([*parts, escape_text(text[begin:])])


def common_prefix[T: (str, bytes)](one: T, other: T) -> T:
    """Return the longest text with which both begin. `os.path.commonprefix()` is deprecated."""
    for length, (left, right) in enumerate(zip(one, other, strict=False)):
        if left != right:
            return one[:length]
    return min(one, other, key=len)


def key_shown_as(word: bytes) -> bytes | None:
    """Return the key that `escape_key()` shows as this word; None if it is the word itself."""
    if b"\\" not in word:
        return None
    text = word.decode("utf-8", "surrogateescape")
    try:
        key = re.sub(_KEY_ESCAPE, _character, text).encode("utf-8", "surrogateescape")
    except KeyError, ValueError, OverflowError:
        return None
    return key if escape_key(key) == text else None


def _character(found: re.Match[str]) -> str:
    short, byte, *codes = found.groups()
    if byte is None:
        return _SHORT[short] if short else chr(int(codes[0] or codes[1] or "", 16))
    code = int(byte, 16)
    return chr(code if code < 0x80 else 0xDC00 + code)


def local_time(ts: str) -> str:
    """Return a time from `rfc3339()` in the local zone: 2026-11-23T03:10:12.677Z becomes 2026-11-23 04:10:12."""
    try:
        return datetime.fromisoformat(ts).astimezone().strftime("%Y-%m-%d %H:%M:%S")
    except ValueError, OverflowError:
        # A node may send an impossible time.
        return escape_text(ts)


def shown_time(ts: str) -> str:
    """Return a time for text output: local on a terminal, otherwise UTC."""
    return local_time(ts) if sys.stdout.isatty() else escape_text(ts)
