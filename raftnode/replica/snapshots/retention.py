"""Keeps the recent past on disk: an older snapshot and the log after it, from which raftctl replays any moment.

    snapshots      A           B     (b)     C    (c)  (d)   E    F
    log           |================== archive ===================|=======
                         ^ now - retain                      `keep` has E and F

A *base* is a snapshot that the log continues, or the empty state before entry 1. The oldest base, A, stays until the
next one is old enough, or the budget is exceeded. A few bases stay in between, so that little is lost then. Other
snapshots, such as those of backups, go as usual.

Raft needs none of this: it compacts its log after each snapshot, and the entries move into `storage/archive.py`. So the
past yields to a low disk, and `healing.py` discards it up to a damaged file.
"""

import math
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from datetime import datetime
from typing import Final

from raftnode.config.disk_space import spare_bytes
from raftnode.config.settings import NodeSettings
from raftnode.core.errors import StorageError
from raftnode.replica.component import Component, ReplicaContext
from raftnode.storage.filesystem import OpenFilesError
from raftnode.storage.snapshot_file import StoredSnapshot
from raftnode.storage.snapshots import SnapshotStore
from raftnode.storage.wal import Wal
from raftnode.wire.past import PastLimit

REVIEW_SECONDS: Final = 1.0
INDEXING_REST_SECONDS: Final = 0.02
URGENT_REST_SECONDS: Final = 0.002
"""The pause between two steps of indexing, if a review needs a place in the archive; the second on a low disk."""

CONFIRM_SECONDS: Final = 3600.0
"""How long a base must look too old before it counts as that. A wrong clock is usually corrected sooner."""

STEPS: Final = 4
"""Bases are apart by at least this fraction of the time, or of the budget."""

SHORT_SHARE: Final = 0.5
"""A past is reported if it was cut to less than this share of `snapshot.retain`."""


@dataclass(eq=False)
class Base:
    """The state after entry `index`."""

    index: int
    created_at: str
    stored: StoredSnapshot | None
    known_since: float
    """When this process took or found it, on the monotonic clock."""
    is_inherited: bool = False
    """Whether it was found at the start, so that only the time of day gives its whole age."""
    looks_old_since: float = math.inf
    """Since when the time of day has called it too old without a break, on the monotonic clock."""
    age_then: float = 0.0
    """Its age at `known_since`, according to the time of day; infinite if that was too early to be right."""
    position: int = -1
    """Where the log continues it, in bytes; -1: not known yet."""

    @property
    def time(self) -> float:
        """When it was created, in seconds since the epoch. An unreadable time counts as long ago."""
        try:
            return datetime.fromisoformat(self.created_at).timestamp()
        except ValueError:
            return 0.0


def count_old(bases: Sequence[Base], retain: float, now: float, time_of_day: float) -> int:
    """Return how many of the first bases are older than `retain`, and note which ones look so. `now` is monotonic.

    A base is old if a later one is. The time of day counts only for what an earlier process has left, and only once it
    has said the same for a while. A time in the future, or before that of an earlier base, says nothing.
    """
    count, latest = 0, -math.inf
    for number, base in enumerate(bases, 1):
        is_credible = base.is_inherited and latest <= base.time <= time_of_day
        latest = base.time if is_credible else latest
        looks_old = is_credible and base.time <= time_of_day - retain
        base.looks_old_since = min(base.looks_old_since, now) if looks_old else math.inf
        if now - base.known_since >= retain or now - base.looks_old_since >= min(retain, CONFIRM_SECONDS):
            count = number
    return count


def within_budget(
    bases: Sequence[Base], budget: int, seconds: float, log_bytes: Callable[[Base], int], size: Callable[[Base], int]
) -> list[Base]:
    """Return the oldest base that fits into `budget` with the archive after it, and a few later bases."""
    chosen: list[Base] = []
    room, interval = 0, seconds / STEPS
    for base in bases:
        if not chosen:
            room = budget - log_bytes(base)
        elif base.position - chosen[-1].position < budget / STEPS and abs(base.time - chosen[-1].time) < interval:
            continue
        if size(base) <= room:
            chosen.append(base)
            room -= size(base)
    return chosen


class Retention(Component):
    """Pins the snapshots of the past, and discards the rest of the archive. Any call may raise StorageError."""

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
        self._pinned: list[Base] = []
        self._budget = 0
        """How many bytes the past may take: `snapshot.retain_bytes`, or less on a low disk."""
        self.size_bytes = 0
        """How many it took at the last review."""
        self._cut_by: PastLimit | None = None
        """Why the oldest base was last given up; None: it never was."""
        self._reported: PastLimit | None = None

    @property
    def oldest(self) -> Base | None:
        """The oldest state that can be replayed."""
        return next((base for base in self._bases if base.index >= self._wal.archive.start.index), None)

    @property
    def limit(self) -> PastLimit | None:
        """Why the past is much shorter than `snapshot.retain`; None: it is not, or nothing was given up."""
        oldest = self.oldest
        if self._cut_by is None or oldest is None or not self._wal.keeps_archive:
            return None
        return self._cut_by if self._age(oldest) < SHORT_SHARE * self._settings.snapshot_retain else None

    def survives_next_snapshot(self, progress: float) -> bool:
        """Return whether the present state is expected to stay replayable after the next snapshot.

        `progress` is the share of the log between two snapshots that is written already.
        """
        if not self._wal.keeps_archive or not self._bases:
            return False
        newest, wal = self._bases[-1], self._wal
        if newest.index < wal.archive.end.index:
            # A later snapshot is damaged.
            return False
        log_bytes: float = wal.position_after(wal.last_index) - wal.position_after(newest.index)
        if 0 < progress < 1:
            log_bytes /= progress
        return log_bytes + (newest.stored.size_bytes if newest.stored else 0) < self._budget

    def start(self) -> None:
        """Find the bases on disk, after the core was restored."""
        if self._is_replayable:
            self._bases = [self._found(0, self._address_book.identity.created_at, None)]
            # A start must not depend on old snapshots. The next scrub reports them.
            with suppress(StorageError):
                for stored in reversed(self._store.intact()[0]):
                    self._bases.append(self._found(stored.index, stored.created_at, stored))
        self._wal.keeps_archive = self._is_replayable and self._settings.snapshot_retain > 0
        self._recall_limit()
        if reason := self._wal.recovery.dropped:
            self._cut_by = PastLimit.REMOVED if self._wal.recovery.damage is None else PastLimit.DAMAGE
            self._report(self._cut_by, reason)
        if self._wal.keeps_archive:
            self._pin(self._bases)
            self._budget = self._find_budget()
            # The first requests come first.
            self._timer.set(self._clock() + REVIEW_SECONDS)
        elif len(self._wal.archive):
            self._give_up()

    def _found(self, index: int, created_at: str, stored: StoredSnapshot | None) -> Base:
        base = Base(index, created_at, stored, self._clock(), is_inherited=True)
        age = self._wall_clock() - base.time
        base.age_then = age if age >= 0 else math.inf
        return base

    def _recall_limit(self) -> None:
        """Continue to report a limit that the last process has met."""
        event = self._events.newest(("storage.past_dropped", "snapshot.installed"))
        if event is not None and self._events.seconds_since(event.type) < self._settings.snapshot_retain:
            cause = event.data.get("cause")
            self._cut_by = self._reported = next((limit for limit in PastLimit if limit == cause), None)

    def configure(self, settings: NodeSettings) -> None:
        """Apply new settings."""
        if settings.snapshot_retain != self._settings.snapshot_retain:
            # A past that is short of a new time has not been cut.
            self._cut_by = None
        self._settings = settings
        self._wal.keeps_archive = self._is_replayable and settings.snapshot_retain > 0
        self._timer.set(self._clock())

    def add(self, stored: StoredSnapshot, *, is_received: bool = False) -> None:
        """Note a new snapshot, after the log was compacted."""
        if not self._is_replayable:
            return
        self._bases = [base for base in self._bases if base.index != stored.index]
        position = self._wal.position_after(stored.index)
        self._bases.append(Base(stored.index, stored.created_at, stored, self._clock(), position=position))
        self._drop_removed()
        if is_received:
            # The event of that snapshot explains why the past begins there.
            self._cut_by = None
        self._timer.set(self._review())

    def forget(self, path: str) -> None:
        """Stop using a damaged snapshot as a base."""
        oldest = self.oldest
        self._bases = [base for base in self._bases if base.stored is None or base.stored.path != path]
        self._note_cut(oldest, PastLimit.DAMAGE)

    def discard_damaged(self) -> None:
        """Take a step toward discarding the past up to the last damaged segment."""
        oldest = self.oldest
        # The log reports further damage to the healer, which calls this again.
        with suppress(StorageError):
            self._wal.discard_damaged_archive()
        self._note_cut(oldest, PastLimit.DAMAGE)

    def make_room(self) -> None:
        """Give up the past, because a write did not fit."""
        oldest = self.oldest
        self._give_up()
        self._note_cut(oldest, PastLimit.DISK)

    def _review_due(self, now: float) -> None:
        self._timer.set(self._review())

    def _review(self) -> float:
        """Keep what the settings ask for and the disk allows. Return when to do this again."""
        if not self._wal.keeps_archive:
            self._give_up()
            return math.inf
        now = self._clock()
        self._bases = [base for base in self._bases if base.index >= self._wal.archive.start.index]
        if self._is_full() or not self._bases:
            self._budget = 0
            self.make_room()
            return now + REVIEW_SECONDS
        if self._locate_bases() and self._trim():
            return now + REVIEW_SECONDS
        # The next snapshot must not remove a base that may be needed.
        self._pin([*self._pinned, self._bases[-1]])
        return now + (URGENT_REST_SECONDS if self._spare_bytes() < 0 else INDEXING_REST_SECONDS)

    def _position(self, index: int) -> int | None:
        """Return where the log continues after an entry; None: the archive needs more steps of indexing."""
        if index >= self._wal.archive.end.index:
            return self._wal.position_after(index)
        try:
            place = self._wal.archive.place(index)
        except StorageError:
            # The log has reported the damage, and the healer discards that part.
            return None
        return None if place is None else place.position

    def _locate_bases(self) -> bool:
        """Find the position of each base. Return whether all are known."""
        for base in self._bases:
            if base.position < 0:
                position = self._position(base.index)
                if position is None:
                    return False
                base.position = position
        return True

    def _trim(self) -> bool:
        """Give up what is too old or too large. Return False if that needs more steps of indexing."""
        wal, settings, oldest = self._wal, self._settings, self.oldest
        end = wal.position_after(wal.archive.end.index)
        begin = self._position(wal.archive.start.index)
        if begin is None:
            return False
        self.size_bytes = end - begin + sum(map(self._snapshot_bytes, self._pinned))
        budget = self._budget = self._find_budget()
        old = self._bases[: count_old(self._bases, settings.snapshot_retain, self._clock(), self._wall_clock())]
        # The last old base is needed to replay the time after it.
        wanted = self._bases[max(len(old) - 1, 0) :]
        chosen = within_budget(
            wanted, budget, settings.snapshot_retain, lambda base: max(end - base.position, 0), self._snapshot_bytes
        )

        start = self._archive_start(chosen, old)
        if start is None or not wal.discard_archive(start):
            return False
        # Without a pin, the store could remove a base that `oldest` still names: it counts damaged files for `keep`.
        self._pin([*chosen, *self._bases[-self._store.keep :]])

        if chosen and chosen[0] is wanted[0]:
            self._note_cut(oldest, PastLimit.CLOCK)
        elif budget < settings.snapshot_retain_bytes:
            self._note_cut(oldest, PastLimit.DISK)
        else:
            self._note_cut(oldest, PastLimit.BUDGET)
        return True

    def _archive_start(self, chosen: Sequence[Base], old: Sequence[Base]) -> int | None:
        """Return after which entry the archive should begin; None: the archive needs more steps of indexing.

        Entries before the oldest base cannot be replayed, but can be read. They stay if they fit into the budget.
        """
        archive = self._wal.archive
        if not chosen:
            return archive.end.index
        base = chosen[0]
        starts = [max(base.index - self._settings.snapshot_trailing, archive.start.index), base.index]
        if base not in old:
            # An earlier base was lost, for example to damage. The entries after that are not too old.
            starts.insert(0, archive.start.index)
        room = self._budget - sum(map(self._snapshot_bytes, chosen))
        for start in starts:
            begin = self._position(start)
            if begin is None:
                return None
            if self._wal.position_after(archive.end.index) - begin <= room:
                break
        return start

    def _snapshot_bytes(self, base: Base) -> int:
        """Return what the snapshot of a base costs. The newest snapshots stay without a past too."""
        if base.stored is None or base in self._bases[-self._settings.snapshot_keep :]:
            return 0
        return base.stored.size_bytes

    def _spare_bytes(self) -> float:
        free, size = self._wal.free_bytes(), self._wal.disk_bytes()
        if free is None or size is None:
            return math.inf
        largest = max((base.stored.size_bytes for base in self._bases if base.stored), default=0)
        return spare_bytes(free, size, largest)

    def _find_budget(self) -> int:
        return int(max(min(self._settings.snapshot_retain_bytes, self.size_bytes + self._spare_bytes()), 0))

    def _give_up(self) -> None:
        self._wal.discard_archive(self._wal.archive.end.index)
        self._pin([])
        self.size_bytes = 0

    def _pin(self, bases: Sequence[Base]) -> None:
        """Keep the snapshots of these bases, and no other old ones."""
        before, self._pinned = self._pinned, list(dict.fromkeys(bases))
        for base in self._pinned:
            if base.stored is not None:
                self._store.pin(base.stored)
        for base in before:
            if base.stored is not None:
                # Without a free descriptor, the file stays until the next snapshot.
                with suppress(OpenFilesError):
                    self._store.unpin(base.stored)
        self._drop_removed()

    def _drop_removed(self) -> None:
        kept = [*self._pinned, *self._bases[-self._store.keep :]]
        self._bases = [base for base in self._bases if base.stored is None or base in kept]

    def _age(self, base: Base) -> float:
        """Return the age of a base in seconds, also if the time of day has jumped, or was wrong at the start."""
        running = self._clock() - base.known_since
        age_then = self._wall_clock() - base.time - running
        # A negative age shows only that a clock is wrong, or was.
        return running + (min(base.age_then, age_then) if age_then >= 0 else base.age_then)

    def _note_cut(self, oldest: Base | None, cause: PastLimit) -> None:
        """Note the cause if `oldest` is gone, and record a short past once for as long as it stays short.

        If a base went because of its age, and yet the past is short, the time of day was wrong.
        """
        if not self._wal.keeps_archive:
            return
        if self.oldest is not oldest:
            self._cut_by = cause
        limit = self.limit
        if limit is None:
            self._reported = None
        elif limit is not self._reported:
            self._report(limit, limit.reason)

    def _report(self, limit: PastLimit, reason: str) -> None:
        self._reported = limit
        self._events.emit(
            "storage.past_dropped", self._node.current_term, reason=reason, cause=limit.value, setting=limit.setting
        )
