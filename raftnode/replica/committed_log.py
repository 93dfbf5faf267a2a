"""The committed entries as clients read them: those of the archive, and then those of the core."""

from typing import Final

from raftnode.core.errors import LogCompacted
from raftnode.core.membership import Configuration
from raftnode.core.node import RaftNode
from raftnode.core.types import LogEntry
from raftnode.replica.log_times import LogTimes
from raftnode.storage.wal import Wal
from raftnode.wire.client import TimeSpan

UNNOTED_ENTRIES_MAX: Final = 100
UNNOTED_BYTES_MAX: Final = 256 * 1024


class CommittedLog:
    """Reads a node's committed entries. A read may raise StorageError, which need not stop the node."""

    def __init__(self, node: RaftNode, wal: Wal) -> None:
        self._node = node
        self._wal = wal
        self._times = LogTimes()
        self._unnoted: list[LogEntry] = []
        """The latest applied entries, whose times are not noted yet."""
        self._unnoted_bytes = 0
        self._members_before: dict[int, Configuration] = {}
        """For each change of members that this process has applied. The core forgets them with a compaction."""

    @property
    def first_index(self) -> int:
        """The lowest index that can be read."""
        return self._wal.archive.first_index

    def is_archived(self, index: int) -> bool:
        """Return whether an entry is in the archive, so that a reader must `prepare()` it."""
        return self._wal.archive.has(index)

    def prepare(self, index: int) -> bool:
        """Do a bounded step of indexing. Return whether a read from `index` on would be short."""
        return self._wal.archive.prepare(index)

    def read(self, first: int, last: int, bytes_max: int) -> list[LogEntry]:
        """Return entries from `first` on: at least one, at most to `last` or about `bytes_max`. Raises LogCompacted."""
        if first < self.first_index:
            raise LogCompacted(first, self.first_index)
        if self.is_archived(first):
            entries = self._wal.archive.read(first, last, bytes_max)
        else:
            entries = self._node.log_entries_within(first, last, bytes_max)
        if entries:
            self._note_times()
            self._times.note(entries, self.first_index)
        return entries

    def applied(self, entries: list[LogEntry], size_bytes: int) -> None:
        """Remember the times of entries that were just applied. That waits for more, which makes each one cheaper."""
        if self._unnoted and self._unnoted[-1].index + 1 != entries[0].index:
            self._note_times()
        self._unnoted += entries
        self._unnoted_bytes += size_bytes
        if len(self._unnoted) >= UNNOTED_ENTRIES_MAX or self._unnoted_bytes >= UNNOTED_BYTES_MAX:
            self._note_times()

    def spans(self) -> list[TimeSpan]:
        """Return the times of the spans whose entries this node has all seen."""
        self._note_times()
        return self._times.complete()

    def _note_times(self) -> None:
        if self._unnoted:
            self._times.note(self._unnoted, self.first_index)
            self._unnoted, self._unnoted_bytes = [], 0

    def note_change(self, index: int) -> None:
        """Remember what the CONFIGURATION entry at `index` has changed."""
        known = {at: members for at, members in self._members_before.items() if at >= self.first_index}
        if (members := self._node.configuration_before(index)) is not None:
            known[index] = members
        self._members_before = known

    def members_before(self, index: int) -> Configuration | None:
        """Return the members in force before a CONFIGURATION entry; None: they are not known."""
        if self.is_archived(index):
            return self._members_before.get(index)
        return self._node.configuration_before(index)
