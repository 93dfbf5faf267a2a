"""The archive: committed entries that Raft has compacted, and that stay in the log's segments for readers of the past.

    discarded | archive                    | the log that Raft uses
    - - - - - +----------------------------+------------------------
              start                        end

Only `start` is recorded on the disk, as a compaction. So the files are those of one long log, and any version can read
them. `end` is in memory: a start derives it from the newest snapshot, and does not read the segments before it.

The archive is indexed on demand, from the head of the segment that has the wanted entry. The scan continues until a
batch records that entry as committed, because a later batch may replace an uncommitted entry.
"""

from bisect import bisect_right
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager
from typing import Final, NamedTuple

from raftnode.core.errors import LogCompacted
from raftnode.core.storage import data_ends
from raftnode.core.types import LogEntry, SnapshotPoint
from raftnode.storage.entry_index import BatchPosition, SparseIndex
from raftnode.storage.log_state import LogState
from raftnode.storage.segment import HEAD_BYTES, BatchAt, Segment, WalDamaged, read_batches

ROW_BYTES: Final = 64 * 1024
"""How much is read to find one entry. A gibibyte of the archive has an index of less than a mebibyte."""

STEP_BYTES: Final = 256 * 1024
"""How much one step indexes. That takes about 5 ms if every entry has its own batch."""


class Place(NamedTuple):
    """An entry's term, and the `Segment.position` of the batch that has the next entry."""

    term: int
    position: int


class _Scan:
    """Indexes the log from the head of a segment on. It continues at `offset` of segment `sequence`."""

    def __init__(self, sequence: int, segment: Segment) -> None:
        self.sequence = sequence
        self.offset = HEAD_BYTES
        self.state = LogState(SparseIndex(ROW_BYTES))
        self.state.begin_at(segment.head)
        self.final_index = 0
        """No later batch replaces the entries up to here."""


class Archive:
    """The entries after `start`, up to `end`. Its `Wal` moves both. A read may raise StorageError."""

    def __init__(
        self,
        segments: dict[int, Segment],
        written_bytes: Callable[[], int],
        reading: Callable[[Segment], AbstractContextManager[None]],
    ) -> None:
        """`written_bytes` returns where the newest segment ends. `reading` surrounds each read of a segment."""
        self.start = self.end = SnapshotPoint()
        self._segments = segments
        self._written_bytes = written_bytes
        self._reading = reading
        self._scans: dict[int, _Scan] = {}
        """By the segment in which each began."""
        self._places: dict[int, Place] = {}
        """By index: the results of `place()`, and each former `end`."""
        self._row: BatchPosition | None = None
        self._row_batches: list[BatchAt] = []
        self._row_entries: list[LogEntry] = []

    def __len__(self) -> int:
        return self.end.index - self.start.index

    @property
    def first_index(self) -> int:
        """The lowest index in the archive, or else in the log."""
        return self.start.index + 1

    def has(self, index: int) -> bool:
        """Return whether an entry is in the archive."""
        return self.start.index < index <= self.end.index

    def extend(self, end: SnapshotPoint, position: int) -> None:
        """Add any entries up to `end`, which are committed and durable. `position` is that of its `Place`."""
        self.end = end
        self._places[end.index] = Place(end.term, position)

    def discard(self, start: SnapshotPoint) -> None:
        """Drop the entries up to `start`, which may lie after `end`."""
        self.start = start
        if start.index > self.end.index:
            self.end = start
        self._places = {index: place for index, place in self._places.items() if index >= start.index}

    def forget_segment(self, sequence: int) -> None:
        """Free the index of a segment that was removed."""
        self._scans.pop(sequence, None)

    def segment_sizes(self) -> dict[str, int]:
        """Return the size of each segment of the log, by its path."""
        return {segment.file.path: segment.file.size() for segment in self._segments.values()}

    def segment_of(self, index: int) -> int:
        """Return the first segment that is needed to read an entry. A later one may have replaced the entry."""
        for sequence, segment in reversed(self._segments.items()):
            if segment.head.last_index < index:
                return sequence
        # The oldest segment begins by replacing entries of the one before it.
        return next(iter(self._segments))

    def prepare(self, index: int) -> bool:
        """Index up to STEP_BYTES toward an entry. Return whether it can be read without more of such work."""
        if not self.has(index):
            return True
        scan = self._scan_for(index)
        if scan.final_index < index:
            self._advance(scan)
        return scan.final_index >= index

    def read(self, first: int, last: int, bytes_max: int) -> list[LogEntry]:
        """Return entries from `first` on: at least one, and at most to `last` or about `bytes_max` bytes.

        Call `prepare(first)` until it is true, unless a long wait does no harm. Raises LogCompacted before the start.
        """
        found: list[LogEntry] = []
        last = min(last, self.end.index)
        may_index = True
        while first <= last:
            if found and self._scan_for(first).final_index < first:
                if not (may_index and self.prepare(first)):
                    break
                may_index = False
            run = self._run(first, last)
            ends = data_ends(run)
            if ends[-1] > bytes_max:
                return found + run[: max(bisect_right(ends, bytes_max), 0 if found else 1)]
            found += run
            first += len(run)
            bytes_max -= ends[-1]
        return found

    def entries(self, first: int) -> Iterator[LogEntry]:
        """Yield the entries from `first` to the end, however long the indexing takes."""
        while first <= self.end.index:
            run = self._run(first, self.end.index)
            first += len(run)
            yield from run

    def place(self, index: int) -> Place | None:
        """Return the place of `start` or of an archived entry; None: it has indexed a step, so ask again."""
        if index not in self._places and (found := self.look_up(index)) is not None:
            self._places[index] = found
        return self._places.get(index)

    def look_up(self, index: int) -> Place | None:
        """Return what `place()` does, without keeping the result."""
        if index in self._places:
            return self._places[index]
        if not (self.prepare(index) and self.prepare(index + 1)):
            return None
        term = self.start.term if index == self.start.index else self._run(index, index)[0].term
        self._run(index + 1, index + 1)
        assert self._row is not None, "the entry was just read"
        offset = max(placed.offset for placed in self._row_batches if placed.batch.entries[0].index <= index + 1)
        return Place(term, self._segments[self._row.segment].position + offset)

    def oldest_stored(self) -> int:
        """Return the lowest index that the segments have. It is above `first_index` if segments were lost."""
        oldest = next(iter(self._segments))
        first = self._segments[oldest].head.last_index + 1
        if first <= self.first_index:
            return self.first_index
        # The segment may begin by replacing earlier entries.
        scan = self._scan_from(oldest)
        index = scan.state.index
        while scan.final_index < min(first, self.end.index):
            self._advance(scan)
            if len(index) and index.first_index() <= self.first_index:
                break
        return max(index.first_index(), self.first_index)

    def check(self, sequence: int) -> None:
        """Read and index all of a segment that is not the newest, however long that takes. Raises WalDamaged."""
        scan = self._scan_from(sequence)
        while scan.sequence == sequence:
            self._advance(scan)

    def prepare_all(self, first: int, last: int) -> None:
        """Index the archived ones of these entries, however long that takes. Raises WalDamaged."""
        first, last = max(first, self.first_index), min(last, self.end.index)
        if first > last:
            return
        ends = [segment.head.last_index for segment in self._segments.values()]
        for index in (*(end for end in ends if first <= end < last), last):
            while not self.prepare(index):
                pass

    def _scan_for(self, index: int) -> _Scan:
        return self._scan_from(self.segment_of(index))

    def _scan_from(self, sequence: int) -> _Scan:
        if sequence not in self._scans:
            self._scans[sequence] = _Scan(sequence, self._segments[sequence])
        return self._scans[sequence]

    def _advance(self, scan: _Scan) -> None:
        """Apply the next batches of a segment, or go on to the next segment."""
        state, segment = scan.state, self._segments[scan.sequence]
        path, following = segment.file.path, self._segments.get(scan.sequence + 1)
        size = self._written_bytes() if following is None else following.position - segment.position
        with self._reading(segment):
            if scan.offset < size:
                step = min(size - scan.offset, STEP_BYTES)
                for sync, placed in read_batches(segment, scan.offset, step, state.last_index + 1):
                    state.apply(path, scan.sequence, placed)
                    state.sync_count = sync
                    scan.offset += placed.size
                scan.final_index = max(scan.final_index, state.commit_index)
            elif following is None and state.last_index >= self.end.index:
                # No batch records the last commits yet, but archived entries are never replaced.
                scan.final_index = max(scan.final_index, self.end.index)
            elif following is not None and state.mismatch(scan.sequence + 1, following.head) is None:
                scan.sequence, scan.offset = scan.sequence + 1, HEAD_BYTES
            else:
                reason = f"the segment ends after entry {state.last_index}, and the log does not continue there"
                raise WalDamaged(path, scan.offset, state.last_index + 1, reason)

    def _run(self, first: int, last: int) -> list[LogEntry]:
        """Return entries from `first` on, at most to `last` and to the end of their row."""
        if first <= self.start.index:
            raise LogCompacted(first, self.first_index)
        while not self.prepare(first):
            pass
        scan = self._scan_for(first)
        row, following = scan.state.index.find(first)
        if row != self._row:
            self._load(row)
        last = min(last, scan.final_index)
        if following is not None:
            last = min(last, following - 1)
        return self._row_entries[first - row.first : last - row.first + 1]

    def _load(self, row: BatchPosition) -> None:
        segment = self._segments[row.segment]
        with self._reading(segment):
            batches = [placed for _, placed in read_batches(segment, row.offset, row.size, row.first)]
        self._row = row
        self._row_batches = [placed for placed in batches if placed.batch.entries]
        self._row_entries = [entry for placed in batches for entry in placed.batch.entries]
