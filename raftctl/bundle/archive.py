"""The zip file of a bundle: written file by file, and read without trusting its sizes, names and format.

The reader has the file and its unpacked contents in memory, and both have limits. No name in it is ever used as a path.
"""

import hashlib
import os
import struct
import time
import zlib
from collections.abc import Iterator
from datetime import UTC, datetime
from io import BytesIO
from typing import Final, Self
from zipfile import ZIP_DEFLATED, ZIP_STORED, BadZipFile, ZipFile, ZipInfo

import msgspec

from raftctl.bundle.format import (
    CONTENT_BYTES_MAX,
    MANIFEST,
    RESERVED_BYTES,
    SCHEMA,
    VERSION,
    BundledFile,
    MalformedJson,
    Manifest,
    read_json,
)
from raftctl.local.atomic_write import Write, cannot_read
from raftctl.offline.corruption_hints import ByteStats, compressed, copied_as_text, unused
from raftnode.cli_common.advice import advise
from raftnode.cli_common.errors import ConditionFalse
from raftnode.cli_common.text import quote_path

FIRST_YEAR: Final = 1980
LAST_YEAR: Final = 2107
"""The last year that a zip file can store."""

PRIVATE: Final = 0o600 << 16
"""The mode of the unpacked files: only their owner can read them."""


class BundleWriter:
    """Adds files to a bundle. `files` has the added files; `room` is how many more bytes fit.

    Use it as a context manager: without `finish()`, nothing more is written at the end of the block.
    """

    def __init__(self, write: Write, now: float) -> None:
        self.files: list[BundledFile] = []
        self.room = CONTENT_BYTES_MAX - RESERVED_BYTES
        self._target = _Unseekable(write)
        self._zip = ZipFile(self._target, "w")
        year, month, day, hour, minute, second = time.gmtime(now)[:6]
        self._time = (min(max(year, FIRST_YEAR), LAST_YEAR), month, day, hour, minute, second)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        # A ZipFile completes its file when it is closed or deleted, so an incomplete bundle would look complete.
        self._target.give_up()
        self._zip.close()

    def add(self, name: str, data: bytes) -> None:
        """Add a file, which must fit into `room`."""
        assert len(data) <= self.room, "the caller has checked the room"
        self._add(name, data)
        self.room -= len(data)
        self.files.append(BundledFile(name, len(data), hashlib.sha256(data).hexdigest()))

    def finish(self, manifest: Manifest) -> int:
        """Add the manifest, and return the size of the bundle."""
        manifest = msgspec.structs.replace(manifest, files=self.files)
        self._add(MANIFEST, msgspec.json.format(msgspec.json.encode(manifest), indent=2) + b"\n")
        self._zip.close()
        return self._target.size

    def _add(self, name: str, data: bytes) -> None:
        info = ZipInfo(name, self._time)
        info.external_attr = PRIVATE
        info.compress_type = ZIP_DEFLATED
        self._zip.writestr(info, data)


class _Unseekable:
    """The methods that a ZipFile needs of a file that cannot seek."""

    def __init__(self, write: Write) -> None:
        self._write = write
        self.size = 0

    def write(self, data: bytes) -> int:
        self._write(data)
        self.size += len(data)
        return len(data)

    def give_up(self) -> None:
        """Discard all further bytes."""
        self._write = lambda data: None

    def flush(self) -> None:
        """Do nothing: every write goes out at once."""

    def close(self) -> None:
        """Do nothing: the caller that opened the file closes it."""


FILES_MAX: Final = 10_000
"""The limit on the files in a bundle. A zip file's list of files takes more space in memory than on disk."""

DIRECTORY_ENTRY: Final = b"PK\x01\x02"
"""The first bytes of each entry in that list."""

FIRST_BYTES: Final = b"PK\x03\x04"

ZIP_ERRORS: Final = (BadZipFile, zlib.error, struct.error, EOFError, RuntimeError, ValueError, OverflowError)
"""The errors of `zipfile` for damaged files. Only the first is documented."""


class _Head(msgspec.Struct):
    """The part of the manifest that is the same in all versions."""

    schema: str


class BundleReader:
    """The files of a bundle. Every method raises ConditionFalse if the bundle was changed or damaged."""

    def __init__(self, path: str) -> None:
        """Read the manifest. Raises UsageError if the file cannot be read."""
        self.path = path
        self._sizes: dict[str, int] = {}
        """The files that were unpacked."""
        self._bytes = content = self._content()
        try:
            self._zip = ZipFile(BytesIO(content))
        except ZIP_ERRORS as error:
            if content.startswith(FIRST_BYTES):
                end = f"at byte {len(content)}, the end of the file"
                raise self.damaged(end, "it is truncated: the list of its files is missing") from error
            if (packing := self._passage().packing) is not None:
                raise compressed(path, packing) from error
            raise self._no_bundle("it is not a zip file") from error
        if MANIFEST not in self._zip.namelist():
            raise self._packed_again() or self._no_bundle(f"it contains no {MANIFEST}")
        data = self._read(MANIFEST)
        self._check_version(self.parsed(MANIFEST, data, _Head).schema)
        self.manifest = self.parsed(MANIFEST, data, Manifest)
        self._sums = {file.name: file.sha256 for file in self.manifest.files}
        try:
            moment = datetime.fromisoformat(self.manifest.created_at)
            self.created = (moment if moment.tzinfo else moment.replace(tzinfo=UTC)).timestamp()
        except (ValueError, OverflowError) as error:
            raise self.damaged(MANIFEST, f"created_at is not a time: {error}") from error

    def _content(self) -> bytes:
        try:
            with open(self.path, "rb") as file:
                content = file.read(CONTENT_BYTES_MAX + 1)
        except OSError as error:
            if isinstance(error, IsADirectoryError) and os.path.isfile(os.path.join(self.path, MANIFEST)):
                raise self._unpacked("it is a directory, and a bundle is a zip file", self.path) from error
            raise cannot_read(self.path, error) from error
        if len(content) > CONTENT_BYTES_MAX:
            raise self._no_bundle(f"it is larger than {CONTENT_BYTES_MAX >> 20} MiB")
        if content.count(DIRECTORY_ENTRY) > FILES_MAX:
            raise self._no_bundle(f"it has more than {FILES_MAX} files")
        return content

    def _check_version(self, schema: str) -> None:
        name, _, version = schema.partition("/")
        if f"{name}/" != SCHEMA or not version.isdecimal():
            raise self._no_bundle(f"the schema in its {MANIFEST} is {schema[:40]!r}")
        if version != str(VERSION):
            raise ConditionFalse(
                f"{self.path} is a bundle of version {version[:20]}",
                f"this release reads version {VERSION}, in {MANIFEST}",
                "read it with the version that created it, or unpack it: it is a zip file of text and JSON",
                code="E_VERSION",
            )

    def has(self, name: str) -> bool:
        """Return whether the bundle has this file."""
        return name in self._sums

    def read(self, name: str) -> bytes:
        """Return a file of the manifest, after checking its SHA-256."""
        data = self._read(name)
        if hashlib.sha256(data).hexdigest() != self._sums[name]:
            raise self.damaged(name, f"its SHA-256 does not match the one in {MANIFEST}")
        return data

    def _read(self, name: str) -> bytes:
        room = CONTENT_BYTES_MAX - sum(size for other, size in self._sizes.items() if other != name)
        try:
            info = self._zip.getinfo(name)
            if info.compress_type not in (ZIP_STORED, ZIP_DEFLATED):
                # Python unpacks the other methods without a size limit.
                raise BadZipFile(f"compression method {info.compress_type}")
            with self._zip.open(info) as file:
                data = file.read(room + 1)
        except KeyError as error:
            raise self.damaged(name, "it is missing") from error
        except ZIP_ERRORS as error:
            raise self.damaged(name, str(error) or type(error).__name__) from error
        if len(data) > room:
            raise self.damaged(name, f"the unpacked files are larger than {CONTENT_BYTES_MAX >> 20} MiB")
        self._sizes[name] = len(data)
        return data

    def parsed[T](self, name: str, data: bytes, kind: type[T]) -> T:
        """Return the value of a JSON file."""
        try:
            return read_json(data, kind)
        except MalformedJson as error:
            raise self.damaged(name, str(error)) from error

    def lines[T](self, name: str, kind: type[T]) -> Iterator[T]:
        """Yield the value of each line of a file."""
        for number, line in enumerate(BytesIO(self.read(name)), 1):
            yield self.parsed(f"{name}, line {number}", line, kind)

    def text_lines(self, name: str) -> list[str]:
        """Return the lines of a text."""
        return self.read(name).decode(errors="replace").splitlines()

    def damaged(self, where: str, reason: str) -> ConditionFalse:
        """Return the error for a bundle that was changed or damaged."""
        error = ConditionFalse(
            f"{self.path} is damaged: {where}",
            reason,
            advise("use another copy, or make a new bundle", "bundle create FILE"),
            code="E_DAMAGED",
        )
        return copied_as_text(error, self.path) if self._passage().is_text else error

    def _passage(self) -> ByteStats:
        passage = ByteStats()
        passage.feed(self._bytes)
        return passage

    def _packed_again(self) -> ConditionFalse | None:
        """Return the error for a zip file that contains a bundle, or for an unpacked bundle; None: it is neither."""
        names = self._zip.namelist()
        for directory in [name.removesuffix(f"/{MANIFEST}") for name in names if name.endswith(f"/{MANIFEST}")]:
            if ".." not in directory.split("/"):
                place = unused(f"{self.path}.unpacked")
                take_out = f"unzip -q {quote_path(self.path)} -d {quote_path(place)} && "
                return self._unpacked(f"its files are in the directory {directory}", f"{place}/{directory}", take_out)
        if any(name.endswith(".zip") for name in names):
            return ConditionFalse(
                f"{self.path} was zipped again",
                "it is a zip file that contains another zip file",
                f"extract the inner file and use that: unzip {quote_path(self.path)}",
                code="E_COMPRESSED",
            )
        return None

    def _unpacked(self, why: str, directory: str, before: str = "") -> ConditionFalse:
        """Return the error for a bundle that was unpacked into this directory. `before` has commands to run first."""
        whole = quote_path(unused(f"{self.path.rstrip('/')}.zip"))
        return ConditionFalse(
            f"{self.path} was unpacked",
            why,
            f"zip it, and use {whole} instead: {before}python3 -m zipfile -c {whole} {quote_path(f'{directory}/.')}",
            code="E_UNPACKED",
        )

    def _no_bundle(self, reason: str) -> ConditionFalse:
        return ConditionFalse(
            f"{self.path} is not a bundle", reason, advise("make one", "bundle create FILE"), code="E_NOT_A_BUNDLE"
        )
