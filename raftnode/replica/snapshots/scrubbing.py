"""Reads the log and the snapshots slowly in the background, to find damage while the node can still heal it.

A running node rarely reads what it has written. Without a scrub, damage would stay hidden until the next start.
"""

from collections.abc import Iterator
from typing import Final

from raftnode.config.settings import NodeSettings
from raftnode.core.errors import StorageError
from raftnode.replica.component import Component, ReplicaContext
from raftnode.replica.snapshots.scheduler import BUSY_SHARE, Snapshots
from raftnode.replica.snapshots.snapshot_transfer import STEP_SECONDS
from raftnode.replica.timers import NEVER
from raftnode.storage.filesystem import MissingFileError, OpenFilesError
from raftnode.storage.snapshots import SnapshotStore
from raftnode.storage.wal import Wal

STEP_BYTES: Final = 256 * 1024
"""A step ends after this many bytes, or after STEP_SECONDS."""

EXTRA_SCRUB_SECONDS: Final = 60.0
"""Failed reads start at most one scrub in this time."""


class Scrubber(Component):
    """Checks every file once in `storage.scrub_interval`, at `storage.scrub_rate`. `healing.py` acts on the damage.

    The interval continues across restarts, from the last scrub in the node's events.
    """

    def __init__(self, context: ReplicaContext, *, wal: Wal, store: SnapshotStore, snapshots: Snapshots) -> None:
        super().__init__(context)
        self._wal = wal
        self._store = store
        self._snapshots = snapshots
        self._timer = context.timers.timer(self._step)
        self._began = context.clock() - min(
            self._events.seconds_since("storage.scrubbed"), self._settings.scrub_interval
        )
        """When the last scrub began."""
        self._unread: Iterator[int] | None = None
        """The rest of the scrub that is under way, as sizes in bytes."""
        self._is_requested = False
        self._next_extra = float("-inf")
        """The earliest time for a scrub that was requested."""
        self._timer.set(self._due)

    @property
    def _due(self) -> float:
        """When the next scrub begins."""
        if not self._settings.scrub_interval:
            return NEVER
        return min(self._began + self._settings.scrub_interval, self._next_extra if self._is_requested else NEVER)

    def configure(self, settings: NodeSettings) -> None:
        """Apply new settings, and scrub at once, so that an operator can ask for a scrub with a reload."""
        self._settings = settings
        if not settings.scrub_interval:
            self._unread = None
        self._next_extra = float("-inf")
        self.request()

    def request(self) -> None:
        """Begin an extra scrub soon. A disk that damaged one file may have damaged more."""
        self._is_requested = True
        if self._unread is None:
            self._timer.set(self._due)

    def _step(self, now: float) -> None:
        if self._unread is None and now >= self._due:
            if self._is_requested:
                self._is_requested, self._next_extra = False, now + EXTRA_SCRUB_SECONDS
            self._began, self._unread = now, self._scrub()
        began, read = self._clock(), 0
        for size in self._unread or ():
            read += size
            if read >= STEP_BYTES or self._clock() >= began + STEP_SECONDS:
                seconds = max(read / self._settings.scrub_rate, (self._clock() - began) / BUSY_SHARE)
                self._timer.set(began + seconds)
                return
        self._unread = None
        self._timer.set(self._due)

    def _scrub(self) -> Iterator[int]:
        """Read all files, and yield the size of each part."""
        # The log reports its own damage.
        scrubs = [self._wal.scrub(number) for number in self._wal.segment_numbers()]
        try:
            # Old snapshots come first. If a restart ends the scrub, the start reads the newest one and the log.
            scrubs[:0] = map(self._scrub_snapshot, reversed(self._store.paths()))
        except StorageError:
            # The directory cannot be read now, which proves nothing about its files.
            self._is_requested = True
        total = damaged = 0
        for scrub in scrubs:
            try:
                for size in scrub:
                    total += size
                    yield size
            except StorageError:
                damaged += 1
        seconds = round(self._clock() - self._began, 1)
        self._events.emit(
            "storage.scrubbed",
            self._node.current_term,
            files=len(scrubs),
            bytes=total,
            seconds=seconds,
            damaged=damaged,
        )

    def _scrub_snapshot(self, path: str) -> Iterator[int]:
        try:
            yield from self._store.scrub(path)
        except MissingFileError, OpenFilesError:
            # Neither is damage: a newer snapshot has replaced the file, or it cannot be opened now.
            return
        except StorageError as error:
            self._snapshots.found_damaged(path, error)
            raise
