"""Finds out whether a file that seems damaged was compressed, copied as text, written by etcd, or is an export."""

import os
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Final, NamedTuple

from raftnode.cli_common.advice import advise
from raftnode.cli_common.errors import ConditionFalse
from raftnode.cli_common.text import quote_path

READ_BYTES: Final = 1024 * 1024
BBOLT_HEAD: Final = bytes.fromhex("0000000000000000 0400 0000 00000000 edda0ced")
"""How etcd's database and its snapshots begin: the header of bbolt's first meta page, and its magic number."""
EXPORT_HEAD: Final = b'{"schema":"raftctl.kv.export'


class Packing(NamedTuple):
    """A format of compressed files: their first bytes, their usual suffix, and the command that unpacks them."""

    name: str
    begin: bytes
    suffix: str
    unpack: str
    """A command that takes a file's name, and writes to standard output."""


PACKINGS: Final = (
    Packing("gzip", b"\x1f\x8b", ".gz", "gzip -dc"),
    Packing("xz", b"\xfd7zXZ\x00", ".xz", "xz -dc"),
    Packing("zstd", b"\x28\xb5\x2f\xfd", ".zst", "zstd -dc"),
    Packing("bzip2", b"BZh", ".bz2", "bzip2 -dc"),
    Packing("lz4", b"\x04\x22\x4d\x18", ".lz4", "lz4 -dc"),
    Packing("zip", b"PK\x03\x04", ".zip", "unzip -p"),
)


def _packing_of(begin: bytes) -> Packing | None:
    return next((packing for packing in PACKINGS if begin.startswith(packing.begin)), None)


class ByteStats:
    """Examines a file's bytes as they are read, to detect an alteration of the whole file."""

    def __init__(self) -> None:
        self.begin = b""
        self._last = b""
        self.newlines = 0
        self.pairs = 0
        """How many line feeds follow a carriage return."""

    def feed(self, data: bytes) -> None:
        """Take the next bytes."""
        self.begin = self.begin or data[: max(len(BBOLT_HEAD), len(EXPORT_HEAD))]
        self.newlines += data.count(b"\n")
        self.pairs += data.count(b"\r\n") + (self._last == b"\r" and data.startswith(b"\n"))
        self._last = data[-1:]

    @property
    def packing(self) -> Packing | None:
        """How the file is compressed; None: it is not."""
        return _packing_of(self.begin)

    @property
    def is_text(self) -> bool:
        """Whether each LF became CR LF. In binary data, only one LF in 256 follows a CR."""
        return 0 < self.newlines == self.pairs


@contextmanager
def name_alteration(path: str, lacks_bytes: Callable[[], bool] = lambda: False) -> Iterator[None]:
    """If the block raises an error for a damaged file at `path`, add the cause if the file was altered on its way.

    `lacks_bytes` returns whether bytes are missing inside the file, which shifts the rest.
    """
    try:
        yield
    except ConditionFalse as error:
        # A device such as /dev/zero has no end.
        if error.code != "E_DAMAGED" or not os.path.isfile(path):
            raise
        passage = ByteStats()
        with open(path, "rb") as file:
            while data := file.read(READ_BYTES):
                passage.feed(data)
                if other_format(path, passage.begin) or 0 < passage.pairs < passage.newlines:
                    break
        cause = explained(error, path, passage, lacks_bytes)
        if cause is None:
            raise
        raise cause from error


def explained(
    error: ConditionFalse, path: str, passage: ByteStats, lacks_bytes: Callable[[], bool] = lambda: False
) -> ConditionFalse | None:
    """Return the error with the cause, if it is known. `path` is empty for standard input."""
    if found := other_format(path, passage.begin):
        return found
    if passage.begin.startswith(EXPORT_HEAD):
        return ConditionFalse(
            f"{path or 'standard input'} is an export, not a snapshot",
            "kv export wrote it, so it has only keys",
            advise("import it into a running cluster", "kv import", path or "-"),
            code="E_FORMAT",
        )
    if passage.is_text:
        return copied_as_text(error, path)
    if passage.newlines and not passage.pairs and lacks_bytes():
        return ConditionFalse(
            error.what,
            "its offsets are shifted and it contains no CR LF: a text-mode copy turns each CR LF into LF "
            f"({error.why})",
            "copy it again as binary data",
            code=error.code,
        )
    return None


def other_format(path: str, begin: bytes) -> ConditionFalse | None:
    """Return the error for a file whose first bytes show another program's format."""
    if begin.startswith(BBOLT_HEAD):
        return ConditionFalse(
            f"{path or 'standard input'} is a snapshot of etcd",
            "it is a bbolt database, which raftctl cannot read",
            "export the keys from a running etcd, and import them: see MOVE FROM ETCD in raftnode-gateway(7)",
            code="E_FORMAT",
        )
    return compressed(path, packing) if (packing := _packing_of(begin)) else None


def copied_as_text(error: ConditionFalse, path: str) -> ConditionFalse:
    """Return the error for a damaged file in which each LF became CR LF."""
    undo = ""
    if os.path.isfile(path):
        undo = rf"; or undo it: LC_ALL=C sed 's/\r$//' {quote_path(path)} >{quote_path(unused(path))}"
    return ConditionFalse(
        error.what,
        f"it was copied as text, which put a CR before each LF ({error.why})",
        f"copy it again as binary data{undo}",
        code=error.code,
    )


def compressed(path: str, packing: Packing) -> ConditionFalse:
    """Return the error for a compressed file, with the command that unpacks it. `path`: empty for standard input."""
    next_step = f"pipe it through {packing.unpack}"
    # A pipe cannot be read again.
    if os.path.isfile(path):
        whole = quote_path(unused(path.removesuffix(packing.suffix)))
        next_step = f"decompress it, and use {whole} instead: {packing.unpack} {quote_path(path)} >{whole}"
    name = path or "standard input"
    return ConditionFalse(
        f"{name} is compressed with {packing.name}",
        "only uncompressed files can be read",
        next_step,
        code="E_COMPRESSED",
    )


def unused(path: str) -> str:
    """Return a similar name that no file has."""
    while os.path.lexists(path):
        path += ".new"
    return path
