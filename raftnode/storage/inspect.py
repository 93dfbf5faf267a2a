"""Reads a data directory and changes nothing, whether its node runs or not, and even if it is damaged.

No lock is taken. So a write in progress may look like a torn tail, and a file may be removed after it was listed.
Anything that looks wrong is read again before it is reported.
"""

import posixpath
import time
from collections.abc import Callable, Iterator
from itertools import chain
from os import fspath
from typing import Final

import msgspec

from raftnode.config import data_files
from raftnode.config.paths import is_hidden
from raftnode.core.errors import LogCompacted, SerializationError, StorageError, permission_denied
from raftnode.core.membership import Configuration, decode_configuration
from raftnode.core.types import EntryKind, HardState, LogEntry, SnapshotPoint
from raftnode.storage.damage import DAMAGE_ADVICE, damage_advice
from raftnode.storage.data_dir import (
    MOUNT,
    DataDirError,
    NodeIdentity,
    older_version_ran,
    read_boots,
    read_identity,
    read_instances,
)
from raftnode.storage.filesystem import PART_SUFFIX, Filesystem, MissingFileError, RealFilesystem, StrPath
from raftnode.storage.segment import OtherFormat
from raftnode.storage.snapshot_file import SnapshotDamaged, StoredSnapshot, read_chunks, read_head
from raftnode.storage.snapshots import SnapshotStore
from raftnode.storage.wal import Cut, Wal, WalDamaged
from raftnode.storage.wal_open import read_segment_head, segment_number, segment_path

__all__ = [
    "Damage",
    "DataDirError",
    "DataDirReader",
    "LogCompacted",
    "SerializationError",
    "SnapshotDamaged",
    "StorageError",
    "Verification",
    "WalDamaged",
]

READS_MAX: Final = 3
REREAD_DELAY_S: Final = 0.05

ONLY_THE_PAST: Final = (
    "the node can start, and keeps all its data; it loses only its retained past, up to the first snapshot after this "
    "file, and removes the file in its next scrub; check the disk"
)


class Damage(msgspec.Struct, frozen=True):
    """Data that differs from what was written. `index` is the first log entry that it concerns; 0: none.

    `is_newer_format`: nothing is damaged, but this version cannot read it. A later one wrote it.
    """

    file: str
    offset: int
    index: int
    reason: str
    advice: str
    is_newer_format: bool = msgspec.field(default=False, name="is_whole")
    """`log verify` prints this struct, and its JSON keeps the former name."""
    only_past: bool = False
    """Whether it costs only the retained past."""

    def __str__(self) -> str:
        return f"{self.file}, byte {self.offset}: {self.reason}"


class TermRun(msgspec.Struct, frozen=True):
    """Consecutive entries of one term."""

    term: int
    first_index: int
    last_index: int


class Verification(msgspec.Struct, frozen=True):
    """The result of reading a whole data directory."""

    identity: NodeIdentity | None
    boots: int
    hard_state: HardState
    first_index: int
    """Above `last_index` if the log holds no entry."""
    last_index: int
    segments: int
    terms: list[TermRun]
    snapshots: list[StoredSnapshot]
    torn_tail: Cut | None
    unfinished: list[str]
    """Unfinished files, which are ignored."""
    damage: list[Damage]
    past_damage: list[Damage]
    last_change: LogEntry | None = None
    """The last CONFIGURATION entry that was read."""


def check_place(path: str, fs: Filesystem) -> None:
    """Raise DataDirError unless this is a data directory, or what is left of one. Raises StorageError."""
    if not fs.is_directory(path):
        there = "it is not a directory" if fs.exists(path) else "it does not exist"
        raise DataDirError(path, there, f"check the path; {MOUNT}")
    # List the directory, because with lookups an unreadable directory would look empty.
    if not {data_files.IDENTITY, data_files.WAL, data_files.SNAPSHOTS}.intersection(fs.list_directory(path)):
        raise DataDirError(path, "it holds neither identity.json, wal nor snapshots", f"check the path; {MOUNT}")


class DataDirReader:
    """The contents of a data directory, as its node would find them.

    The log is read up to the first damage, which is listed in `damage`. The files of the retained past are different:
    damage there is listed in `past_damage`, and the log begins after it. Only `check_past()` reads all of these files;
    `check_entries()` reads a part.
    """

    def __init__(self, path: StrPath, fs: Filesystem | None = None) -> None:
        """Read the identity, the snapshots' heads, and the log's batches from the newest snapshot on.

        Raises DataDirError if it is not a data directory, StorageError if it cannot be listed or read.
        """
        self.path = fspath(path)
        self._fs = fs or RealFilesystem()
        self.damage: list[Damage] = []
        self.past_damage: list[Damage] = []
        check_place(self.path, self._fs)
        self.identity = self._document(data_files.IDENTITY, read_identity)
        found = self.damage
        for look in range(READS_MAX):
            self.damage = [*found]
            # Read the log first: a snapshot is durable before the log is cut, and an old one is removed after that.
            self.wal = self._open_wal()
            self.snapshots = self._snapshot_heads()
            # Between the two, a running node may have taken a snapshot of entries that were not in the log yet.
            if self._fit_together() or look == READS_MAX - 1:
                break
            self.wal.close()

    def __enter__(self) -> DataDirReader:
        return self

    def __exit__(self, *_: object) -> None:
        self.wal.close()

    @property
    def known_committed(self) -> int:
        """The last entry that these files prove to be committed; 0 for none. Damage may have destroyed it."""
        return max(self.wal.commit_index, self.snapshots[0].index if self.snapshots else 0)

    @property
    def first_index(self) -> int:
        """The lowest index that is present."""
        return self.wal.archive.first_index if len(self.wal.archive) else self.wal.readable_from

    def entries(self, first: int, last: int) -> Iterator[LogEntry]:
        """Yield the stored entries from `first` to `last`. Raises WalDamaged."""
        wal = self.wal
        archived = wal.archive.entries(max(first, wal.archive.first_index))
        for entry in chain(archived, wal.load_entries_after(max(first, wal.readable_from) - 1)):
            if entry.index > last:
                return
            yield entry

    def check_past(self) -> None:
        """Read the archive from its newest segment back, and let the log begin after any damage."""
        wal = self.wal
        for sequence in reversed(wal.segment_numbers()):
            if not wal.is_archived(segment_path(wal.path, sequence)):
                continue
            try:
                wal.archive.check(sequence)
            except WalDamaged as error:
                self._add_past_damage(error)
                while not wal.discard_damaged_archive():
                    pass
                return

    def check_entries(self, first: int, last: int) -> None:
        """Read the archive where it has these entries. If that part is damaged, let the log begin after any damage."""
        try:
            self.wal.archive.prepare_all(first, last)
        except WalDamaged:
            self.check_past()

    def past_files(self) -> dict[str, int]:
        """Return the size of each segment and snapshot that only the past needs, by its path."""
        wal = self.wal
        segments = wal.archive.segment_sizes()
        sizes = {path: size for path, size in segments.items() if wal.is_archived(path)}
        return sizes | {stored.path: stored.size_bytes for stored in self.snapshots[1:]}

    def check_snapshots(self) -> None:
        """Read all snapshots, and leave only the intact ones in `snapshots`."""
        self.snapshots = self._verify_snapshots()

    def members_before(self, index: int) -> Configuration | None:
        """Return the members that the last CONFIGURATION entry or snapshot before `index` put in force.

        None if these files have no such entry or snapshot. It reads the log from the last snapshot before `index` on.
        Raises WalDamaged, SerializationError.
        """
        members, since = None, self.first_index
        for stored in self.snapshots:
            if since - 1 <= stored.index < index:
                members, since = stored.configuration, stored.index + 1
                break
        self.check_entries(since, index - 1)
        if since < self.first_index:
            # Those entries were damaged.
            return self.members_before(index)
        for entry in self.entries(since, index - 1):
            if entry.kind is EntryKind.CONFIGURATION:
                members = decode_configuration(entry.data)
        return members

    def verify(self) -> Verification:
        """Read everything that was not read yet, and return what was found."""
        self.check_past()
        return self._verify(self._verify_snapshots(), self.first_index)

    def verify_state(self) -> Verification:
        """Read only what the newest state needs. The result's log begins at the newest intact snapshot."""
        snapshots = self._verify_snapshots(only_newest=True)
        first = self.first_index
        if snapshots and SnapshotPoint(snapshots[0].index, snapshots[0].term) == self.wal.archive.end:
            first = self.wal.readable_from
        elif snapshots:
            # The snapshot's last entry shows whether the log continues it.
            first = max(first, snapshots[0].index)
        return self._verify(snapshots, first)

    def _verify(self, snapshots: list[StoredSnapshot], first: int) -> Verification:
        self._document(data_files.INSTANCES, read_instances)
        boots = self._document(data_files.BOOTS, read_boots) or 0
        terms, last_change = self._verify_entries(first)
        wal = self.wal
        return Verification(
            self.identity,
            boots,
            wal.load_hard_state(),
            first,
            wal.last_index,
            wal.recovery.segments,
            terms,
            snapshots,
            wal.recovery.cut,
            self._unfinished(),
            self.damage,
            self.past_damage,
            last_change,
        )

    def _document[T](self, name: str, read: Callable[[StrPath, Filesystem], T]) -> T | None:
        try:
            return _settled(lambda: read(self.path, self._fs), DataDirError)
        except DataDirError as error:
            if permission_denied(error):
                raise
            file = posixpath.join(self.path, name)
            self.damage.append(Damage(file, 0, 0, error.reason, error.advice, error.is_newer_format))
            return None

    def _open_wal(self) -> Wal:
        path = posixpath.join(self.path, data_files.WAL)
        wal, stopped = self._read_wal(path)
        for _ in range(READS_MAX):
            trouble = stopped or wal.recovery.dropped
            if not trouble:
                break
            wal.close()
            time.sleep(REREAD_DELAY_S)
            wal, stopped = self._read_wal(path)
            if str(stopped or wal.recovery.dropped) == str(trouble):
                break
        if stopped is not None:
            self._add_damage(path, stopped)
        elif not wal.recovery.segments:
            self.damage.append(Damage(path, 0, 0, "the log is missing: there is no segment", DAMAGE_ADVICE))
        return wal

    def _read_wal(self, path: str) -> tuple[Wal, StorageError | None]:
        """Open the log as a node does. If a node would refuse it, return the intact part and the error."""
        store = SnapshotStore(posixpath.join(self.path, data_files.SNAPSHOTS), self._fs, read_only=True)
        self.past_damage = []
        try:
            wal = Wal.open(path, self._fs, read_only=True, covered=store.verified_index, archived=store.newest_index())
        except StorageError:
            return self._examine_wal(path, store)
        if wal.recovery.damage is not None:
            self._add_past_damage(wal.recovery.damage)
        return wal, None

    def _examine_wal(self, path: str, store: SnapshotStore) -> tuple[Wal, StorageError | None]:
        """Read the log up to the first damage that costs more than the past."""
        wal, stopped = Wal.examine(path, self._fs)
        while isinstance(stopped, WalDamaged) and self._is_covered(path, stopped, store):
            self._add_past_damage(stopped)
            wal.close()
            wal, stopped = Wal.examine(path, self._fs, after_segment=segment_number(stopped.file))
        return wal, stopped

    def _is_covered(self, path: str, error: WalDamaged, store: SnapshotStore) -> bool:
        """Return whether an intact snapshot covers all of a damaged segment."""
        if error.is_newer_format or any(known.file == error.file for known in self.past_damage):
            return False
        try:
            following = read_segment_head(path, segment_number(error.file) + 1, self._fs)
            return following.last_index < store.verified_index()
        except StorageError:
            return False

    def _snapshot_heads(self) -> list[StoredSnapshot]:
        directory = posixpath.join(self.path, data_files.SNAPSHOTS)
        try:
            names = [n for n in self._fs.list_directory(directory) if n.endswith(".snap") and not is_hidden(n)]
        except StorageError as error:
            self._add_damage(directory, error)
            return []
        found: list[StoredSnapshot] = []
        for name in sorted(names, reverse=True):
            path = posixpath.join(directory, name)
            try:
                stored = read_head(path, self._fs)
                if name != f"snapshot-{stored.index:020d}-{stored.term:020d}.snap":
                    raise SnapshotDamaged(path, 8, f"its header says index {stored.index}, term {stored.term}")
                found.append(stored)
            except MissingFileError:
                # A running node removed it, because it has newer ones.
                continue
            except StorageError as error:
                self._add_snapshot_damage(path, error, is_old=bool(found))
        return found

    def _fit_together(self) -> bool:
        """Check the log against the newest snapshot. Return whether they fit together."""
        index = self.wal.archive.start.index
        newest = self.snapshots[0] if self.snapshots else None
        covered = newest.index if newest else 0
        if index > covered:
            self.damage.append(
                Damage(
                    posixpath.join(self.path, data_files.SNAPSHOTS),
                    0,
                    index,
                    f"the log begins after entry {index}, and the newest intact snapshot covers only entry {covered}",
                    DAMAGE_ADVICE,
                )
            )
            return False
        if newest is not None and not self.damage and not older_version_ran(self.path, self._fs):
            try:
                self.wal.check_snapshot(newest.index, newest.term)
            except WalDamaged as error:
                self._add_damage(error.file, error)
                return False
        return True

    def _verify_entries(self, first: int) -> tuple[list[TermRun], LogEntry | None]:
        runs: list[TermRun] = []
        last_change = None
        wal = self.wal
        begun, term, last = first, 0, first - 1
        try:
            for entry in self.entries(first, wal.last_index):
                if entry.term != term and last >= begun:
                    runs.append(TermRun(term, begun, last))
                    begun = entry.index
                term, last = entry.term, entry.index
                if entry.kind is EntryKind.CONFIGURATION:
                    last_change = entry
                    decode_configuration(entry.data)
        except SerializationError as error:
            self._add_nonsense(last, str(error))
        except StorageError as error:
            self._add_damage(posixpath.join(self.path, data_files.WAL), error)
        if last >= begun:
            runs.append(TermRun(term, begun, last))
        if term > wal.load_hard_state().current_term and not self.damage:
            self._add_nonsense(last, f"its term is {term}, above the hard state's {wal.load_hard_state().current_term}")
        return runs, last_change

    def _verify_snapshots(self, *, only_newest: bool = False) -> list[StoredSnapshot]:
        """Return the intact snapshots, newest first."""
        intact: list[StoredSnapshot] = []
        for stored in self.snapshots:
            try:
                for _ in read_chunks(stored, self._fs):
                    pass
            except MissingFileError:
                continue
            except StorageError as error:
                self._add_snapshot_damage(stored.path, error, is_old=bool(intact))
                continue
            intact.append(stored)
            if only_newest:
                break
        return intact

    def _unfinished(self) -> list[str]:
        found: list[str] = []
        for name in ("", data_files.WAL, data_files.SNAPSHOTS):
            directory = posixpath.join(self.path, name) if name else self.path
            if self._fs.is_directory(directory):
                names = self._fs.list_directory(directory)
                found += [posixpath.join(directory, n) for n in names if n.endswith(PART_SUFFIX)]
        return found

    def _add_nonsense(self, index: int, reason: str) -> None:
        self.damage.append(
            Damage(posixpath.join(self.path, data_files.WAL), 0, index, f"entry {index}: {reason}", DAMAGE_ADVICE)
        )

    def _add_snapshot_damage(self, path: str, error: StorageError, *, is_old: bool) -> None:
        """`is_old`: there is a newer snapshot, so a node does not read this one."""
        if is_old and isinstance(error, SnapshotDamaged) and not error.is_newer_format:
            self._add_past_damage(error)
        else:
            self._add_damage(path, error)

    def _add_past_damage(self, error: WalDamaged | SnapshotDamaged) -> None:
        index = error.index if isinstance(error, WalDamaged) else 0
        self.past_damage.append(Damage(error.file, error.offset, index, error.reason, ONLY_THE_PAST, only_past=True))

    def _add_damage(self, path: str, error: StorageError) -> None:
        """Add `error` to the damage. Raises it instead if only a permission is missing."""
        if permission_denied(error):
            raise error
        match error:
            case WalDamaged():
                damage = Damage(
                    error.file, error.offset, error.index, error.reason, error.advice, error.is_newer_format
                )
            case SnapshotDamaged():
                damage = Damage(error.file, error.offset, 0, error.reason, error.advice, error.is_newer_format)
            case _:
                advice = damage_advice(error) or "check the path, its permissions and the disk"
                damage = Damage(path, 0, 0, str(error), advice, isinstance(error, OtherFormat))
        self.damage.append(damage)


def _settled[T](read: Callable[[], T], failure: type[Exception]) -> T:
    """Return what `read` returns; if it fails, try again a little later."""
    for _ in range(READS_MAX - 1):
        try:
            return read()
        except failure:
            time.sleep(REREAD_DELAY_S)
    return read()
