"""Reads JSON of any size with bounded memory. `etcdctl get -w json` writes all keys in one line.

The caller walks through the outer arrays and objects. Inside them are scalars, and records: objects that have only
scalars. A pattern finds the end of each, and the json module decodes it.
"""

import json
import re
from collections.abc import Iterator
from typing import Any, Final

from raftctl.exports.export_file import LINE_BYTES_MAX
from raftctl.exports.input_file import InputFile
from raftnode.cli_common.errors import ConditionFalse

FIELDS_MAX: Final = 32
"""The most fields of a record."""

# Each pattern also matches a token that is cut at the end of the buffer.
_STRING: Final = rb'"[^"\\\n]*+(?:\\.?[^"\\\n]*+)*+"?'
_BETWEEN: Final = rb'[^"{}\[\]]*+'
_SPACE: Final = re.compile(rb"[ \t\r\n]*+")
_SCALAR: Final = re.compile(rb"%s|[-+.\w]*+" % _STRING)
_RECORD: Final = re.compile(rb"\{%s(?:%s%s){0,%d}+\}?" % (_BETWEEN, _STRING, _BETWEEN, 2 * FIELDS_MAX))
_LITERAL: Final = re.compile(rb"true|false|null|-?(?:0|[1-9][0-9]*+)(?:\.[0-9]+)?(?:[eE][-+]?[0-9]+)?")


class WrongFormat(ConditionFalse):
    """A file does not have the format that was expected."""

    code = "E_FORMAT"


def _unique_fields(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    fields = dict(pairs)
    if len(fields) < len(pairs):
        raise ValueError("a field appears twice")
    return fields


_decoder: Final = json.JSONDecoder(object_pairs_hook=_unique_fields)


class JsonStream:
    """Reads a file from its beginning. Raises CommandError."""

    def __init__(self, source: InputFile) -> None:
        source.rewind()
        self._source = source
        self._buffer = b""
        self._position = 0
        self._has_ended = False
        self.line = 1
        """The line of the last token's end."""

    def peek(self) -> bytes:
        """Return the next byte that is not white space; b"" at the end."""
        self._take(_SPACE)
        return self._buffer[self._position : self._position + 1]

    def elements(self) -> Iterator[None]:
        """Go through an array. The caller reads each element."""
        return self._sequence(b"[", b"]")

    def members(self) -> Iterator[str]:
        """Give the names in an object. The caller reads each value."""
        for _ in self._sequence(b"{", b"}"):
            if self.peek() != b'"':
                raise self._unexpected("a name in double quotes")
            name: str = self._decoded(self._take(_SCALAR))
            self._expect(b":")
            yield name

    def scalar(self) -> str | None:
        """Return a string's content, or a number, true or false exactly as it is written; None for null."""
        if self.peek() == b'"':
            text: str = self._decoded(self._take(_SCALAR))
            return text
        token = self._take(_SCALAR)
        if not _LITERAL.fullmatch(token):
            raise self._unexpected("a string or a number", token)
        return None if token == b"null" else str(token, "ascii")

    def record(self) -> dict[str, Any]:
        """Return the fields of a record."""
        if self.peek() != b"{":
            raise self._unexpected("an object")
        token = self._take(_RECORD)
        if not token.endswith(b"}"):
            raise self._unexpected("a string, a number or the end of the object")
        fields: dict[str, Any] = self._decoded(token)
        return fields

    def end(self) -> None:
        """Check that nothing follows."""
        if self.peek():
            raise self.error("there is extra data after the JSON document", "import one document at a time")

    def error(self, why: str, advice: str = "correct the file") -> WrongFormat:
        """Return an error for the present line."""
        return WrongFormat(f"{self._source.name} cannot be imported: line {self.line}", why, advice)

    def _sequence(self, opening: bytes, closing: bytes) -> Iterator[None]:
        self._expect(opening)
        if self.peek() != closing:
            yield
            while self.peek() == b",":
                self._position += 1
                yield
        self._expect(closing)

    def _expect(self, mark: bytes) -> None:
        if self.peek() != mark:
            raise self._unexpected(f"'{mark[0]:c}'")
        self._position += 1

    def _unexpected(self, expected: str, token: bytes = b"") -> WrongFormat:
        found = (token + self._buffer[self._position : self._position + 20])[:20]
        if not found:
            return self.error(
                f"it ends where {expected} is expected", "the file is incomplete: create or copy it again"
            )
        return self.error(f"{expected} is expected, not {str(found, 'utf-8', 'replace')!r}")

    def _decoded(self, token: bytes) -> Any:
        try:
            return _decoder.decode(token.decode())
        except UnicodeDecodeError:
            raise self.error("it is not UTF-8", "save it as UTF-8") from None
        except json.JSONDecodeError as error:
            self.line -= error.doc.count("\n", error.pos)
            raise self.error(f"it is not JSON: {error.msg.removesuffix(' at').removesuffix(' starting')}") from None
        except ValueError as error:
            raise self.error(str(error)) from None

    def _take(self, pattern: re.Pattern[bytes]) -> bytes:
        """Return the next token, after reading as much as it needs."""
        while True:
            found = pattern.match(self._buffer, self._position)
            assert found is not None, "the caller has seen the first byte"
            if found.end() < len(self._buffer) or self._has_ended:
                self._position, token = found.end(), found[0]
                self.line += token.count(b"\n")
                return token
            self._fill()

    def _fill(self) -> None:
        """Double the unread part of the buffer, so that a long token is scanned only a few times."""
        parts = [self._buffer[self._position :]]
        size = len(parts[0])
        if size > LINE_BYTES_MAX:
            why = f"a key and its value take more than {LINE_BYTES_MAX} bytes"
            raise self.error(why, "check that this is the right file")
        wanted = min(2 * size, LINE_BYTES_MAX)
        while size <= wanted and not self._has_ended:
            parts.append(self._source.read_part())
            size += len(parts[-1])
            self._has_ended = not parts[-1]
        self._buffer, self._position = b"".join(parts), 0
