"""Snapshot files: reads, shows and restores them, and names and removes those of `--to DIR`.

The name of a backup is CLUSTER-TIME.snap, with the time in UTC, so that names sort by time:
demo-20261123T031012.677Z.snap
"""

import hashlib
import io
import os
import re
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, nullcontext, suppress
from dataclasses import dataclass
from functools import partial
from typing import Any, Final, NamedTuple

from raftctl.cli.command import Arg
from raftctl.cli.context import CommandContext
from raftctl.cluster.view import View
from raftctl.local.atomic_write import cannot_read
from raftctl.offline.corruption_hints import ByteStats, explained, name_alteration
from raftctl.offline.data_dir import chunks_of, damaged, of_later_version, storage_errors
from raftctl.offline.snapshot_contents import Contents, UnknownPartFormat, read_contents, read_level, read_machine
from raftctl.output.progress import ProgressDisplay
from raftctl.recovery.revision_bump import bumped_chunks
from raftnode.cli_common.advice import advise
from raftnode.cli_common.errors import CommandError, InternalError, NotFound, UsageError
from raftnode.cli_common.interrupts import interruptible
from raftnode.config.cluster_file import ClusterFile, ClusterNode
from raftnode.storage.filesystem import RealFilesystem, UncachedFilesystem
from raftnode.storage.inspect import check_place
from raftnode.storage.page_cache import drop_cached
from raftnode.storage.restore import restore_data_dir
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
from raftnode.wire.address import parse_node_name
from raftnode.wire.calls import MachineHeader
from raftnode.wire.entries import FEATURE_LEVEL
from raftnode.wire.frame import FrameError
from raftnode.wire.peer import encode_member_context

FILE: Final = Arg("SNAPSHOT", "A snapshot file, from snapshot save or from a data directory; - reads standard input.")
STANDARD_INPUT: Final = "-"
READ_BYTES: Final = 1024 * 1024


class SnapshotRead(NamedTuple):
    """A snapshot that was read completely and is not damaged. `stored` is its head."""

    stored: StoredSnapshot
    sha256: str
    contents: Contents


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
    """Read all of a snapshot: a file, standard input, or the newest one of a data directory. Raises CommandError."""
    if file == STANDARD_INPUT and data_dir is None:
        return read_standard_input(depth, separator.encode(), uncached=uncached)
    with opened(file, data_dir, uncached=uncached) as (stored, chunks):
        with ProgressDisplay("reading", stored.size_bytes, quiet=ctx.output.structured) as progress:
            contents = _contents(stored.path, chunks, depth, separator.encode(), progress.at)
        return SnapshotRead(stored, sha256_of(stored.path), contents)


def read_standard_input(
    depth: int = 0,
    separator: bytes = b"/",
    copy: Callable[[bytes], None] = lambda data: None,
    *,
    uncached: bool = False,
) -> SnapshotRead:
    """Read a snapshot as a stream, because it may be larger than the memory and the disk. `copy` gets its bytes."""
    if sys.stdin is None or sys.stdin.isatty():
        raise UsageError(
            "there is no snapshot on standard input",
            "it is closed" if sys.stdin is None else "it is a terminal",
            "redirect it, or specify a file",
        )
    reader, digest, passage, stream = BlockReader(), hashlib.sha256(), ByteStats(), sys.stdin.buffer

    def chunks() -> Iterator[bytes]:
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
        contents = _contents("standard input", chunks(), depth, separator)
    except Malformed as error:
        advice = "use another copy of the snapshot"
        found = damaged("standard input", error.offset, error.reason, advice, is_whole=error.is_whole)
        raise (explained(found, "", passage) or found) from error
    except OSError as error:
        raise UsageError(
            "cannot read standard input", error.strerror or str(error), "redirect it from a file or a pipe"
        ) from error
    return SnapshotRead(reader.stored(STANDARD_INPUT), digest.hexdigest(), contents)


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
        raise damaged(name, 0, reason, advice, is_whole=isinstance(error, UnknownPartFormat)) from error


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
    }


def sha256_of(file: str) -> str:
    """Return the SHA-256 of a file's bytes, by which copies of it are compared."""
    with open(file, "rb") as source:
        return hashlib.file_digest(source, "sha256").hexdigest()


_TIME: Final = r"\d{8}T\d{6}\.\d{3}Z"


class Rotation(NamedTuple):
    """The backups that a new one replaces, the oldest first."""

    old: list[str]
    exception: str = ""
    """Which backup stays although it is too old, and why; empty: none."""


@dataclass(frozen=True)
class Backups:
    """The backups of one cluster in a directory. The newest `keep` stay; None: all stay."""

    directory: str
    cluster: str
    cluster_id: str
    keep: int | None

    @classmethod
    def of(cls, view: View, directory: str, keep: int | None) -> "Backups":
        """Return the backups of this cluster. Raises UsageError if its name cannot be part of a file name."""
        try:
            return cls(directory, parse_node_name(view.name), view.cluster_id, keep)
        except ValueError as error:
            raise UsageError(
                f"the cluster name {view.name!r} cannot be used in a file name",
                f"a name {error}",
                "pass FILE instead of --to",
            ) from error

    def new_file(self, now: float) -> str:
        """Return the path of a backup that is made at `now`, in seconds since 1970."""
        seconds, milliseconds = divmod(int(now * 1000), 1000)
        made = time.strftime("%Y%m%dT%H%M%S", time.gmtime(seconds))
        return os.path.join(self.directory, f"{self.cluster}-{made}.{milliseconds:03}Z.snap")

    def rotation(self, newest: str, index: int) -> Rotation:
        """Return which files to remove once `newest` is there, which ends at entry `index`. Raises UsageError.

        Only regular files with such a name and a snapshot of this cluster count. Damaged files, and those of another
        cluster with the same name, are neither counted nor removed. The backup with the most entries always stays.
        """
        if self.keep is None:
            return Rotation([])
        pattern = re.compile(rf"{re.escape(self.cluster)}-{_TIME}\.snap")
        try:
            with os.scandir(self.directory) as entries:
                named = sorted(
                    e.path for e in entries if pattern.fullmatch(e.name) and e.is_file(follow_symlinks=False)
                )
        except OSError as error:
            raise cannot_read(self.directory, error) from error
        # Keep the newest backup even if its name is not the last one because the clock was set back.
        others = [path for path in named if os.path.basename(path) != os.path.basename(newest)]
        ours = {path: last for path in others if (last := self._last_index(path)) is not None}
        old = [*ours][: max(len(ours) + 1 - self.keep, 0)]
        best = max(reversed(ours), key=lambda path: ours[path], default=None)
        if best is None or best not in old or ours[best] <= index:
            return Rotation(old)
        old.remove(best)
        why = f"it has the most entries (up to {ours[best]}), so newer backups may lack acknowledged writes"
        return Rotation(old, f"{best}: {why}")

    def _last_index(self, path: str) -> int | None:
        """Return the last entry of a backup; None: it is damaged, or of another cluster."""
        with suppress(CommandError), storage_errors():
            head = read_head(path, RealFilesystem())
            return head.index if head.cluster_id == self.cluster_id else None
        return None

    def remove_old(self, newest: str, index: int) -> tuple[Rotation, CommandError | None]:
        """Remove the old files, now that `newest` is saved. Return what was done, and the error if there was one."""
        removed: list[str] = []
        try:
            planned = self.rotation(newest, index)
            for path in planned.old:
                # Another command may have removed it.
                with suppress(FileNotFoundError):
                    os.unlink(path)
                    removed.append(path)
        except OSError as error:
            return Rotation(removed), InternalError(
                f"{newest} is saved, but the older backups could not all be removed",
                f"{error.filename or newest}: {error.strerror}",
                "check the permissions of the directory, and remove the oldest ones",
                code="E_FILE",
            )
        except CommandError as error:
            return Rotation(removed), error
        return planned._replace(old=removed), None


def level_of(stored: StoredSnapshot) -> int:
    """Return the feature level of a snapshot. Raises CommandError if this version does not know it."""
    with storage_errors():
        level = read_level(chunks_of(stored))
    if level > FEATURE_LEVEL:
        raise of_later_version(stored.path, f"it has feature level {level}, and this version supports {FEATURE_LEVEL}")
    return level


def machine_of(stored: StoredSnapshot) -> MachineHeader | None:
    """Return the embedded machine of a snapshot; None: it has keys. Raises CommandError."""
    with storage_errors():
        return read_machine(chunks_of(stored))


def restore_node(
    ctx: CommandContext,
    stored: StoredSnapshot,
    cluster: ClusterFile,
    node: ClusterNode,
    path: str,
    skip_indexes: int = 0,
) -> None:
    """Make the data directory `path` of a node from a snapshot. Raises CommandError, and then leaves nothing."""
    machine = machine_of(stored)
    with (
        interruptible(),
        storage_errors(),
        ProgressDisplay("restoring", stored.size_bytes, quiet=ctx.output.structured) as progress,
    ):
        restore_data_dir(
            path,
            stored,
            cluster_id=cluster.id,
            cluster_name=cluster.name,
            node_id=node.id,
            node_name=node.name,
            address=node.address,
            voters={n.id: encode_member_context(n.name, n.address) for n in cluster.voters},
            skip_indexes=skip_indexes,
            level=level_of(stored),
            machine=None if machine is None else (machine.name, machine.version, (machine.shape,)),
            bumped=bumped_chunks(stored, stored.index + skip_indexes) if skip_indexes else None,
            progress=progress.at,
        )
