"""The file of `raftctl kv export`: one JSON object a line.

    {"schema":"raftctl.kv.export/1","cluster_id":"c0ffee","prefix":"a/","crc":"..."}
    {"key":"a/1","value":"x","crc":"..."}                      a key; perhaps with key_b64, value_b64 and ttl_ms
    {"op":"put","revision":8,"key":"a/1","value":"y","crc":"..."}      a change during the export; op may be "delete"
    {"schema":"raftctl.kv.export.end/1","revision":8,"keys":1,"changes":1,"sha256":"...","crc":"..."}

A key's last line counts. `sha256` is that of all lines before the last one. `crc` is the CRC-32 of what precedes it in
its line, so that an error can name the line. Neither depends on line ends or a byte order mark, which editors change.
"""

import hashlib
from collections.abc import Callable, Iterable, Iterator
from typing import Annotated, Any, Final, Literal, NamedTuple
from zlib import crc32

import msgspec

from raftctl.exports.input_file import CHUNK_BYTES, InputFile
from raftctl.output.text import bytes_field
from raftnode.cli_common.advice import advise
from raftnode.cli_common.errors import ConditionFalse
from raftnode.wire import kv
from raftnode.wire.counted import counted
lazy from raftctl.offline.data_dir import of_later_version
lazy from raftctl.output.formats import json_text

SCHEMA: Final = "raftctl.kv.export/1"
END_SCHEMA: Final = "raftctl.kv.export.end/1"

LINE_BYTES_MAX: Final = 6 * (kv.KEY_BYTES_MAX + kv.VALUE_BYTES_MAX) + 1024
"""JSON needs up to six bytes for one."""
EMPTY_LINES_MAX: Final = 10_000
"""Ends an endless stream of empty lines."""

UNFINISHED: Final = "the export or the copy did not finish: export or copy it again"

_CRC: Final = b',"crc":"%08x"}'
_CRC_BYTES: Final = len(_CRC % 0)
_SCHEMA_FIRST: Final = b'{"schema":'
_USE_ANOTHER: Final = "use a copy that was not changed, or export again"


class Item(NamedTuple):
    """A key, or with a `revision` its change during the export. `value` is None if the change is a deletion."""

    key: bytes
    value: bytes | None
    ttl_ms: int = 0
    revision: int = 0
    keeps_ttl: bool = False
    """Whether the source records no TTL for it. Otherwise, a `ttl_ms` of 0 means that the key is permanent."""


class FirstLine(msgspec.Struct):
    """The first line of an export."""

    schema: str
    prefix: str = ""
    prefix_b64: bytes = b""


class _End(msgspec.Struct):
    revision: int
    keys: int
    changes: int
    sha256: str


class _Line(msgspec.Struct, omit_defaults=True, forbid_unknown_fields=True, gc=False):
    op: Literal["put", "delete"] | None = None
    revision: int = 0
    key: str | None = None
    key_b64: bytes | None = None
    value: str | None = None
    value_b64: bytes | None = None
    ttl_ms: Annotated[int, msgspec.Meta(ge=0, le=kv.TTL_MS_MAX)] = 0
    crc: str = ""


_encode: Final = msgspec.json.Encoder().encode
_heads: Final = msgspec.json.Decoder(FirstLine)
_ends: Final = msgspec.json.Decoder(_End)
_lines: Final = msgspec.json.Decoder(_Line)


class ExportWriter:
    """Writes an export. Nothing is written before the first item, so an early error leaves no output."""

    def __init__(self, write: Callable[[bytes], None]) -> None:
        self._write = write
        self._digest = hashlib.sha256()
        self._waiting = bytearray()
        self.keys = self.changes = 0

    def begin(self, cluster_id: str, prefix: bytes) -> None:
        """Add the first line."""
        self._add_record({"schema": SCHEMA, "cluster_id": cluster_id or None, **bytes_field("prefix", prefix)})

    def add(self, items: Iterable[Item]) -> None:
        """Add a line for each item."""
        for key, value, ttl_ms, revision, _ in items:
            line = _Line(revision=revision, ttl_ms=ttl_ms)
            line.key, line.key_b64 = _text_or_bytes(key)
            if value is not None:
                line.value, line.value_b64 = _text_or_bytes(value)
            if revision:
                line.op = "delete" if value is None else "put"
                self.changes += 1
            else:
                self.keys += 1
            data = _encode(line)
            if data.isascii() and b"\x7f" not in data:
                self._add_line(data)
            else:
                # This is slower, but escapes the characters that terminals and editors interpret.
                self._add_record(msgspec.to_builtins(line))

    def end(self, revision: int) -> None:
        """Add the last line. The lines before it must give the state at this revision."""
        self._flush()
        counts = {"keys": self.keys, "changes": self.changes}
        self._add_record({"schema": END_SCHEMA, "revision": revision, **counts, "sha256": self._digest.hexdigest()})
        self._flush()

    def _add_record(self, record: dict[str, Any]) -> None:
        self._add_line(json_text(record).encode())

    def _add_line(self, data: bytes) -> None:
        body = data[:-1]
        self._waiting += body
        self._waiting += _CRC % crc32(body) + b"\n"
        if len(self._waiting) >= CHUNK_BYTES:
            self._flush()

    def _flush(self) -> None:
        data, self._waiting = bytes(self._waiting), bytearray()
        self._digest.update(data)
        self._write(data)


def _text_or_bytes(data: bytes) -> tuple[str | None, bytes | None]:
    """Return the data as text if it is UTF-8 without NUL, else as bytes, for which JSON has base64."""
    try:
        return (None, data) if b"\0" in data else (data.decode(), None)
    except UnicodeDecodeError:
        return None, data


def _is_head(line: bytes) -> bool:
    return line.startswith(b'%s"%s"' % (_SCHEMA_FIRST, SCHEMA.encode()))


class NotAsWritten(ConditionFalse):
    """A file is not an export as it was written. It may have been edited on purpose, or have another format."""

    code = "E_DAMAGED"


class ExportReader:
    """Reads an export, and checks it. Raises CommandError."""

    def __init__(self, source: InputFile) -> None:
        self._source = source
        self.name = source.name
        self.number = 0
        """The number of the line that was read last."""
        self.revision = 0
        """The export's revision, once all was read."""
        head = self._head(next(self._lines(), b""))
        self.prefix = head.prefix_b64 or head.prefix.encode()

    def items(self) -> Iterator[Item]:
        """Give all items from the beginning. Only their end shows that none is missing."""
        lines = self._lines()
        digest = hashlib.sha256(next(lines, b"") + b"\n")
        for count, line in enumerate(lines):
            self._check_line(line)
            if line.startswith(_SCHEMA_FIRST):
                self._check_end(line, count, digest.hexdigest())
                if following := next(lines, b""):
                    why = "it follows the export's last line"
                    raise (
                        self._damaged(why, "import one export at a time") if _is_head(following) else self._changed(why)
                    )
                return
            digest.update(line)
            digest.update(b"\n")
            yield self._item(self._decoded(_lines, line))
        raise self._cut("its last line, with the checksum, is missing")

    def _lines(self) -> Iterator[bytes]:
        """Give the lines that are not empty, without their ends."""
        self._source.rewind()
        self.number = last = 0
        while line := self._source.read_line(LINE_BYTES_MAX):
            self.number += 1
            if line := line.rstrip(b"\r\n"):
                last = self.number
                yield line
            elif self.number - last > EMPTY_LINES_MAX:
                raise self._damaged(f"it has more than {EMPTY_LINES_MAX} empty lines in a row")

    def _head(self, line: bytes) -> FirstLine:
        if not line:
            raise self._cut("it is empty")
        try:
            head = _heads.decode(line)
        except msgspec.DecodeError, UnicodeDecodeError, RecursionError:
            head = FirstLine("")
        if head.schema.partition("/")[0] != SCHEMA.partition("/")[0]:
            raise NotAsWritten(
                f"{self.name} is not an export, or its beginning is missing",
                f"line {self.number} does not have the schema {SCHEMA}",
                advise("make one", "kv export") + advise("; from a backup", "kv export --snapshot SNAPSHOT"),
            )
        if head.schema != SCHEMA:
            raise self._later(f"has the schema {head.schema[:40]}, but this version reads {SCHEMA}")
        self._check_line(line)
        return head

    def _check_line(self, line: bytes) -> None:
        if line[-_CRC_BYTES:] == _CRC % crc32(line[:-_CRC_BYTES]):
            return
        if not line.rstrip().endswith(b"}") and not self._source.read_line(1):
            raise self._cut("it ends in the middle of that line")
        try:
            line.decode()
        except UnicodeDecodeError:
            raise self._damaged("the line is not UTF-8: an editor may have saved it in another encoding") from None
        raise self._changed("the line was changed: it does not match its checksum")

    def _check_end(self, line: bytes, count: int, sha256: str) -> None:
        if _is_head(line):
            raise self._damaged("another export begins there, and the previous export is incomplete")
        end = self._decoded(_ends, line)
        if count != end.keys + end.changes:
            had = counted(end.keys + end.changes, "line")
            raise self._changed(f"lines before it were removed or added: the export had {had} of keys, and has {count}")
        if sha256 != end.sha256:
            raise self._changed("lines before it were moved or replaced: they do not match its SHA-256")
        self.revision = end.revision

    def _decoded[T](self, decoder: msgspec.json.Decoder[T], line: bytes) -> T:
        try:
            return decoder.decode(line)
        except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
            # The line has its checksum, so it was written like this.
            raise self._later(f"cannot be parsed: {str(error)[:100]}") from error

    def _item(self, line: _Line) -> Item:
        key = line.key_b64 if line.key is None else line.key.encode()
        value = line.value_b64 if line.value is None else line.value.encode()
        if not key or (value is None) != (line.op == "delete") or len(value or b"") > kv.VALUE_BYTES_MAX:
            raise self._later("has a key or a value that this version cannot write")
        return Item(key, value, line.ttl_ms, line.revision)

    def _later(self, problem: str) -> ConditionFalse:
        return of_later_version(self.name, f"line {self.number} {problem}")

    def _cut(self, why: str) -> ConditionFalse:
        what = f"{self.name} is truncated at line {self.number or 1}"
        return ConditionFalse(what, why, UNFINISHED, code="E_DAMAGED")

    def _changed(self, why: str) -> NotAsWritten:
        return NotAsWritten(f"{self.name} is damaged at line {self.number}", why, _USE_ANOTHER)

    def _damaged(self, why: str, advice: str = _USE_ANOTHER) -> ConditionFalse:
        return ConditionFalse(f"{self.name} is damaged at line {self.number}", why, advice, code="E_DAMAGED")
