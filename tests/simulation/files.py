"""What a node's log and snapshots hold, read from its simulated disk without `Wal`, `Archive` or `Retention`."""

from dataclasses import dataclass
from functools import lru_cache
from itertools import pairwise

from raftnode.core.types import LogEntry
from raftnode.storage.segment import (
    HEAD_BYTES,
    BatchAt,
    SegmentHead,
    WalDamaged,
    decode_batch,
    decode_batch_header,
    decode_head,
    salt_crc,
)
from tests.support.filesystem import SimulatedFilesystem


@dataclass(frozen=True)
class SegmentFile:
    """A segment as far as it is intact. `size` leaves out the zeros at its end."""

    head: SegmentHead | None
    batches: list[BatchAt]
    size: int
    is_intact: bool


@lru_cache(maxsize=512)
def parse_segment(data: bytes) -> SegmentFile:
    """Return the contents of a segment file."""
    try:
        head = decode_head(data[:HEAD_BYTES], "")
    except WalDamaged:
        return SegmentFile(None, [], len(data), is_intact=False)
    batches: list[BatchAt] = []
    offset, seed = HEAD_BYTES, salt_crc(head.salt)
    while header := decode_batch_header(data[offset:], seed):
        batch = decode_batch(data[offset : offset + header.size], header, head.salt)
        if batch is None:
            break
        batches.append(BatchAt(batch, offset, header.size))
        offset += header.size
    return SegmentFile(head, batches, offset, is_intact=not any(data[offset:]))


class Files:
    """One look at a disk. Unless `is_intact`, only `segments` and `snapshots` are reliable."""

    def __init__(self, fs: SimulatedFilesystem) -> None:
        paths = fs.files()
        self.segments = {path: parse_segment(fs.contents(path)) for path in paths if path.endswith(".wal")}
        self.snapshots = {path: len(fs.contents(path)) for path in paths if path.endswith(".snap")}
        """The size of each snapshot, oldest first."""
        self.is_intact = all(segment.is_intact for segment in self.segments.values())
        self.entries: dict[int, LogEntry] = {}
        """The entries that no later batch has replaced."""
        self.start = 0
        """The last entry that the log records as discarded."""
        self.size = 0
        """The bytes of all segments."""
        self._positions: dict[int, int] = {}
        for segment in self.segments.values():
            self._add(segment)

    def _add(self, segment: SegmentFile) -> None:
        if segment.head is not None:
            self.start = max(self.start, segment.head.snapshot.index)
        for placed in segment.batches:
            batch = placed.batch
            if batch.truncate:
                self.entries = {index: entry for index, entry in self.entries.items() if index < batch.truncate}
            if batch.snapshot is not None:
                self.start = batch.snapshot.index
            for entry in batch.entries:
                self.entries[entry.index] = entry
                self._positions[entry.index] = self.size + placed.offset
        self.size += segment.size

    def bytes_after(self, index: int) -> int:
        """Return the bytes of the log from the batch that has the entry after `index`, or else a later entry."""
        later = [at for at in self.entries if at > index]
        return self.size - self._positions[min(later)] if later else 0

    def segments_before(self, index: int) -> list[str]:
        """Return the oldest segments, as long as each ends before entry `index`."""
        found: list[str] = []
        for path, following in pairwise(self.segments):
            head = self.segments[following].head
            if head is None or head.last_index >= index:
                break
            found.append(path)
        return found


def snapshot_index(path: str) -> int:
    """Return the last entry of a snapshot, according to its name."""
    return int(path.split("-")[-2])
