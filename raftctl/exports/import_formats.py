"""The formats that `raftctl kv import --format` reads. They have no checksum, so every doubt is an error."""

import re
from abc import ABC, abstractmethod
from collections.abc import Iterator
from hashlib import blake2b
from typing import Annotated, Any, Final, Literal

import msgspec

from raftctl.exports.export_file import END_SCHEMA, SCHEMA, UNFINISHED, FirstLine, Item
from raftctl.exports.input_file import InputFile
from raftctl.output.text import escape_key
from raftnode.wire import kv
from raftnode.wire.counted import counted
lazy from raftctl.exports.json_stream import JsonStream

UNKNOWN_TTL: Final = -1
"""The `ttl_ms` of a key that has a lease or a session. The file does not say when these end."""

ITEM_SCHEMA: Final = "raftctl.kv.item/1"
LIST_SCHEMA: Final = "raftctl.kv.list/1"
CONSUL_LOCK_FLAGS: Final = (0x2DDCCBC058A50C18, 0xE0F69A2BAA414DE0)
"""The flags with which Consul marks the keys of locks and of semaphores."""


_Digits = Annotated[str, msgspec.Meta(pattern=r"^-?[0-9]{1,20}$")]
"""The JSON of etcd's HTTP API has 64-bit numbers as strings."""


class _Record(msgspec.Struct, forbid_unknown_fields=True, gc=False):
    """A line of an export, or an item of `kv list`."""

    schema: str = ITEM_SCHEMA
    op: Literal["put", "delete"] | None = None
    revision: Annotated[int, msgspec.Meta(ge=0)] = 0
    key: str | None = None
    key_b64: bytes | None = None
    value: str | None = None
    value_b64: bytes | None = None
    ttl_ms: Annotated[int, msgspec.Meta(ge=0, le=kv.TTL_MS_MAX)] = 0
    create_revision: int | None = None
    version: int | None = None
    crc: str = ""


class _ConsulEntry(msgspec.Struct, gc=False):
    key: str
    value: bytes | None
    flags: float = 0
    """A float, because jq rounds large numbers."""
    session: str = ""


class _EtcdHeader(msgspec.Struct):
    revision: int | _Digits = 0


class _EtcdPair(msgspec.Struct, forbid_unknown_fields=True, gc=False):
    key: bytes
    value: bytes | None = None
    lease: float | _Digits = 0
    create_revision: int | _Digits = 0
    mod_revision: int | _Digits = 0
    version: int | _Digits = 0


class FormatReader(ABC):
    """Reads the keys of a file, and checks them. Raises CommandError."""

    revision = None
    """Only an export that was verified has a revision."""

    prefix = b""
    """Only an export has a prefix."""

    def __init__(self, source: InputFile) -> None:
        self._source = source
        self._stream = JsonStream(source)
        self._is_checked = False
        self.name = source.name
        self.warning = ""
        """What an import loses, once all was read."""

    @property
    def number(self) -> int:
        """The number of the line that was read last."""
        return self._stream.line

    def items(self) -> Iterator[Item]:
        """Give all items from the beginning."""
        self._stream = JsonStream(self._source)
        if not self._stream.peek():
            raise self._stream.error("it is empty", "check the program that wrote it")
        revisions: dict[bytes, int] = {}
        for item in self._items():
            self._check_sizes(item)
            if not self._is_checked:
                # A digest needs less memory than a long key.
                digest = blake2b(item.key, digest_size=16).digest()
                # Only an export's changes may repeat a key, in the order of their revisions.
                if item.revision <= revisions.get(digest, -1):
                    raise self._about(item.key, "appears twice", "remove one of them")
                revisions[digest] = item.revision
            yield item
        self._stream.end()
        self._is_checked = True

    @abstractmethod
    def _items(self) -> Iterator[Item]:
        """Give the items as the file has them."""

    def _check_sizes(self, item: Item) -> None:
        if not 0 < len(item.key) <= kv.KEY_BYTES_MAX:
            raise self._stream.error(f"a key has {len(item.key)} bytes, and must have from 1 to {kv.KEY_BYTES_MAX}")
        if (size := len(item.value or b"")) > kv.VALUE_BYTES_MAX:
            raise self._about(item.key, f"has a value of {size} bytes; the limit is {kv.VALUE_BYTES_MAX}", "split it")

    def _converted[T](self, fields: dict[str, Any], kind: type[T]) -> T:
        try:
            return msgspec.convert(fields, kind)
        except (msgspec.ValidationError, UnicodeEncodeError) as error:
            key = f"the key {fields['key'][:80]!r}: " if isinstance(fields.get("key"), str) else ""
            raise self._stream.error(key + str(error).replace("`$.", "`")[:200]) from None

    def _encoded(self, text: str) -> bytes:
        try:
            return text.encode()
        except UnicodeEncodeError as error:
            raise self._stream.error(f"{text[error.start]!a} is half of a UTF-16 character") from None

    def _about(self, key: bytes, problem: str, advice: str) -> Exception:
        return self._stream.error(f"the key '{escape_key(key[:200])}' {problem}", advice)

    def _record_item(self, fields: dict[str, Any], *, is_export: bool = False) -> Item:
        """Return the item for a line of an export, or for an item of `kv list`."""
        if (schema := fields.get("schema", ITEM_SCHEMA)) != ITEM_SCHEMA:
            raise self._stream.error(f"it has the schema {schema!r:.60}", "use the output of kv export or kv list")
        record = self._converted(fields, _Record)
        key = self._either("key", record.key, record.key_b64) or b""
        value = self._either("value", record.value, record.value_b64)
        if record.op and not record.revision:
            raise self._about(key, "has an op but no revision", "omit op; an import never deletes a key")
        if record.op == "delete":
            return Item(key, None, 0, record.revision)
        if key and value is None:
            raise self._about(key, "has no value", 'write "value":"" for an empty one, or list without --keys-only')
        keeps_ttl = not is_export and "ttl_ms" not in fields
        return Item(key, value, record.ttl_ms, record.revision if record.op else 0, keeps_ttl)

    def _either(self, name: str, text: str | None, data: bytes | None) -> bytes | None:
        if text is not None and data is not None:
            raise self._stream.error(f"it has both {name} and {name}_b64", "remove one of them")
        return data if text is None else self._encoded(text)


class JsonLinesReader(FormatReader):
    """An object for each key: `kv list -o jsonl`, or an export whose checksums are ignored."""

    def __init__(self, source: InputFile) -> None:
        super().__init__(source)
        if self._stream.peek() and (fields := self._stream.record()).get("schema") == SCHEMA:
            head = self._converted(fields, FirstLine)
            self.prefix = head.prefix_b64 or self._encoded(head.prefix)

    def _items(self) -> Iterator[Item]:
        frames: list[str] = []
        while self._stream.peek():
            fields = self._stream.record()
            if (schema := fields.get("schema")) not in (SCHEMA, END_SCHEMA):
                yield self._record_item(fields, is_export=SCHEMA in frames)
            elif schema in frames:
                raise self._stream.error("it has more than one export", "import one export at a time")
            else:
                frames.append(schema)
        if frames == [SCHEMA]:
            advice = f"""{UNFINISHED}; if you cut it on purpose, append the line {{"schema":"{END_SCHEMA}"}}"""
            raise self._stream.error("the export's last line is missing, so it may be truncated", advice)


class JsonReader(FormatReader):
    """One object of keys and their values, or `kv list -o json`."""

    def _items(self) -> Iterator[Item]:
        stream, is_list = self._stream, False
        for name in stream.members():
            key = self._encoded(name)
            if is_list and name == "items":
                yield from (self._record_item(stream.record()) for _ in stream.elements())
                continue
            if stream.peek() in (b"{", b"["):
                fix = """jq 'map_values(if type == "string" then . else tojson end)'"""
                raise self._about(key, "has an object or an array as its value", f"to store it as JSON text: {fix}")
            value = stream.scalar()
            if value is None:
                raise self._about(key, "has the value null", 'write "" for an empty value, or remove the key')
            if name == "schema" and value == LIST_SCHEMA:
                is_list = True
            elif is_list or (name == "schema" and re.fullmatch(r"raftctl\.[\w.]+/\d+", value)):
                raise stream.error("it is the output of raftctl, but not of kv list -o json", "check --format")
            else:
                yield Item(key, self._encoded(value), keeps_ttl=True)


class ConsulReader(FormatReader):
    """`consul kv export`, or the answer to GET /v1/kv/?recurse, whose names begin with capital letters."""

    def _items(self) -> Iterator[Item]:
        flagged = 0
        lock_flags = [float(flags) for flags in CONSUL_LOCK_FLAGS]
        for _ in self._stream.elements():
            fields = {name.lower(): value for name, value in self._stream.record().items()}
            entry = self._converted(fields, _ConsulEntry)
            is_lock = entry.flags in lock_flags
            flagged += bool(entry.flags) and not is_lock
            yield _foreign(self._encoded(entry.key), entry.value, is_leased=is_lock or bool(entry.session))
        if flagged:
            self.warning = f"the flags of {counted(flagged, 'key')} are not imported, because keys have no flags here"


class EtcdReader(FormatReader):
    """`etcdctl get -w json`, or a response of /v3/kv/range. Both leave out every field that is empty, 0 or false."""

    source_revision = 0
    """The highest revision that the file shows, once it has been read."""

    def _items(self) -> Iterator[Item]:
        stream = self._stream
        names = set()
        keys = values = 0
        has_count = False
        for name in stream.members():
            if name in ("error", "code", "message"):
                raise stream.error("it is an error response of etcd, and has no keys", "correct the request")
            if name in names or name not in ("header", "kvs", "more", "count"):
                advice = "use the output of etcdctl get -w json, or a response of /v3/kv/range"
                raise stream.error(f"the field {name[:40]!r} is not expected", advice)
            names.add(name)
            if name == "header":
                header = self._converted(stream.record(), _EtcdHeader)
                self.source_revision = max(self.source_revision, int(header.revision))
            elif name == "kvs":
                for _ in stream.elements():
                    pair = self._converted(stream.record(), _EtcdPair)
                    self.source_revision = max(self.source_revision, int(pair.mod_revision))
                    keys, values = keys + 1, values + (pair.value is not None)
                    yield _foreign(pair.key, pair.value, is_leased=bool(float(pair.lease)))
            elif name == "count":
                has_count = stream.scalar() != "0"
            elif stream.scalar() != "false":
                advice = 'get them again without --limit or "limit"'
                raise stream.error('it has only some of the keys: "more" is true', advice)
        if has_count and "kvs" not in names:
            raise stream.error("it has only the number of keys", "get them again without --count-only")
        if keys and not values:
            advice = """get them again without --keys-only; if all values are empty: jq '.kvs[].value = ""'"""
            raise stream.error("no key has a value", advice)


def _foreign(key: bytes, value: bytes | None, *, is_leased: bool) -> Item:
    """Return a key of Consul or etcd, whose files record no TTLs."""
    return Item(key, value or b"", UNKNOWN_TTL if is_leased else 0, keeps_ttl=not is_leased)


READERS: Final[dict[str, type[FormatReader]]] = {
    "consul": ConsulReader,
    "etcd": EtcdReader,
    "json": JsonReader,
    "jsonl": JsonLinesReader,
}

_SIGNS: Final = (
    ("consul", "the output of consul kv export", rb'\[\s*(\]|\{[^{}]*"[Ff]lags"\s*:)'),
    (
        "etcd",
        "the output of etcdctl or /v3/kv/range",
        rb'\{[^{]*("header"\s*:\s*\{\s*"cluster_id"|"kvs"\s*:\s*\[\s*\{)',
    ),
    ("json", "the output of kv list -o json", rb'\{\s*"schema"\s*:\s*"raftctl\.kv\.list/'),
    ("export", "an export", rb'\{[^\n{]*"crc"\s*:\s*"\w{8}"|\{[^{]*"schema"\s*:\s*"raftctl\.kv\.export'),
    ("jsonl", "the output of kv list -o jsonl", rb'\{[^{]*"schema"\s*:\s*"raftctl\.kv\.item/'),
    ("jsonl", "JSON lines of keys and values", rb'\{(?=[^{]*"key(_b64)?"\s*:)[^{]*"value(_b64)?"\s*:'),
    ("json", "a JSON object", rb'\{(?!\s*"schema"\s*:\s*"raftctl\.)\s*["}]'),
)
"""How files begin. The first match counts."""


def recognize(source: InputFile) -> tuple[str, str] | None:
    """Return the format that a file seems to have, and its description. This is only for the advice of an error."""
    source.rewind()
    begin = source.read_part().lstrip()
    return next(((name, text) for name, text, pattern in _SIGNS if re.match(pattern, begin)), None)
