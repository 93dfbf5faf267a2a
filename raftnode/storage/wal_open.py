"""Opening the write-ahead log: its segments are replayed to rebuild its state.

A torn tail was never wholly written, and is cut. Anything that a crash cannot leave is damage, and raises WalDamaged
with the file, offset and index.
"""

import posixpath
import re
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

import msgspec

from raftnode.core.types import EntryKind, HardState, LogEntry, SnapshotPoint
from raftnode.storage.entry_index import EntryIndex
from raftnode.storage.filesystem import PART_SUFFIX, File, Filesystem
from raftnode.storage.segment import (
    HEAD_BYTES,
    Batch,
    SegmentHead,
    SegmentScan,
    WalDamaged,
    decode_head,
    impossible,
)
from raftnode.storage.watermark import read_watermark

_COMMAND: Final = EntryKind.COMMAND
_SEGMENT_NAME: Final = re.compile(r"segment-(\d{12})\.wal")


@dataclass(frozen=True)
class Cut:
    """A torn tail: `size_bytes` from `offset` of `file` were never wholly written and are not in the log.

    Zeros at the end of the file do not count.
    """

    file: str
    offset: int
    size_bytes: int


@dataclass(frozen=True)
class Recovery:
    """What `Wal.open` found. `cut` is None if nothing was torn. `dropped` says why old segments were lost."""

    entries: int
    segments: int
    cut: Cut | None
    dropped: str = ""


@dataclass(frozen=True)
class Skip:
    """Leaves out the segments up to number `segment`, if the rest begins at or before entry `covered`."""

    segment: int = 0
    covered: int = 0


class Segment(msgspec.Struct, frozen=True):
    """An open segment."""

    file: File
    head: SegmentHead


class LogOpening:
    """Reads a log's directory. After `read()`, or the error that it raised, the attributes are the log's state."""

    def __init__(self, path: str, fs: Filesystem, *, read_only: bool, skip: Skip) -> None:
        self._skip = skip
        self._path = path
        self._fs = fs
        self._read_only = read_only
        self._newest: SegmentScan | None = None
        self._leftovers: list[int] = []
        self._base_term = 0
        """The term before the first landmark, as far as it is known."""
        self.landmarks: list[LogEntry] = []
        """The first entry of each term, and every entry that is not a command."""
        self.segments: dict[int, Segment] = {}
        self.index = EntryIndex()
        self.snapshot = SnapshotPoint()
        self.hard_state = HardState()
        self.last_index = 0
        self.commit_index = 0
        self.sync_count = 0
        self.end = HEAD_BYTES
        # Read before the segments: see `read_watermark()`.
        self.watermark = read_watermark(path, fs)

    def read(self) -> Cut | None:
        """Replay every segment; return the torn tail, which `repair()` cuts. Raises WalDamaged, StorageError."""
        if not self._read_only:
            self._fs.make_directory(self._path)
        sequences = self._list_segments()
        if not sequences:
            self._check_segments(0)
            return None
        # Removals may reach the disk in any order. So segments below a gap are leftovers, if the rest is complete.
        live = sequences[_run_start(sequences) :]
        live = [sequence for sequence in live if sequence > self._skip.segment] or live[-1:]
        for sequence in live[:-1]:
            self._replay_segment(sequence, last=False)
        newest = self._replay_segment(live[-1], last=True)
        self._check_complete(live[0])
        self._check_end(live[-1], newest)
        self._newest, self._leftovers = newest, [sequence for sequence in sequences if sequence < live[0]]
        if not newest.torn_bytes:
            return None
        return Cut(segment_path(self._path, live[-1]), newest.end, newest.torn_bytes)

    def repair(self) -> None:
        """Make durable what `read()` found, and remove what does not belong to it."""
        newest = self._newest
        assert newest is not None
        file = self.segments[max(self.segments)].file
        if newest.size > newest.end:
            # Cut the preallocated space too: like the last write, it may never have reached the disk.
            file.truncate(newest.end)
        # The process before this one may have died between the last write and its fsync, or because that fsync
        # failed. The system may then consider the data clean, so it is written once more.
        if newest.end > newest.newest:
            file.pwrite(file.pread(newest.end - newest.newest, newest.newest), newest.newest)
        file.sync()
        for sequence in self._leftovers:
            self._fs.remove(segment_path(self._path, sequence))
        self._fs.sync_directory(self._path)

    def _list_segments(self) -> list[int]:
        sequences: list[int] = []
        for name in self._fs.list_directory(self._path):
            if match := _SEGMENT_NAME.fullmatch(name):
                sequences.append(int(match[1]))
            elif name.endswith(PART_SUFFIX) and not self._read_only:
                self._fs.remove(posixpath.join(self._path, name))
        return sequences

    def _replay_segment(self, sequence: int, *, last: bool) -> SegmentScan:
        path = segment_path(self._path, sequence)
        file = self._fs.open(path, writable=last and not self._read_only)
        try:
            head = decode_head(file.pread(HEAD_BYTES, 0), path)
            self._check_head(sequence, head, path)
        except BaseException:
            file.close()
            raise
        self.segments[sequence] = Segment(file, head)
        scan = SegmentScan(file, head, last=last)
        for group in scan.groups():
            for placed in group:
                if reason := self._apply(sequence, placed.batch, placed.offset, placed.size):
                    raise WalDamaged(path, placed.offset, self.last_index + 1, reason)
            scan.next_index = self.last_index + 1
        self.sync_count, self.end = scan.sync, scan.end
        return scan

    def _check_head(self, sequence: int, head: SegmentHead, path: str) -> None:
        if not self.segments:
            self.sync_count, self.last_index = head.sync, head.last_index
            self.snapshot, self.hard_state = head.snapshot, head.hard_state
            self.commit_index = head.snapshot.index
            self._base_term = head.snapshot.term
        found = (head.sequence, head.sync, head.last_index, head.snapshot, head.hard_state)
        expected = (sequence, self.sync_count, self.last_index, self.snapshot, self.hard_state)
        if found != expected:
            raise WalDamaged(
                path, 0, self.last_index + 1,
                f"the segment's header continues from entry {head.last_index} and write {head.sync}, but what "
                f"is before it ends at entry {self.last_index} and write {self.sync_count}",
            )  # fmt: skip

    def _apply(self, sequence: int, batch: Batch, offset: int, size: int) -> str | None:
        """Apply one batch. Return the reason if it does not fit the log so far, or cannot be in any log."""
        # The last term is the highest, because terms never fall: see `_check_terms()`.
        if reason := impossible(batch.hard_state, batch.snapshot, *(entry.term for entry in batch.entries[-1:])):
            return reason
        if batch.hard_state is not None:
            self.hard_state = batch.hard_state
        if batch.truncate:
            if not self.snapshot.index < batch.truncate <= self.last_index:
                return f"a truncation at {batch.truncate} is outside {self.snapshot.index + 1}..{self.last_index}"
            self.index.truncate(batch.truncate)
            self.last_index = batch.truncate - 1
            while self.landmarks and self.landmarks[-1].index >= batch.truncate:
                self.landmarks.pop()
        if batch.snapshot is not None:
            if batch.snapshot.index <= self.snapshot.index:
                return f"a compaction to {batch.snapshot.index} is below {self.snapshot.index}"
            if batch.snapshot.index >= self.last_index:
                self.index.clear()
                self.last_index = batch.snapshot.index
                self.landmarks, self._base_term = [], batch.snapshot.term
            else:
                self.index.compact(batch.snapshot.index)
            self.snapshot = batch.snapshot
            self.commit_index = max(self.commit_index, batch.snapshot.index)
        if self.last_index < self.commit_index:
            return f"a truncation at {batch.truncate} discards committed entries: those up to {self.commit_index}"
        for expected, entry in enumerate(batch.entries, self.last_index + 1):
            if entry.index != expected:
                return f"entry {entry.index} was found where {expected} was expected"
        if reason := self._check_terms(batch):
            return reason
        if batch.entries:
            self.index.add(self.last_index + 1, sequence, offset, size)
            self.last_index += len(batch.entries)
        if not 0 <= batch.commit <= self.last_index:
            return f"entry {batch.commit} is recorded as committed, but the log ends at {self.last_index}"
        self.commit_index = max(self.commit_index, batch.commit)
        return None

    def _check_complete(self, oldest: int) -> None:
        if self.last_index == self.snapshot.index:
            return
        if not len(self.index) or self.index.first_index() > max(self.snapshot.index + 1, self._skip.covered):
            raise WalDamaged(
                segment_path(self._path, oldest - 1), 0, self.snapshot.index + 1,
                "the segment is missing, and no snapshot covers the entries in it",
            )  # fmt: skip

    def _check_end(self, sequence: int, newest: SegmentScan) -> None:
        """Raise WalDamaged if the log has lost durable data at its end."""
        mark = self.watermark
        self.commit_index = max(self.commit_index, mark.commit)
        self._check_segments(sequence)
        lost = ""
        if self.sync_count < mark.write:
            lost = f"write {self.sync_count}, and it had write {mark.write}"
        elif self.last_index < mark.commit:
            lost = f"entry {self.last_index}, and those up to {mark.commit} are committed"
        if lost:
            reason = f"the log ends after {lost}: its end is lost"
            raise WalDamaged(segment_path(self._path, sequence), newest.end, self.last_index + 1, reason)

    def _check_segments(self, newest: int) -> None:
        if newest < self.watermark.segment:
            what = "the segment is missing" if newest else "the log is missing"
            reason = f"{what}: it had segments up to number {self.watermark.segment}"
            raise WalDamaged(segment_path(self._path, newest + 1), 0, self.last_index + 1, reason)

    def _check_terms(self, batch: Batch) -> str | None:
        """Return the reason if a term falls: a later entry comes from the same leader or from a later one (§5.3)."""
        term = self.landmarks[-1].term if self.landmarks else self._base_term
        entries = batch.entries
        if (
            len(entries)
            == [entry.term for entry in entries].count(term)
            == [entry.kind for entry in entries].count(_COMMAND)
        ):
            return None
        for entry in entries:
            if entry.term < term:
                return f"entry {entry.index} has term {entry.term} after an entry of term {term}"
            if entry.term > term or entry.kind is not _COMMAND:
                self.landmarks.append(entry)
                term = entry.term
        return None


def segment_path(path: str, sequence: int) -> str:
    """Return where a segment of the log in `path` is."""
    return posixpath.join(path, f"segment-{sequence:012d}.wal")


def segment_number(path: str) -> int:
    """Return the number of the segment with this path; 0 for any other file."""
    return int(match[1]) if (match := _SEGMENT_NAME.fullmatch(posixpath.basename(path))) else 0


def _run_start(sequences: Sequence[int]) -> int:
    """Return where the last run of consecutive numbers begins."""
    start = len(sequences) - 1
    while start and sequences[start - 1] == sequences[start] - 1:
        start -= 1
    return start
