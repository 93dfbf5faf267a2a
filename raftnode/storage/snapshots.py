"""The snapshots of the state machine on the disk: each file is complete or ignored (see `snapshot_file.py`).

A snapshot is written under a `.part` name, fsynced, renamed, and its directory is fsynced. A snapshot from another node
is stored in the same way: the node sends the file's own bytes, which are checked as they arrive.
"""

import builtins
import posixpath
import re
import time
from collections.abc import Callable, Iterator
from os import fspath
from typing import Final, Protocol

from raftnode.config.values import rfc3339
from raftnode.core.errors import InvalidRequest, SerializationError, StorageError
from raftnode.core.membership import Configuration
from raftnode.storage.filesystem import (
    PART_SUFFIX,
    File,
    Filesystem,
    NoSpaceError,
    RealFilesystem,
    StrPath,
)
from raftnode.storage.snapshot_file import (
    CHUNK_BYTES_MAX,
    MAGIC,
    BlockReader,
    BlockWriter,
    Malformed,
    SnapshotDamaged,
    StoredSnapshot,
    read_chunks,
    read_head,
    scrub_chunks,
)

_SYNC_BYTES: Final = 4 << 20
_NAME: Final = re.compile(r"snapshot-(\d{20})-(\d{20})\.snap")


class SnapshotRejected(InvalidRequest):
    """A peer's data is not the snapshot that it announced. Nothing of it was kept; start again from 0."""


class SnapshotLoader(Protocol):
    """Loads a snapshot into a machine: a Loader of raftnode.machine.protocol. Its methods raise SerializationError."""

    def feed(self, chunk: bytes) -> None: ...
    def finish(self) -> None: ...


class SnapshotStore:
    """The snapshots in one directory. Only complete, durable files are listed.

    To take a snapshot of what the machine has applied, and then discard the log that it covers:

        index = node.last_applied
        writer = store.writer(index, node.term_at(index), node.configuration_at(index))
        writer.write(b"the machine's state")      # any number of times
        stored = writer.finish()                  # durable from here on
        node.compact(index)

    To start: `latest()`, its `meta` for `RaftNode.restore()`, its `chunks()` for the machine. To send one: `read_raw()`
    in chunks, each in a `RaftNode.snapshot_chunk()`. To receive one: `receiver()` for the chunk at offset 0, `write()`
    each chunk that `RaftNode.wants_chunk()` accepts, and `finish()` before the node gets the chunk that is `done`.
    After an InvalidRequest from either, call `RaftNode.abort_incoming_snapshot()`.

    Only the newest `keep` snapshots stay. `pin()` a snapshot before you send its first chunk, and `unpin()` it after
    the transfer. Otherwise newer snapshots may replace it, and the next `read_raw()` raises StorageError.

    Attributes:
        keep: How many snapshots stay. A change takes effect with the next snapshot.
    """

    def __init__(
        self,
        path: StrPath,
        fs: Filesystem | None = None,
        keep: int = 2,
        *,
        wall_clock: Callable[[], float] = time.time,
        read_only: bool = False,
        cluster_id: str = "",
    ) -> None:
        """Open the directory, which is created if it is missing, and remove unfinished files.

        `fs` is for tests: the operating system's files by default. `keep` is how many snapshots stay; pinned ones stay
        too. `cluster_id` is put into the snapshots that are taken here. With `read_only` nothing is changed: use it to
        read another process's snapshots.
        """
        if keep < 1:
            raise ValueError(f"keep is {keep}: at least one snapshot must stay")
        self._path = fspath(path)
        self._fs = fs or RealFilesystem()
        self.keep = keep
        self._wall_clock = wall_clock
        self._cluster_id = cluster_id
        self._pins: dict[str, int] = {}
        self._distrusted: set[str] = set()
        self._parts = 0
        if read_only:
            return
        self._fs.make_directory(self._path)
        for name in self._fs.list_directory(self._path):
            if name.endswith(PART_SUFFIX):
                self._fs.remove(posixpath.join(self._path, name))
        # A process that died between a rename and its fsync may leave a name that is visible but not durable.
        self._fs.sync_directory(self._path)

    def list(self) -> builtins.list[StoredSnapshot]:
        """Return the stored snapshots, newest first. Raises SnapshotDamaged if a header is damaged."""
        return [self._stored(path) for path in self.paths()]

    def find(self, index: int, term: int) -> StoredSnapshot | None:
        """Return the snapshot of this entry, or None if there is none. Raises SnapshotDamaged."""
        path = self._snapshot_path(index, term)
        return self._stored(path) if self._fs.exists(path) else None

    def intact(self) -> tuple[builtins.list[StoredSnapshot], builtins.list[SnapshotDamaged]]:
        """Return the snapshots whose headers can be read, newest first, and why the others cannot."""
        found, damaged = [], []
        for path in self.paths():
            try:
                found.append(self._stored(path))
            except SnapshotDamaged as error:
                damaged.append(error)
        return found, damaged

    def latest(self) -> StoredSnapshot | None:
        """Return the newest snapshot, or None if there is none."""
        paths = self.paths()
        return self._stored(paths[0]) if paths else None

    def verified_index(self) -> int:
        """Read the newest snapshot, and return its last entry; 0 if there is none. Raises SnapshotDamaged."""
        if (newest := self.latest()) is None:
            return 0
        self.verify(newest)
        return newest.index

    def covers(self, index: int) -> bool:
        """Return whether there is a snapshot of entry `index` or a later one. Raises StorageError."""
        return bool(self.paths()) and self.newest_index() >= index

    def newest_index(self) -> int:
        """Return the last entry of the newest snapshot, according to its name; 0 if there is none."""
        newest = next((_NAME.fullmatch(posixpath.basename(path)) for path in self.paths()), None)
        return 0 if newest is None else int(newest[1])

    def writer(self, index: int, term: int, configuration: Configuration, *, is_exact: bool = False) -> SnapshotWriter:
        """Begin a snapshot of the state after entry `index`, in which `configuration` is committed.

        `is_exact`: it holds an embedded machine from feature level 3 on.
        """
        created_at = rfc3339(self._wall_clock())
        blocks = BlockWriter()
        begin = blocks.begin(index, term, configuration, self._cluster_id, is_exact=is_exact)
        return SnapshotWriter(self, self._snapshot_path(index, term), blocks, begin, created_at)

    def receiver(
        self, index: int, term: int, size_hint: int = 0, loader: SnapshotLoader | None = None
    ) -> SnapshotReceiver:
        """Begin to receive another node's snapshot file. `size_hint` is its length if known, else 0.

        `loader` gets the machine's chunks as they arrive, and must finish before the snapshot counts as stored. A
        snapshot that it cannot load is rejected, because the next start could not load it either.
        """
        return SnapshotReceiver(self, self._snapshot_path(index, term), index, term, size_hint, loader)

    def chunks(self, stored: StoredSnapshot) -> Iterator[bytes]:
        """Yield the machine's chunks, each checked. Raises SnapshotDamaged, perhaps only at the end."""
        return read_chunks(stored, self._fs)

    def verify(self, stored: StoredSnapshot) -> None:
        """Read the whole file. Raises SnapshotDamaged."""
        for _ in self.chunks(stored):
            pass

    def scrub(self, path: str) -> Iterator[int]:
        """Check a snapshot on the disk, not in the page cache, and yield the size of each chunk. Raises StorageError.

        The error is MissingFileError if the file is removed, also between two steps.
        """
        yield from map(len, scrub_chunks(self._stored(path), self._fs))

    def read_raw(self, stored: StoredSnapshot, offset: int, size: int) -> bytes:
        """Return the file's own bytes, for a follower's receiver; fewer only at its end.

        Raises StorageError if the snapshot was removed, which `pin()` prevents.
        """
        file = self._fs.open(stored.path)
        try:
            return file.pread(size, offset)
        finally:
            file.close()

    def distrust(self, path: str) -> bool:
        """Let the next snapshot of the same entry replace this damaged file. Return whether it was trusted before."""
        is_news = path not in self._distrusted
        self._distrusted.add(path)
        return is_news

    def remove_distrusted(self) -> None:
        """Remove the damaged files, even pinned ones. Call this only if the newest snapshot is intact."""
        damaged = [path for path in sorted(self._distrusted) if self._fs.exists(path)]
        self._distrusted.clear()
        self._remove(damaged)

    def pin(self, stored: StoredSnapshot) -> None:
        """Keep a snapshot, however many newer ones there are, until `unpin()` has been called as often as `pin()`.

        For a snapshot that is sent in chunks or read slowly. Pins are in memory: a restart forgets them.
        """
        self._pins[stored.path] = self._pins.get(stored.path, 0) + 1

    def unpin(self, stored: StoredSnapshot) -> None:
        """Undo one `pin()`. Remove the snapshot if nothing else keeps it."""
        count = self._pins[stored.path] - 1
        if count:
            self._pins[stored.path] = count
        else:
            del self._pins[stored.path]
            self._remove_surplus()

    def paths(self) -> builtins.list[str]:
        """Return the paths of the snapshots, newest first, whether they are intact or not."""
        names = [name for name in self._fs.list_directory(self._path) if _NAME.fullmatch(name)]
        return [posixpath.join(self._path, name) for name in sorted(names, reverse=True)]

    def _snapshot_path(self, index: int, term: int) -> str:
        return posixpath.join(self._path, f"snapshot-{index:020d}-{term:020d}.snap")

    def _stored(self, path: str) -> StoredSnapshot:
        stored, match = read_head(path, self._fs), _NAME.fullmatch(posixpath.basename(path))
        if match is None or (int(match[1]), int(match[2])) != (stored.index, stored.term):
            raise SnapshotDamaged(path, len(MAGIC), f"its header says index {stored.index}, term {stored.term}")
        return stored

    def _create_part(self, path: str) -> File:
        # Our own and a received snapshot of one index may be written at the same time: each has its own file.
        self._parts += 1
        return self._fs.create(f"{path}.{self._parts}{PART_SUFFIX}")

    def _discard_part(self, part: str) -> None:
        self._fs.remove(part)

    def _publish(self, part: str, path: str) -> StoredSnapshot:
        """Give a finished, fsynced `.part` its name. An old one of this index and term stays, unless it is damaged."""
        if self._is_usable(path):
            self._discard_part(part)
        else:
            self._fs.rename(part, path)
            self._distrusted.discard(path)
        self._fs.sync_directory(self._path)
        stored = self._stored(path)
        self._remove_surplus()
        return stored

    def _is_usable(self, path: str) -> bool:
        if path in self._distrusted or not self._fs.exists(path):
            return False
        try:
            self._stored(path)
        except SnapshotDamaged:
            return False
        return True

    def _remove_surplus(self) -> None:
        self._remove([path for path in self.paths()[self.keep :] if path not in self._pins])

    def _remove(self, paths: builtins.list[str]) -> None:
        for path in paths:
            self._fs.remove(path)
        if paths:
            self._fs.sync_directory(self._path)


class SnapshotWriter:
    """Writes one snapshot, chunk by chunk. The snapshot is ignored until `finish()` has returned."""

    def __init__(self, store: SnapshotStore, path: str, blocks: BlockWriter, begin: bytes, created_at: str) -> None:
        self._store = store
        self._path = path
        self._blocks = blocks
        self._created_at = created_at
        self._file: File | None = store._create_part(path)
        self._part = self._file.path
        self._offset = 0
        self._synced = 0
        try:
            self._append(begin)
        except NoSpaceError:
            self.abort()
            raise

    @property
    def size_bytes(self) -> int:
        """How much has been written."""
        return self._offset

    def write(self, chunk: bytes) -> None:
        """Add one of the machine's chunks. An empty one adds nothing."""
        if len(chunk) > CHUNK_BYTES_MAX:
            raise StorageError(f"a snapshot chunk of {len(chunk)} bytes: the limit is {CHUNK_BYTES_MAX}")
        if chunk:
            self._append(self._blocks.block(chunk))

    def finish(self) -> StoredSnapshot:
        """Make the snapshot durable, and remove the oldest ones if there are too many.

        Raises SnapshotDamaged if the file differs from what was written: then call `abort()`.
        """
        self._append(self._blocks.end(self._created_at))
        file = self._open_file()
        file.sync()
        read_head(self._part, self._store._fs)
        self._close()
        return self._store._publish(self._part, self._path)

    def abort(self) -> None:
        """Give up, and leave nothing behind. Harmless after `finish()`."""
        if self._file is not None:
            self._close()
            self._store._discard_part(self._part)

    def _append(self, data: bytes) -> None:
        file = self._open_file()
        file.pwrite(data, self._offset)
        self._offset += len(data)
        # Sync often, to avoid one long wait at the end.
        if self._offset - self._synced >= _SYNC_BYTES:
            file.sync()
            # Most snapshots are never read. So the next part reuses this memory, which is faster than new memory.
            file.uncache(self._synced, self._offset - self._synced)
            self._synced = self._offset

    def _open_file(self) -> File:
        if self._file is None:
            raise StorageError(f"{self._path} was already finished or aborted")
        return self._file

    def _close(self) -> None:
        file, self._file = self._file, None
        if file is not None:
            file.close()


class SnapshotReceiver:
    """Receives the bytes of another node's snapshot file, in order, and checks them as they arrive."""

    def __init__(
        self, store: SnapshotStore, path: str, index: int, term: int, size_hint: int, loader: SnapshotLoader | None
    ) -> None:
        self._store = store
        self._path = path
        self._file: File | None = store._create_part(path)
        self._part = self._file.path
        self._reader = BlockReader()
        self._loader = loader
        self._next = 0
        self._synced = 0
        self.index = index
        self.term = term
        self.size_hint = size_hint

    @property
    def next_offset(self) -> int:
        """How many bytes have arrived. After a lost connection, continue from here."""
        return self._next

    def write(self, offset: int, data: bytes) -> None:
        """Store the bytes at `offset`. Bytes that arrived before are skipped.

        Raises SnapshotRejected if bytes before `offset` are missing, which changes nothing, or if the bytes are wrong.
        """
        if self._file is None:
            raise StorageError(f"{self._path} was already finished or aborted")
        if offset > self._next:
            raise SnapshotRejected(f"snapshot bytes from {offset}: the expected offset is {self._next}")
        data = data[self._next - offset :]
        if not data:
            return
        try:
            chunks = self._reader.feed(data)
        except Malformed as error:
            raise self._reject(error.offset, error.reason) from error
        head = self._reader.head
        if head is not None and (head.index, head.term) != (self.index, self.term):
            raise self._reject(0, f"its header says index {head.index}, term {head.term}")
        if self._loader is not None:
            try:
                for chunk in chunks:
                    self._loader.feed(chunk)
            except StorageError:
                # Also if it is a SerializationError: this node cannot go on, whatever the leader sends next.
                raise
            except SerializationError as error:
                raise self._reject(0, f"this program's machine cannot load it: {error}") from error
        self._file.pwrite(data, self._next)
        self._next += len(data)
        if self._next - self._synced >= _SYNC_BYTES:
            self._file.sync()
            self._synced = self._next

    def finish(self) -> StoredSnapshot:
        """Make the snapshot durable. Raises SnapshotRejected if it is not whole.

        Once a loader has finished, the machine is ahead of the log. So a full disk then raises a plain StorageError,
        which stops the node, and not NoSpaceError, which does not.
        """
        if self._file is None:
            raise StorageError(f"{self._path} was already finished or aborted")
        try:
            self._reader.finish()
        except Malformed as error:
            raise self._reject(error.offset, error.reason) from error
        self._file.sync()
        try:
            # Check the file before the loader finishes, because after that the node needs it.
            read_head(self._part, self._store._fs)
        except SnapshotDamaged as error:
            raise self._reject(error.offset, error.reason) from error
        if self._loader is not None:
            try:
                self._loader.finish()
            except SerializationError as error:
                raise self._reject(0, f"this program's machine cannot load it: {error}") from error
        self._close()
        try:
            return self._store._publish(self._part, self._path)
        except NoSpaceError as error:
            if self._loader is None:
                raise
            raise StorageError(str(error)) from error

    def abort(self) -> None:
        """Give up, and leave nothing behind. Harmless after `finish()`."""
        if self._file is not None:
            self._close()
            self._store._discard_part(self._part)

    def _reject(self, offset: int, reason: str) -> SnapshotRejected:
        self.abort()
        return SnapshotRejected(
            f"the snapshot of index {self.index} and term {self.term} that a peer sent is invalid at byte "
            f"{offset}: {reason}"
        )

    def _close(self) -> None:
        file, self._file = self._file, None
        if file is not None:
            file.close()
