"""Keeps the recent past on disk: an older snapshot and the log after it, from which raftctl replays any moment.

    snapshots      A           B     (b)     C    (c)  (d)   E    F
    log            |==============================================|======
                         ^ now - retain                      `keep` has E and F

A *base* is a snapshot that the log continues, or the empty state before entry 1. The oldest base, A, stays until the
next one is old enough, or the budget is exceeded. A few bases stay in between, so that little is lost then. Other
snapshots, such as those of backups, go as usual.

Raft needs none of this. So it is given up if the disk runs low, and `healing.py` discards it like any damaged file.
"""

from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from datetime import datetime
from typing import Final

from raftnode.config.settings import NodeSettings
from raftnode.core.errors import StorageError
from raftnode.core.types import INDEX_MAX
from raftnode.replica.component import Component, ReplicaContext
from raftnode.storage.filesystem import OpenFilesError
from raftnode.storage.snapshot_file import StoredSnapshot
from raftnode.storage.snapshots import SnapshotStore
from raftnode.storage.wal import Wal

REVIEW_SECONDS: Final = 1.0
STEPS: Final = 4
"""Bases are apart by at least this fraction of the time, or of the budget."""

FREE_BYTES_MIN: Final = 256 << 20
"""The disk runs low if it has less free space than this and two more snapshots."""

ENTRY_BYTES_MIN: Final = 1024
BATCH_BYTES_MIN: Final = 4096
"""The least that entries and batches count. A start reads them all, so the budget must also bound their number."""


@dataclass(frozen=True)
class Base:
    """The state after entry `index`. `position` grows by the counted bytes of the log from one base to the next."""

    index: int
    created_at: str
    position: int
    stored: StoredSnapshot | None

    @property
    def time(self) -> float:
        """When it was created, in seconds since the epoch. An unreadable time counts as long ago."""
        try:
            return datetime.fromisoformat(self.created_at).timestamp()
        except ValueError:
            return 0.0


def bases_to_retain(bases: list[Base], now: float, settings: NodeSettings) -> list[Base]:
    """Return the bases that reach back as far as the settings ask and allow. Both lists begin with the oldest."""
    seconds, budget = settings.snapshot_retain, settings.snapshot_retain_bytes
    kept_anyway = bases[-settings.snapshot_keep :]

    def size(base: Base) -> int:
        return 0 if base.stored is None or base in kept_anyway else base.stored.size_bytes

    chosen: list[Base] = []
    room = 0
    for base, following in zip(bases, [*bases[1:], None], strict=True):
        if not chosen:
            room = budget - (bases[-1].position - base.position)
            # The present base must be old too, because the clock may have gone backwards.
            is_wanted = following is None or max(base.time, following.time) > now - seconds
        else:
            last = chosen[-1]
            is_wanted = base.time - last.time >= seconds / STEPS or base.position - last.position >= budget / STEPS
        if is_wanted and size(base) <= room:
            chosen.append(base)
            room -= size(base)
    return chosen


class Retention(Component):
    """Pins the snapshots of the past, and says how far the log may be compacted. Any call may raise StorageError."""

    def __init__(
        self,
        context: ReplicaContext,
        *,
        wal: Wal,
        store: SnapshotStore,
        is_replayable: bool,
        is_full: Callable[[], bool],
    ) -> None:
        """`is_replayable`: raftctl can run the machine. `is_full` says whether the log has found the disk full."""
        super().__init__(context)
        self._wal = wal
        self._store = store
        self._is_replayable = is_replayable
        self._is_full = is_full
        self._timer = context.timers.timer(self._review_due)
        self._bases: list[Base] = []
        self._retained: list[Base] = []
        self.on_released: Callable[[], None] = lambda: None
        """Called if `needed_after` has grown between two snapshots."""

    @property
    def needed_after(self) -> int:
        """The index after which the past needs the log."""
        return self._retained[0].index if self._retained else INDEX_MAX

    @property
    def is_active(self) -> bool:
        """Whether the past is kept beyond the next snapshot, as far as the budget allows."""
        newest = self._bases[-1].stored if self._bases else None
        return bool(self._retained) and self._settings.snapshot_retain_bytes > (newest.size_bytes if newest else 0)

    @property
    def oldest(self) -> Base | None:
        """The oldest state that can be replayed."""
        return next((base for base in self._bases if base.index >= self._node.log_snapshot_index), None)

    def start(self) -> None:
        """Find the bases on disk, after the core was restored."""
        if dropped := self._wal.recovery.dropped:
            self._report(dropped)
        if not self._is_replayable:
            return
        self._bases = [Base(0, self._address_book.identity.created_at, 0, None)]
        # A start must not depend on old snapshots. The next scrub reports them.
        with suppress(StorageError):
            for stored in reversed(self._store.intact()[0]):
                self._append(stored)
        if self._settings.snapshot_retain:
            self._retain(list(self._bases))
            self._timer.set(self._clock())

    def configure(self, settings: NodeSettings) -> None:
        """Apply new settings."""
        self._settings = settings
        self._timer.set(self._clock())

    def add(self, stored: StoredSnapshot) -> None:
        """Note a new snapshot, before the log is compacted."""
        if self._is_replayable:
            self.forget(stored.path)
            self._append(stored)
            self._drop_removed()
            self._review()

    def forget(self, path: str) -> None:
        """Stop using a damaged snapshot as a base."""
        self._bases = [base for base in self._bases if base.stored is None or base.stored.path != path]

    def make_room(self) -> None:
        """Give up the past, because a write did not fit."""
        if self._give_up("the disk is full"):
            self.on_released()

    def _append(self, stored: StoredSnapshot) -> None:
        position = 0
        if self._bases:
            last = self._bases[-1]
            sizes = self._wal.batch_sizes(last.index + 1, stored.index)
            least = max(len(sizes) * BATCH_BYTES_MIN, (stored.index - last.index) * ENTRY_BYTES_MIN)
            position = last.position + max(sum(sizes), least)
        self._bases.append(Base(stored.index, stored.created_at, position, stored))

    def _review_due(self, now: float) -> None:
        before = self.needed_after
        self._review()
        if self.needed_after > before:
            self.on_released()
        if self._settings.snapshot_retain and self._is_replayable:
            if self._is_full():
                self._wal.free_compacted()
            self._timer.set(now + REVIEW_SECONDS)

    def _review(self) -> None:
        self._bases = [base for base in self._bases if base.index >= self._node.log_snapshot_index]
        if not self._settings.snapshot_retain or not self._bases:
            self._retain([])
        elif self._is_full() or self._is_low():
            self._give_up("the disk has little free space")
        else:
            self._retain(bases_to_retain(self._bases, self._wall_clock(), self._settings))

    def _is_low(self) -> bool:
        free, newest = self._wal.free_bytes(), self._bases[-1].stored
        return free is not None and free < FREE_BYTES_MIN + (2 * newest.size_bytes if newest else 0)

    def _give_up(self, reason: str) -> bool:
        """Retain nothing. Return whether that shortens the log."""
        newest = self._bases[-1].index if self._bases else 0
        shortens = (
            self.needed_after < newest and self._node.log_snapshot_index < newest - self._settings.snapshot_trailing
        )
        self._retain([])
        if shortens:
            self._report(reason)
        return shortens

    def _retain(self, bases: list[Base]) -> None:
        before, self._retained = self._retained, bases
        for base in bases:
            if base.stored is not None:
                self._store.pin(base.stored)
        for base in before:
            if base.stored is not None:
                # Without a free descriptor, the file stays until the next snapshot.
                with suppress(OpenFilesError):
                    self._store.unpin(base.stored)
        self._drop_removed()

    def _drop_removed(self) -> None:
        kept = [*self._retained, *self._bases[-self._store.keep :]]
        self._bases = [base for base in self._bases if base.stored is None or base in kept]

    def _report(self, reason: str) -> None:
        self._events.emit("storage.past_dropped", self._node.current_term, reason=reason)
