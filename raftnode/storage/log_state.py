"""Applies a log's batches in their order, and checks that each can follow the one before."""

from typing import Final

from raftnode.core.types import EntryKind, HardState, LogEntry, SnapshotPoint
from raftnode.storage.entry_index import EntryIndex
from raftnode.storage.segment import Batch, BatchAt, SegmentHead, WalDamaged, impossible

_COMMAND: Final = EntryKind.COMMAND


class LogState:
    """The state of a log after the batches so far. `index` gets the place of their entries."""

    def __init__(self, index: EntryIndex) -> None:
        self.index = index
        self.landmarks: list[LogEntry] = []
        """The first entry of each term, and every entry that is not a command."""
        self.snapshot = SnapshotPoint()
        self.hard_state = HardState()
        self.last_index = 0
        self.commit_index = 0
        self.sync_count = 0
        self._base_term = 0
        """The term before the first landmark, as far as it is known."""

    def begin_at(self, head: SegmentHead) -> None:
        """Take the state from a segment's head, instead of reading the segments before it."""
        self.sync_count, self.last_index = head.sync, head.last_index
        self.snapshot, self.hard_state = head.snapshot, head.hard_state
        self.commit_index = head.snapshot.index
        self._base_term = head.snapshot.term

    def mismatch(self, sequence: int, head: SegmentHead) -> str | None:
        """Return the reason if this is not the head of segment `sequence`, which begins with the present state."""
        found = (head.sequence, head.sync, head.last_index, head.snapshot, head.hard_state)
        if found == (sequence, self.sync_count, self.last_index, self.snapshot, self.hard_state):
            return None
        return (
            f"the segment's header continues from entry {head.last_index} and write {head.sync}, but what "
            f"is before it ends at entry {self.last_index} and write {self.sync_count}"
        )

    def apply(self, path: str, sequence: int, placed: BatchAt) -> None:
        """Apply a batch of a segment. Raises WalDamaged if it does not fit the log so far, or cannot be in any log."""
        batch, reason = placed.batch, None
        # Nearly all batches have only entries, and a log may have millions of them.
        if batch.hard_state is not None or batch.truncate or batch.snapshot is not None:
            reason = self._apply_changes(batch)
        if reason := reason or self._check_entries(batch.entries):
            raise WalDamaged(path, placed.offset, self.last_index + 1, reason)
        if batch.entries:
            self.index.add(self.last_index + 1, sequence, placed.offset, placed.size)
            self.last_index += len(batch.entries)
        if not 0 <= batch.commit <= self.last_index:
            reason = f"entry {batch.commit} is recorded as committed, but the log ends at {self.last_index}"
            raise WalDamaged(path, placed.offset, self.last_index + 1, reason)
        if batch.commit > self.commit_index:
            self.commit_index = batch.commit

    def _apply_changes(self, batch: Batch) -> str | None:
        """Apply the hard state, the truncation and the compaction. Return the reason if one is impossible."""
        if reason := impossible(batch.hard_state, batch.snapshot):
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
        return None

    def _check_entries(self, entries: list[LogEntry]) -> str | None:
        """Note the landmarks among the next entries. Return the reason if an index is wrong or a term falls (§5.3)."""
        term = self.landmarks[-1].term if self.landmarks else self._base_term
        index = self.last_index
        for entry in entries:
            index += 1
            if entry.index != index:
                return f"entry {entry.index} was found where {index} was expected"
            if entry.term != term or entry.kind is not _COMMAND:
                if reason := impossible(None, None, entry.term):
                    return reason
                if entry.term < term:
                    return f"entry {entry.index} has term {entry.term} after an entry of term {term}"
                self.landmarks.append(entry)
                term = entry.term
        return None
