"""Decides how much of the log stays before the newest snapshot, and compacts the rest.

    compacted | held for a member | trailing entries | the log after the snapshot
    - - - - - +-------------------+------------------+---------------------------
                                                     snapshot

The trailing entries serve members that are slightly behind. They are limited in number and in bytes.

A member that gets a snapshot needs all entries after it, or it would need the next snapshot too, and never catch up. So
its leader holds these entries until the member is only slightly behind. They yield to a low disk, after the past.
"""

from bisect import bisect_left
from collections.abc import Callable
from typing import Final

from raftnode.config.disk_space import is_low
from raftnode.config.settings import NodeSettings
from raftnode.core.types import NodeId
from raftnode.replica.component import Component, ReplicaContext
from raftnode.storage.filesystem import Filesystem
from raftnode.storage.snapshot_file import StoredSnapshot
from raftnode.storage.wal import Wal
from raftnode.storage.wal_open import trailing_start

TRAILING_BYTES: Final = 64 << 20
BYTES_PER_TRAILING_ENTRY: Final = 4096
"""The trailing entries take at most TRAILING_BYTES, or this much on average if the operator has asked for many."""

HELD_BYTES: Final = 1 << 30
HELD_SNAPSHOTS: Final = 4
"""A member may lack HELD_BYTES, or this many times its snapshot's size. Beyond both, it gets a newer snapshot."""


def trailing_bytes(settings: NodeSettings) -> int:
    """Return how many bytes the trailing entries may take."""
    return max(TRAILING_BYTES, settings.snapshot_trailing * BYTES_PER_TRAILING_ENTRY)


def archived_at_start(wal_path: str, fs: Filesystem, covered: int, settings: NodeSettings) -> int:
    """Return up to which entry a start need not read the log. `covered` is the last entry of the newest snapshot."""
    return trailing_start(wal_path, fs, covered, settings.snapshot_trailing, trailing_bytes(settings))


class Compaction(Component):
    """Compacts the log of one node. `newest` returns its newest snapshot. Any call may raise StorageError."""

    def __init__(self, context: ReplicaContext, *, wal: Wal, newest: Callable[[], StoredSnapshot | None]) -> None:
        super().__init__(context)
        self._wal = wal
        self._newest = newest
        self._timer = context.timers.timer(self._review)
        self._holds: dict[NodeId, StoredSnapshot] = {}
        """The members that get a snapshot or have not caught up after it, and that snapshot."""
        self.is_allowed = True
        """False while the node has damaged files: a snapshot must then be read back before the log is compacted."""

    def configure(self, settings: NodeSettings) -> None:
        """Apply new settings, from the next compaction on."""
        self._settings = settings

    def run_if_allowed(self) -> None:
        """Compact the log, unless the node has damaged files."""
        if self.is_allowed:
            self.run()

    def run(self, at_least: int = 0) -> None:
        """Compact the entries that the newest snapshot covers, except the trailing and held ones after `at_least`."""
        newest = self._newest()
        index = self._trailing_start(0 if newest is None else newest.index)
        for peer in self._holds:
            index = min(index, self._reached(peer))
        index = max(index, at_least)
        if index > self._node.log_snapshot_index:
            self._node.compact(index)

    def hold(self, peer: NodeId, stored: StoredSnapshot) -> None:
        """Keep the entries after a snapshot that `peer` is about to get."""
        self._holds[peer] = stored
        self._timer.set(self._clock() + self._settings.heartbeat_interval)

    def _trailing_start(self, last: int) -> int:
        """Return after which entry the trailing entries of `last` begin."""
        wal = self._wal
        start = max(last - self._settings.snapshot_trailing, self._node.log_snapshot_index)
        if start >= last:
            return start
        position = wal.position_after(last) - trailing_bytes(self._settings)
        return start + bisect_left(range(start, last), position, key=wal.position_after)

    def _reached(self, peer: NodeId) -> int:
        """Return the last entry that a member has, or will have with its snapshot."""
        return max(self._holds[peer].index, self._node.match_index_for(peer) or 0)

    def _review(self, now: float) -> None:
        ended = [peer for peer in self._holds if not self._needs_entries(peer) or not self._can_hold(peer)]
        for peer in ended:
            del self._holds[peer]
        if ended:
            self.run_if_allowed()
        if self._holds:
            self._timer.set(now + self._settings.heartbeat_interval)

    def _needs_entries(self, peer: NodeId) -> bool:
        """Return whether this node leads `peer`, which lacks its snapshot or more than the trailing entries."""
        match = self._node.match_index_for(peer)
        if match is None:
            return False
        return match < max(self._holds[peer].index, self._trailing_start(self._node.last_applied))

    def _can_hold(self, peer: NodeId) -> bool:
        wal, reached, size = self._wal, self._reached(peer), self._holds[peer].size_bytes
        if reached < self._node.log_snapshot_index:
            # The healer has compacted them.
            return False
        if wal.position_after(wal.last_index) - wal.position_after(reached) > max(HELD_BYTES, HELD_SNAPSHOTS * size):
            return False
        free, disk = wal.free_bytes(), wal.disk_bytes()
        # The next snapshot needs room too.
        return free is None or disk is None or not is_low(free - size, disk)
