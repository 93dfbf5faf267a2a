"""Splits the standard input of `raftctl kv txn -` into words, as a shell does.

Nothing is expanded, and a quote ends in its line. Quoting that would silently drop characters is refused. shlex is not
used, because it lacks $'...' and takes minutes for a value of some MiB.
"""

import re
from codecs import BOM_UTF8
from collections.abc import Iterator
from functools import lru_cache
from typing import IO, Final, NamedTuple

from raftnode.cli_common.errors import UsageError
from raftnode.wire import kv
from raftnode.wire.files import is_utf16

INPUT_BYTES_MAX: Final = 3 * kv.TRANSACT_BYTES_MAX
"""The largest transaction fits, also in hexadecimal."""
LINES_MAX: Final = 100_000
"""Ends an endless stream of empty lines or comments."""

_PIECE: Final = re.compile(
    rb"""(?P<space>[ \t]++)
    | (?P<plain>[^ \t'"\\$]++|\$(?!'))
    | \\(?P<escaped>[^0-9A-Za-z])
    | '(?P<single>[^']*+)'
    | "(?P<double>(?:[^"\\]++|\\.)*+)"
    | \$'(?P<dollar>(?:[^'\\]++|\\.)*+)'""",
    re.VERBOSE,
)
_DOUBLE_ESCAPE: Final = re.compile(rb'\\(["\\$`])')
_DOLLAR_ESCAPE: Final = re.compile(rb"\\([0-7]{1,3}|x[0-9A-Fa-f]{1,2}|u[0-9A-Fa-f]{1,4}|U[0-9A-Fa-f]{1,8}|.)")
_CHARACTERS: Final = dict(zip(b"abeEfnrtv\\'\"?", b"\a\b\x1b\x1b\f\n\r\t\v\\'\"?", strict=True))
_COMMENT: Final = re.compile(rb"[ \t]*+#[^\r]*+")


class Word(NamedTuple):
    """A word, and its line in standard input; 0: it is from the command line."""

    text: str
    line: int = 0


class InputError(UsageError):
    """Standard input cannot be split into words. The message names the place."""


def words_of(stream: IO[bytes]) -> Iterator[Word]:
    """Give the words of all lines that are not comments. A line is read when it is needed. Raises UsageError."""
    for number, line in _lines(stream):
        if _COMMENT.fullmatch(line):
            continue
        try:
            yield from _split(line, number)
        except InputError as error:
            error.what = f"line {number}: {error.what}"
            raise


def _lines(stream: IO[bytes]) -> Iterator[tuple[int, bytes]]:
    room = INPUT_BYTES_MAX
    for number in range(1, LINES_MAX + 2):
        try:
            line = stream.readline(room + 1)
        except OSError as error:
            raise InputError("cannot read standard input", str(error.strerror), "redirect it from a file") from error
        if not line:
            return
        if (room := room - len(line)) < 0:
            raise _too_large(f"{INPUT_BYTES_MAX} bytes", f"a transaction has at most {kv.TRANSACT_BYTES_MAX} bytes")
        if number == 1:
            if is_utf16(line):
                why = "an editor or PowerShell probably wrote it in that encoding"
                raise InputError("standard input is in UTF-16", why, "convert it: iconv -f UTF-16 -t UTF-8")
            # A line is not decoded, because a value may hold any bytes.
            line = line.removeprefix(BOM_UTF8)
        yield number, line.removesuffix(b"\n").removesuffix(b"\r")
    raise _too_large(f"{LINES_MAX} lines", f"each side of a transaction has at most {kv.OPERATIONS_MAX} operations")


def _too_large(limit: str, why: str) -> InputError:
    return InputError(
        f"standard input has more than {limit}", why, "split it into several transactions", code="E_TOO_LARGE"
    )


def _split(line: bytes, number: int) -> Iterator[Word]:
    word: bytearray | None = None
    position = start = 0

    while position < len(line):
        piece = _PIECE.match(line, position)
        if piece is None:
            raise _unreadable(line[position : position + 2])
        position = piece.end()
        if piece["space"] is None:
            if word is None:
                word, start = bytearray(), piece.start()
            if line[start] in b"{[" and piece.lastgroup in ("single", "double", "dollar"):
                raise InputError(
                    f"a word that begins with {chr(line[start])} has quotes inside",
                    "they would be removed, as in a shell",
                    """put the whole word in single quotes: '{"a":"b"}'""",
                )
            if piece.lastgroup == "plain":
                _check_plain(piece)
            word += _unquoted(piece)
        elif word is not None:
            yield Word(word.decode("utf-8", "surrogateescape"), number)
            word = None
    if word is not None:
        yield Word(word.decode("utf-8", "surrogateescape"), number)


def _check_plain(piece: re.Match[bytes]) -> None:
    """Raise InputError if unquoted text may mean another text."""
    if piece.string.startswith(b'$"', piece.start()):
        raise InputError('$"..." is ambiguous', "bash would drop the $", r"write \$ to keep it, or omit the $")
    if b"\r" in piece[0]:
        why = "it may end a line, or be a part of a word"
        raise InputError("a carriage return is ambiguous", why, r"end each line with a newline; in a word, write $'\r'")


def _unquoted(piece: re.Match[bytes]) -> bytes | bytearray:
    kind = piece.lastgroup or ""
    text = piece[kind]
    if kind not in ("double", "dollar"):
        return text
    # re.sub() would keep an object for each of millions of escapes.
    result, position = bytearray(), 0
    for escape in (_DOUBLE_ESCAPE if kind == "double" else _DOLLAR_ESCAPE).finditer(text):
        result += text[position : escape.start()]
        result += escape[1] if kind == "double" else _unescaped(escape[1])
        position = escape.end()
    return result + text[position:]


@lru_cache(maxsize=1024)
def _unescaped(escape: bytes) -> bytes:
    """Return the bytes for an escape in $'...', given without its backslash."""
    try:
        if escape[0] in _CHARACTERS:
            return bytes([_CHARACTERS[escape[0]]])
        if escape.startswith((b"u", b"U")):
            return chr(int(escape[1:], 16)).encode()
        return bytes([int(escape[1:], 16) if escape.startswith(b"x") else int(escape, 8)])
    except ValueError, OverflowError:
        raise InputError(
            f"there is no escape \\{str(escape, 'ascii', 'replace')} in $'...'",
            r"""the escapes are \a \b \e \f \n \r \t \v \\ \' \" \? \OOO \xHH \uHHHH and \UHHHHHHHH""",
            r"write a byte as \xHH, and a backslash as \\",
        ) from None


def _unreadable(begin: bytes) -> InputError:
    """Return the error for the first two bytes of what is not a piece of a word."""
    text = str(begin, "ascii", "replace")
    if text[0] == "\\" and text[1:]:
        why = "a shell would drop the backslash, and other programs read an escape"
        return InputError(f"{text} is ambiguous", why, f"write '{text}' for both characters, or an escape in $'...'")
    return InputError(
        f"{text if text[0] == '$' else text[0]} is not closed",
        "quotes and backslashes work as in a shell, but within one line",
        r"close the quote, or put a backslash before it; write a newline as $'\n', as printf %q does",
    )
