"""Reads and checks a snapshot: a file, a stream, or the newest one of a data directory."""

import hashlib
import io
import os
import stat
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager, nullcontext, suppress
from functools import partial
from typing import Any, BinaryIO, Final, NamedTuple

from raftctl.cli.context import CommandContext
from raftctl.offline.corruption_hints import ByteStats, explained, name_alteration
from raftctl.offline.data_dir import chunks_of, damaged, of_later_version, storage_errors
from raftctl.offline.snapshot_contents import Contents, UnknownPartFormat, read_contents, read_level, read_machine
from raftctl.output.progress import ProgressDisplay
from raftnode.cli_common.advice import advise
from raftnode.cli_common.errors import NotFound, UsageError
from raftnode.storage.filesystem import RealFilesystem, UncachedFilesystem
from raftnode.storage.page_cache import drop_cached
from raftnode.storage.snapshot_file import (
    BLOCK,
    CHUNK_BYTES_MAX,
    MAGIC,
    TIME_BYTES,
    BlockReader,
    Malformed,
    SnapshotDamaged,
    StoredSnapshot,
    read_head,
)
from raftnode.storage.snapshots import SnapshotStore
from raftnode.wire.calls import MachineHeader
from raftnode.wire.entries import FEATURE_LEVEL
from raftnode.wire.frame import FrameError
lazy from raftctl.local.atomic_write import cannot_read
lazy from raftnode.storage.inspect import check_place

STANDARD_INPUT: Final = "-"
READ_BYTES: Final = 1024 * 1024


class SnapshotRead(NamedTuple):
    """A snapshot that was read completely and is not damaged. `stored` is its head."""

    stored: StoredSnapshot
    sha256: str
    contents: Contents


def is_stream(file: str) -> bool:
    """Return whether a snapshot can be read only once: it is standard input, a pipe or a socket."""
    if _is_standard_input(file):
        return True
    try:
        mode = os.stat(file).st_mode
    except OSError:
        # Opening the file reports the error.
        return False
    return stat.S_ISFIFO(mode) or stat.S_ISSOCK(mode)


def _is_standard_input(file: str) -> bool:
    """Return whether this is -, or another name of a standard input that is not a regular file.

    Opening that name fails for a socket or another user's pipe, and blocks for a FIFO whose writer has finished.
    """
    if file == STANDARD_INPUT:
        return True
    try:
        found = os.stat(file)
    except OSError:
        # Opening the file reports the error.
        return False
    is_sequential = stat.S_ISFIFO(found.st_mode) or stat.S_ISSOCK(found.st_mode) or os.isatty(0)
    return is_sequential and os.path.samestat(found, os.fstat(0))


def name_of(file: str) -> str:
    """Return what messages call a snapshot."""
    return "standard input" if file == STANDARD_INPUT else file


@contextmanager
def opened(
    file: str | None, data_dir: str | None = None, *, uncached: bool = False
) -> Iterator[tuple[StoredSnapshot, Iterator[bytes]]]:
    """Give a snapshot's head and its checked chunks; if `uncached`, from the disk. Raises CommandError."""
    if (file is None) == (data_dir is None):
        raise UsageError(
            "pass either SNAPSHOT or --data-dir",
            "neither was given" if file is None else "both were given",
            advise("write", "snapshot inspect SNAPSHOT") + advise(", or", "snapshot inspect --data-dir DIR"),
        )
    if file is not None and is_stream(file):
        raise UsageError(
            f"cannot read {name_of(file)}",
            "this command needs a regular file, because it reads the snapshot several times",
            "save the snapshot to a file, and specify that file",
            code="E_FILE",
        )
    name_cause = nullcontext() if file is None else name_alteration(file, partial(_lacks_bytes, file))
    with name_cause, storage_errors():
        fs = UncachedFilesystem() if uncached else RealFilesystem()
        if file is not None:
            stored = read_head(file, fs)
        else:
            assert data_dir is not None, "one of the two was given"
            check_place(data_dir, fs)
            latest = SnapshotStore(f"{data_dir}/snapshots", fs, read_only=True).latest()
            if latest is None:
                raise NotFound(
                    f"{data_dir} contains no snapshot",
                    "none was taken there yet",
                    advise("take one", "snapshot trigger"),
                )
            stored = latest
        yield stored, chunks_of(stored)


def _lacks_bytes(file: str) -> bool:
    """Whether a damaged snapshot lacks bytes: its head and end are valid, but its blocks do not fit between them."""
    try:
        size = read_head(file, RealFilesystem()).size_bytes
    except SnapshotDamaged:
        return False
    end = size - TIME_BYTES - 2 * BLOCK.size
    position = len(MAGIC)
    with open(file, "rb") as source:
        while position < end:
            source.seek(position)
            length, _ = BLOCK.unpack(source.read(BLOCK.size))
            if not 0 < length <= CHUNK_BYTES_MAX:
                return True
            position += BLOCK.size + length
    return position != end


def read_snapshot(
    ctx: CommandContext,
    file: str | None,
    data_dir: str | None = None,
    *,
    depth: int = 0,
    separator: str = "/",
    uncached: bool = False,
) -> SnapshotRead:
    """Read all of a snapshot: a file, a stream, or the newest one of a data directory. Raises CommandError."""
    if file is not None and data_dir is None and is_stream(file):
        return read_stream(file, depth, separator.encode(), uncached=uncached)
    with opened(file, data_dir, uncached=uncached) as (stored, chunks):
        with ProgressDisplay("reading", stored.size_bytes, quiet=ctx.output.structured) as progress:
            contents = _contents(stored.path, chunks, depth, separator.encode(), progress.at)
        return SnapshotRead(stored, sha256_of(stored.path), contents)


@contextmanager
def _opened_stream(file: str) -> Iterator[BinaryIO]:
    """Give standard input or an open pipe. Raises UsageError, OSError."""
    if not _is_standard_input(file):
        with open(file, "rb") as stream:
            yield stream
        return
    if sys.stdin is None or sys.stdin.isatty():
        raise UsageError(
            "there is no snapshot on standard input",
            "it is closed" if sys.stdin is None else "it is a terminal",
            "redirect it, or specify a file",
        )
    yield sys.stdin.buffer


def read_stream(
    file: str,
    depth: int = 0,
    separator: bytes = b"/",
    copy: Callable[[bytes], None] = lambda data: None,
    *,
    uncached: bool = False,
) -> SnapshotRead:
    """Read a snapshot as a stream, because it may be larger than the memory and the disk. `copy` gets its bytes."""
    reader, digest, passage, name = BlockReader(), hashlib.sha256(), ByteStats(), name_of(file)

    def chunks(stream: BinaryIO) -> Iterator[bytes]:
        if uncached:
            # A stream in memory has no descriptor.
            with suppress(io.UnsupportedOperation):
                drop_cached(stream.fileno())
        while data := stream.read(READ_BYTES):
            digest.update(data)
            passage.feed(data)
            copy(data)
            yield from reader.feed(data)
        reader.finish()

    try:
        with _opened_stream(file) as stream:
            contents = _contents(name, chunks(stream), depth, separator)
    except Malformed as error:
        advice = "use another copy of the snapshot"
        found = damaged(name, error.offset, error.reason, advice, is_newer_format=error.is_newer_format)
        raise (explained(found, "" if file == STANDARD_INPUT else file, passage) or found) from error
    except OSError as error:
        if file != STANDARD_INPUT:
            raise cannot_read(file, error) from error
        raise UsageError(
            "cannot read standard input", error.strerror or str(error), "redirect it from a file or a pipe"
        ) from error
    return SnapshotRead(reader.stored(file), digest.hexdigest(), contents)


def _contents(
    name: str,
    chunks: Iterator[bytes],
    depth: int,
    separator: bytes,
    progress: Callable[[int], None] = lambda size: None,
) -> Contents:
    try:
        return read_contents(chunks, depth, separator, progress)
    except FrameError as error:
        # Its checksums may be right if another state machine or a faulty program wrote it.
        reason, advice = f"it is not a snapshot of the key-value store: {error}", "use another copy of the snapshot"
        raise damaged(name, 0, reason, advice, is_newer_format=isinstance(error, UnknownPartFormat)) from error


def had_tls(stored: StoredSnapshot) -> bool:
    """Return whether a backup shows that its cluster had TLS. In a backup of 0.14.0, only revocations show that."""
    return stored.has_tls or bool(stored.revocations)


def head_record(stored: StoredSnapshot) -> dict[str, Any]:
    """Return the head of a snapshot as JSON."""
    return {
        "file": stored.path,
        "format_version": stored.format_version,
        "cluster_id": stored.cluster_id or None,
        "index": stored.index,
        "term": stored.term,
        "created_at": stored.created_at,
        "size_bytes": stored.size_bytes,
        "revocations": len(stored.revocations),
    }


def sha256_of(file: str) -> str:
    """Return the SHA-256 of a file's bytes, by which copies of it are compared."""
    with open(file, "rb") as source:
        return hashlib.file_digest(source, "sha256").hexdigest()


def level_of(stored: StoredSnapshot, name: str = "") -> int:
    """Return the feature level of a snapshot. Raises CommandError if this version does not know it.

    The error calls the snapshot `name`, by default its path.
    """
    with storage_errors():
        level = read_level(chunks_of(stored))
    if level > FEATURE_LEVEL:
        reason = f"it has feature level {level}, and this version supports {FEATURE_LEVEL}"
        raise of_later_version(name or stored.path, reason)
    return level


def machine_of(stored: StoredSnapshot) -> MachineHeader | None:
    """Return the embedded machine of a snapshot; None: it has keys. Raises CommandError."""
    with storage_errors():
        return read_machine(chunks_of(stored))
