"""Group commit: writes all staged changes with one fsync, and decides what may be sent before and after it.

The core only stages entries in the log's buffer. `sync()` then writes everything that is staged: the commands of all
clients on a leader, and the entries of all requests on a follower. No timer collects a batch. Requests that arrive
during an fsync wait in their sockets and form the next batch, so batches grow with the load, and a single write
does not wait.

    stage -> send AppendEntries -> write and fsync -> send votes and acknowledgements -> apply and answer

If the committed entries are on its disk already, a leader applies and answers them before the fsync of later ones.

What could lose an acknowledged write, and what prevents it:

- A follower acknowledges an entry and loses power. Responses wait until after the fsync, and `is_durable()` checks each
  against the log's stable index.
- A leader sends entries before its own fsync (thesis 10.2.1), and loses power. The core counts the leader toward a
  quorum only up to its stable index, so a committed entry is on a majority of disks.
- A node forgets its term or its vote in a crash, and votes or leads twice in one term. No message of a term is sent
  before `hard_state_durable`.
- A later leader replaces entries in the same turn in which they were accepted. `is_durable()` drops the
  acknowledgement for the earlier term.
- The disk is full. The node goes on, but promises nothing new: it can lead, follow and serve reads, but it takes no
  writes and acknowledges only entries that are on disk.
- The disk fails in any other way. The process ends, because a second fsync may succeed although the data is lost.
"""

from collections.abc import Callable
from typing import Final

from msgspec.structs import replace

from raftnode.core.causes import RoleCause, RoleReason
from raftnode.core.messages import AppendEntriesResponse
from raftnode.core.types import HardState
from raftnode.replica.component import Component, ReplicaContext
from raftnode.replica.stalls import StallDetector
from raftnode.storage.filesystem import NoSpaceError
from raftnode.storage.wal import LogFullError, Wal
from raftnode.wire.details import Durations
from raftnode.wire.peer import PeerResponse

DISK_FULL_RETRY_SECONDS: Final = 1.0
"""How long a node waits for free space before it tries to write again."""

SLOW_SYNC_SECONDS: Final = 1.0
"""An fsync of this length is recorded as an event: the node does nothing else, and a leader may be deposed."""

SLOW_SYNC_BLAME_SECONDS: Final = 5.0
"""For how long after a slow fsync it counts as the cause if the node loses the leadership."""

WATERMARK_SECONDS: Final = 1.0
"""How old the log's watermark may be while the log or the commit index moves."""


class Durability(Component):
    """Writes one node's log."""

    def __init__(
        self,
        context: ReplicaContext,
        *,
        storage: Wal,
        stall_detector: StallDetector,
        keep_level: Callable[[int], None] = lambda level: None,
    ) -> None:
        """`keep_level` is `DataDir.raise_level()`."""
        super().__init__(context)
        self._storage = storage
        self._keep_level = keep_level
        self._level = self._kept_level = context.address_book.identity.level
        """The feature level that this node promises to know, and the one that its identity.json has."""
        self._stall_detector = stall_detector
        self._retry_at = 0.0
        self._slow_sync = (float("-inf"), 0.0)
        self.sync_times = Durations.none()
        """Each write and fsync of the log."""
        self.recent_sync_times = RecentDurations(context.clock)
        # The timer only starts a turn, which writes again.
        self._timer = context.timers.timer(lambda now: None)
        self._watermark_timer = context.timers.timer(self._save_watermark)
        self._watermark_due = False
        self.full = False
        """Whether the last write failed because the disk was full."""
        self.on_full: Callable[[], None] = lambda: None
        """Called when a write finds the disk full for the first time."""
        self._reason = ""
        self._asked_at = float("-inf")

    @property
    def hard_state_durable(self) -> bool:
        """Whether the term and the vote are on disk. Before that, no message of this term may be sent."""
        return self._storage.hard_state_durable

    @property
    def wants_sync(self) -> bool:
        """Whether there is something to write, and it is time to try."""
        has_changes = self._storage.has_unsynced or self._level > self._kept_level
        return has_changes and not (self.full and self._clock() < self._retry_at)

    def save_hard_state(self, state: HardState) -> None:
        """Stage the term and the vote."""
        self._storage.save_hard_state(state)

    def promise_level(self, level: int) -> None:
        """Let identity.json have this feature level before any change of the log that follows is durable."""
        self._level = max(self._level, level)

    def sync(self) -> bool:
        """Write all staged changes with one fsync. Return whether all of them are durable.

        False: the disk is full, and the changes wait. Raises StorageError: the node must end.
        """
        if not self.wants_sync:
            return not self._storage.has_unsynced
        begun = self._clock()
        try:
            self._save_level()
            self._storage.sync()
        except LogFullError as error:
            self._storage.free_compacted()
            self._retry_at = self._clock() + DISK_FULL_RETRY_SECONDS
            self._timer.set(self._retry_at)
            if not self.full:
                self.full = True
                self._note_disk_full(str(error))
                self.on_full()
            return False
        self._note_duration(begun)
        if self.full:
            self.full = False
            # A short record may fit on a disk that is still full. `cannot_store` then checks it again.
            if self._storage.has_room():
                self._note_disk_full("")
        self.note_progress()
        return True

    def _save_level(self) -> None:
        """Keep the promise of `promise_level()`. Raises LogFullError if the disk is full."""
        if self._level > self._kept_level:
            try:
                self._keep_level(self._level)
            except NoSpaceError as error:
                raise LogFullError(str(error)) from error
            self._kept_level = self._level

    def _note_disk_full(self, reason: str) -> None:
        """Note why the disk accepts no entries; empty if it accepts them."""
        if reason and not self._reason:
            self._events.emit("storage.full", self._node.current_term, reason=reason)
        elif self._reason and not reason:
            self._events.emit("storage.recovered", self._node.current_term)
        self._reason = reason

    def _note_duration(self, begun: float) -> None:
        now = self._clock()
        seconds = now - begun
        if seconds >= SLOW_SYNC_SECONDS:
            # The disk may have finished long before this process ran again.
            seconds -= self._stall_detector.note_since(begun)
        self.sync_times.add(seconds)
        self.recent_sync_times.add(seconds)
        if seconds >= SLOW_SYNC_SECONDS:
            self._slow_sync = now, seconds
            self._events.emit("storage.slow", self._node.current_term, fsync_seconds=round(seconds, 1))

    def stalled(self, since: float) -> RoleReason | None:
        """Return how the disk has just held up this node; None if it has not after `since`."""
        if self.full:
            return RoleReason(RoleCause.FULL_DISK, self._reason)
        ended, seconds = self._slow_sync
        if ended < since or self._clock() - ended >= SLOW_SYNC_BLAME_SECONDS:
            return None
        return RoleReason(RoleCause.SLOW_DISK, f"an fsync took {seconds:.1f} s")

    def note_progress(self) -> None:
        """Write the log's watermark within a second, because the log or the commit index has moved."""
        if not self._watermark_due:
            self._watermark_due = True
            self._watermark_timer.set(self._clock() + WATERMARK_SECONDS)

    def _save_watermark(self, now: float) -> None:
        self._watermark_due = False
        self._events.save()
        if not self._storage.save_watermark():
            self.note_progress()

    @property
    def cannot_store(self) -> str:
        """Why no entry can be stored now: the last write did not fit, or the disk reports that it is full.

        Empty: no reason is known. The disk is checked once in DISK_FULL_RETRY_SECONDS.
        """
        now = self._clock()
        if not self.full and now >= self._asked_at + DISK_FULL_RETRY_SECONDS:
            self._asked_at = now
            self._note_disk_full("" if self._storage.has_room() else "no space is left on its disk")
        return self._reason

    def cap_ack_to_stable(self, response: PeerResponse) -> PeerResponse:
        """Return `response`. If the disk is full, it acknowledges only entries on disk, and gives the reason.

        Without it, a node with a full disk would be silent, and its leader could not tell it from a dead node.
        """
        if not isinstance(response, AppendEntriesResponse) or not (reason := self.cannot_store):
            return response
        has = min(response.last_log_index, self._storage.stable_index) if response.success else response.last_log_index
        return replace(response, last_log_index=has, cannot_store=reason)

    def is_durable(self, response: PeerResponse) -> bool:
        """Return whether everything that `response` promises is on the disk. A node with a full disk promises no vote.

        A later request in the same turn may have replaced the entries. Only a leader of a later term does this, so no
        acknowledgement of an earlier term is sent.
        """
        storage, promised = self._storage, response.promised_index
        if not storage.hard_state_durable:
            return False
        if promised is None:
            return not storage.has_unsynced
        return promised <= storage.stable_index and response.term >= storage.load_hard_state().current_term


SYNC_TIMES_WINDOW_S: Final = 10.0
"""Durations are forgotten after this time, at the latest after twice this time."""


class RecentDurations:
    """Counts the durations of the last SYNC_TIMES_WINDOW_S seconds, or up to twice as long."""

    def __init__(self, clock: Callable[[], float]) -> None:
        self._clock = clock
        self._began = clock()
        self._before = Durations.none()
        self._now = Durations.none()

    def add(self, seconds: float) -> None:
        """Count one duration, which ends now."""
        self._forget()
        self._now.add(seconds)

    def total(self) -> Durations:
        """Return the recent durations."""
        self._forget()
        before, now = self._before, self._now
        counts = [one + other for one, other in zip(before.counts, now.counts, strict=True)]
        return Durations(counts, before.sum_us + now.sum_us, max(before.max_us, now.max_us))

    def _forget(self) -> None:
        age = self._clock() - self._began
        if age >= SYNC_TIMES_WINDOW_S:
            self._before = self._now if age < 2 * SYNC_TIMES_WINDOW_S else Durations.none()
            self._now = Durations.none()
            self._began += age
