"""Opening the write-ahead log: its segments are replayed to rebuild its state.

A torn tail was never wholly written, and is cut. Anything that a crash cannot leave is damage, and raises WalDamaged
with the file, offset and index.
"""

import posixpath
import re
from collections.abc import Sequence
from contextlib import closing
from dataclasses import dataclass, replace
from typing import Final

from raftnode.core.errors import StorageError
from raftnode.core.types import INDEX_MAX
from raftnode.storage.entry_index import EntryIndex
from raftnode.storage.filesystem import PART_SUFFIX, Filesystem
from raftnode.storage.log_state import LogState
from raftnode.storage.segment import (
    HEAD_BYTES,
    Segment,
    SegmentHead,
    SegmentScan,
    WalDamaged,
    decode_head,
)
from raftnode.storage.watermark import read_watermark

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
    """What `Wal.open` found. `cut` is None if nothing was torn.

    `dropped` says why old segments were lost. `damage` is the error, unless they were only removed.
    """

    entries: int
    segments: int
    cut: Cut | None
    dropped: str = ""
    damage: WalDamaged | None = None


@dataclass(frozen=True)
class Skip:
    """Leaves out the segments up to number `segment`, if the rest begins at or before entry `covered`."""

    segment: int = 0
    covered: int = 0


class LogOpening:
    """Reads a log's directory. After `read()`, or the error that it raised, `state` is the log's state.

    Of the segments that end before entry `archived`, it reads only the heads. Those do not show where the log
    begins, because a segment may replace entries of the one before it. The caller must then call `check_beginning()`.
    """

    def __init__(self, path: str, fs: Filesystem, *, read_only: bool, skip: Skip, archived: int = 0) -> None:
        self._skip = skip
        self._archived = archived
        self._path = path
        self._fs = fs
        self._read_only = read_only
        self._newest: SegmentScan | None = None
        self._leftovers: list[int] = []
        self.segments: dict[int, Segment] = {}
        self.state = LogState(EntryIndex())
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
        needed = self._pass_archived(live)
        for sequence in range(needed, live[-1] + 1):
            newest = self._replay_segment(sequence, first=sequence == needed, last=sequence == live[-1])
        state = self.state
        if needed == live[0] and state.last_index > state.snapshot.index:
            self.check_beginning(state.index.first_index() if len(state.index) else INDEX_MAX)
        self._check_end(live[-1], newest)
        self._newest, self._leftovers = newest, [sequence for sequence in sequences if sequence < live[0]]
        if not newest.torn_bytes:
            return None
        return Cut(segment_path(self._path, live[-1]), newest.end, newest.torn_bytes)

    def check_beginning(self, first: int) -> None:
        """Raise WalDamaged if the log needs entries before `first`, the lowest index that its segments have."""
        needed = self.state.snapshot.index + 1
        if first > max(needed, self._skip.covered):
            raise WalDamaged(
                segment_path(self._path, min(self.segments) - 1), 0, needed,
                "the segment is missing, and no snapshot covers the entries in it",
            )  # fmt: skip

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

    def with_loss(self, recovery: Recovery, errors: Sequence[WalDamaged], *, has_lost_entries: bool) -> Recovery:
        """Return `recovery` with the reason why old segments were left out. `errors` ended the earlier attempts."""
        present = [*self._leftovers, *self.segments]
        oldest = min(present)
        for error in errors:
            sequence = segment_number(error.file)
            if sequence < oldest:
                continue
            if sequence not in present:
                # The first attempt did not know yet that a snapshot covers the segment.
                error = WalDamaged(error.file, 0, 0, "the segment is missing")
            return replace(recovery, dropped=error.summary, damage=error)
        if has_lost_entries:
            # A node frees a full disk in this way: see `Wal.free_compacted()`.
            return replace(recovery, dropped=f"the segments before number {oldest} were removed")
        return recovery

    def _list_segments(self) -> list[int]:
        sequences: list[int] = []
        for name in self._fs.list_directory(self._path):
            if match := _SEGMENT_NAME.fullmatch(name):
                sequences.append(int(match[1]))
            elif name.endswith(PART_SUFFIX) and not self._read_only:
                self._fs.remove(posixpath.join(self._path, name))
        return sequences

    def _pass_archived(self, live: Sequence[int]) -> int:
        """Open the segments that need not be read, and return the number of the first other one."""
        # Only committed entries can be archived. Others may be a deposed leader's, whatever a snapshot covers.
        archived = min(self._archived, self.watermark.commit)
        for sequence in live[:-1]:
            if not archived or read_segment_head(self._path, sequence + 1, self._fs).last_index >= archived:
                return sequence
            self._open_segment(sequence, writable=False)
        return live[-1]

    def _open_segment(self, sequence: int, *, writable: bool) -> Segment:
        path = segment_path(self._path, sequence)
        file = self._fs.open(path, writable=writable)
        try:
            head = decode_head(file.pread(HEAD_BYTES, 0), path)
            before = self.segments.get(sequence - 1)
            position = 0 if before is None else before.position + before.file.size()
        except BaseException:
            file.close()
            raise
        self.segments[sequence] = Segment(file, head, position)
        return self.segments[sequence]

    def _replay_segment(self, sequence: int, *, first: bool, last: bool) -> SegmentScan:
        state = self.state
        segment = self._open_segment(sequence, writable=last and not self._read_only)
        path = segment.file.path
        if first:
            state.begin_at(segment.head)
        if reason := state.mismatch(sequence, segment.head):
            self.segments.pop(sequence).file.close()
            raise WalDamaged(path, 0, state.last_index + 1, reason)
        scan = SegmentScan(segment.file, segment.head, last=last)
        for group in scan.groups():
            for placed in group:
                state.apply(path, sequence, placed)
            scan.next_index = state.last_index + 1
        state.sync_count, self.end = scan.sync, scan.end
        return scan

    def _check_end(self, sequence: int, newest: SegmentScan) -> None:
        """Raise WalDamaged if the log has lost durable data at its end."""
        state, mark = self.state, self.watermark
        state.commit_index = max(state.commit_index, mark.commit)
        self._check_segments(sequence)
        lost = ""
        if state.sync_count < mark.write:
            lost = f"write {state.sync_count}, and it had write {mark.write}"
        elif state.last_index < mark.commit:
            lost = f"entry {state.last_index}, and those up to {mark.commit} are committed"
        if lost:
            reason = f"the log ends after {lost}: its end is lost"
            raise WalDamaged(segment_path(self._path, sequence), newest.end, state.last_index + 1, reason)

    def _check_segments(self, newest: int) -> None:
        if newest < self.watermark.segment:
            what = "the segment is missing" if newest else "the log is missing"
            reason = f"{what}: it had segments up to number {self.watermark.segment}"
            raise WalDamaged(segment_path(self._path, newest + 1), 0, self.state.last_index + 1, reason)


def trailing_start(path: str, fs: Filesystem, covered: int, entries: int, size_bytes: int) -> int:
    """Return after which entry the last `entries` or `size_bytes` up to entry `covered` begin, whichever are fewer.

    The bytes are rounded up to whole segments, so that only their heads are read.
    """
    start, following = max(covered - entries, 0), INDEX_MAX
    try:
        for sequence in sorted(map(segment_number, fs.list_directory(path)), reverse=True):
            if not sequence or following <= start:
                break
            with closing(fs.open(segment_path(path, sequence))) as file:
                before = decode_head(file.pread(HEAD_BYTES, 0), file.path).last_index
                if following <= covered:
                    size_bytes -= file.size()
            if size_bytes <= 0:
                return min(max(before + 1, start), covered)
            following = before
    except StorageError:
        # `Wal.open()` finds out whether the log can do without that segment, and reports it.
        return start
    return start


def read_segment_head(path: str, sequence: int, fs: Filesystem) -> SegmentHead:
    """Return the head of a segment of the log in `path`. Raises StorageError."""
    file = fs.open(segment_path(path, sequence))
    try:
        return decode_head(file.pread(HEAD_BYTES, 0), file.path)
    finally:
        file.close()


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
