"""Heals a running node whose log or snapshots are damaged on disk, so that it can start again.

The state machine in memory is intact, so a snapshot of it can replace the damaged data:

    segment 7          segment 8          segment 9
    [................] [....X...........] [head|...]
                            ^ damage    ^ 1. begin a new segment, if the damaged one is the newest
                                          2. take a snapshot of the segment's last entry, or of a later one
                                          3. read the snapshot back from the disk
                                          4. compact to that last entry, which removes segments 7 and 8

The last entries of the segment may not be committed yet, and a commit may need a follower that needs the damaged
entries. So the log is also compacted to an earlier entry, if that is the last applied one: the follower then gets the
snapshot. The segment stays until a snapshot covers all of its entries.

A segment of the archive needs only the last two steps, and costs only the past before it.

A crash before the second step loses nothing, but leaves the damaged file, so the node refuses to start. An orderly stop
waits for the healing. Damaged entries that are neither applied nor in memory cannot be healed: the node stops when it
needs them.
"""

from collections.abc import Iterator
from typing import Final, NamedTuple

from raftnode.core.errors import StorageError
from raftnode.replica.component import Component, ReplicaContext
from raftnode.replica.snapshots.scheduler import Snapshots
from raftnode.replica.snapshots.scrubbing import Scrubber
from raftnode.replica.snapshots.snapshot_transfer import verify_step
from raftnode.storage.segment import damage_summary
from raftnode.storage.snapshot_file import SnapshotDamaged, StoredSnapshot
from raftnode.storage.snapshots import SnapshotStore
from raftnode.storage.wal import Wal

LOG: Final = "log"
SNAPSHOT: Final = "snapshot"


class Damage(NamedTuple):
    """A damaged file. `kind` is LOG or SNAPSHOT."""

    kind: str
    reason: str
    found_at: float


class Healer(Component):
    """Records each damaged file, and replaces it. It takes a step every heartbeat interval until none is left."""

    def __init__(
        self, context: ReplicaContext, *, wal: Wal, store: SnapshotStore, snapshots: Snapshots, scrubber: Scrubber
    ) -> None:
        super().__init__(context)
        self._wal = wal
        self._store = store
        self._snapshots = snapshots
        self._scrubber = scrubber
        self._timer = context.timers.timer(self._step)
        self.damage: dict[str, Damage] = {}
        """The files that are not healed yet, by path."""
        self._reading: StoredSnapshot | None = None
        """The snapshot that is being read back, or was."""
        self._unread: Iterator[int] = iter(())
        self._bad_snapshots = 0
        """How many snapshots failed to read back since the damage was found."""
        wal.on_damaged = lambda path, error: self._record(LOG, path, error)
        snapshots.on_damaged = lambda path, error: self._record(SNAPSHOT, path, error)

    @property
    def damaged_files(self) -> dict[str, str]:
        """The reason for each damaged file that the next start would need, by path."""
        return {path: damage.reason for path, damage in self.damage.items() if self._is_needed(path, damage)}

    def _is_needed(self, path: str, damage: Damage) -> bool:
        if damage.kind == LOG:
            return not self._wal.is_archived(path)
        newest = self._snapshots.newest
        return newest is not None and path == newest.path

    def read_failed(self, error: StorageError) -> None:
        """Look for the damage that made a client's request fail. The log has already reported its own."""
        if isinstance(error, SnapshotDamaged):
            self._snapshots.found_damaged(error.file, error)
        self._scrubber.request()

    def _record(self, kind: str, path: str, error: StorageError) -> None:
        is_new = path not in self.damage
        if is_new or (self._reading is not None and self._reading.path == path):
            # An earlier read proves nothing about a disk that has failed since.
            self._reading = None
        if is_new:
            reason = damage_summary(error)
            self.damage[path] = Damage(kind, reason, self._clock())
            self._events.emit("storage.damaged", self._node.current_term, file=path, kind=kind, reason=reason)
            self._snapshots.compaction.is_allowed = False
            self._scrubber.request()
            self._timer.set(self._clock())

    def _step(self, now: float) -> None:
        self._wal.retire_damaged()
        snapshots = self._snapshots
        index = min(self._wal.damage_ends_at, self._node.last_applied)
        is_reading = False
        if not snapshots.has_intact(index):
            snapshots.take_if_allowed()
        elif snapshots.newest is not None and not self._read_back(snapshots.newest):
            is_reading = self._reading is not None
        else:
            # The next turn writes this, and removes the segments.
            snapshots.compaction.run(at_least=index)
            snapshots.retention.discard_damaged()
            self._finish(now)
        if self.damage:
            self._timer.set(now if is_reading else now + self._settings.heartbeat_interval)

    def _read_back(self, stored: StoredSnapshot) -> bool:
        """Read more of the newest snapshot. Return whether all of it was read and is intact."""
        if stored != self._reading:
            self._reading, self._unread = stored, self._store.scrub(stored.path)
        try:
            return verify_step(self._unread, self._clock)
        except StorageError as error:
            self._reading = None
            self._snapshots.found_damaged(stored.path, error)
            self._bad_snapshots += 1
            if self._bad_snapshots > 1:
                self._snapshots.back_off()
        return False

    def _finish(self, now: float) -> None:
        """Remove the damaged snapshots, and record each file that is gone."""
        self._store.remove_distrusted()
        newest = self._snapshots.newest
        for path, damage in list(self.damage.items()):
            if not self._wal.is_damaged(path):
                del self.damage[path]
                self._events.emit(
                    "storage.healed",
                    self._node.current_term,
                    file=path,
                    kind=damage.kind,
                    snapshot_index=0 if newest is None else newest.index,
                    seconds=round(now - damage.found_at, 1),
                )
        if not self.damage:
            self._bad_snapshots = 0
            self._snapshots.compaction.is_allowed = True
