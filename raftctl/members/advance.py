"""Decides whether a learner still advances: by the bytes of its snapshot, then by its lag."""

from typing import Final

from raftctl.cluster.patience import Patience
from raftctl.cluster.view import Member, View

TRANSFERS_MAX: Final = 3
"""How many transfers of a snapshot count as progress. A new leader or a restart may cause another transfer."""
BURSTS_MAX: Final = 3
"""How often a lag that falls from a higher level counts as progress. Endless bursts must end the wait."""
TAIL_BYTES: Final = 8 << 20
"""This near the end of a snapshot, the learner may already be loading it."""
LOAD_BYTES_PER_S: Final = 1 << 20
"""Loading has no measure, so its limit assumes a very slow machine."""


class Advance:
    """Moves a deadline while one learner catches up."""

    def __init__(self, patience: Patience) -> None:
        self._patience = patience
        self._transfers = 0
        self._sent = 0
        self._size = 0
        self._counted_size = 0
        self._bursts = 0
        self._first_commit_index = 0
        self._match_index = 0
        self._lag_at_match = 0
        """The lag when `_match_index` last changed: in bytes if the leader reports them, else in entries."""

    @property
    def standstill(self) -> str:
        """Why the deadline has passed."""
        if self._transfers > TRANSFERS_MAX:
            return f"it has started a snapshot {self._transfers} times"
        return f"it has not gained on the leader for {self._patience.idle_s:g} s"

    def observe(self, view: View, member: Member) -> None:
        """Note the leader's latest report on the learner."""
        self._first_commit_index = self._first_commit_index or view.commit_index
        if member.snapshot_bytes:
            self._observe_transfer(member.snapshot_sent, member.snapshot_bytes)
        elif member.match_index:
            self._observe_log(member.match_index, view.commit_index, _lag_bytes(view, member))

    def _observe_log(self, match_index: int, commit_index: int, lag_bytes: int | None) -> None:
        lag_entries = max(0, commit_index - match_index)
        if match_index != self._match_index:
            self._match_index = match_index
            self._count_burst(lag_entries if lag_bytes is None else lag_bytes)
        # The lag grows during a transfer or a burst of writes, so each of them starts a new measure.
        stage = (min(self._transfers, TRANSFERS_MAX), self._bursts)
        self._patience.observe(("entries", stage), -lag_entries)
        # Behind large entries, a learner gains although it lacks ever more entries.
        if lag_bytes is not None:
            self._patience.observe(("bytes", stage), -lag_bytes)
        else:
            # Without sizes, the entries that it lacked at first count, because their number is fixed.
            self._patience.observe("backlog", min(match_index, self._first_commit_index))

    def _count_burst(self, lag: int) -> None:
        """Count a burst if the lag falls, but has not reached a new low for half of the limit."""
        is_late = self._patience.remaining() < self._patience.idle_s / 2
        if is_late and lag < self._lag_at_match and self._bursts < BURSTS_MAX:
            self._bursts += 1
        self._lag_at_match = lag

    def _observe_transfer(self, sent: int, size: int) -> None:
        # A transfer that resumes reports 0 until the learner answers.
        if not sent or (sent, size) == (self._sent, self._size):
            return
        if size != self._size or sent < self._sent:
            self._transfers += 1
        self._sent, self._size = sent, size
        if self._transfers > TRANSFERS_MAX:
            if size == self._counted_size:
                # The same snapshot again: only getting further than before is progress.
                self._patience.observe(("sent", TRANSFERS_MAX), sent)
            return
        self._counted_size = size
        self._patience.observe(("sent", self._transfers), sent)
        if size - sent <= TAIL_BYTES:
            self._patience.allow(self._patience.idle_s + size / LOAD_BYTES_PER_S)


def _lag_bytes(view: View, member: Member) -> int | None:
    """Return how many bytes of the log a learner lacks, or None if the leader does not report that."""
    if view.leader is None:
        return None
    return next((listed.lag_bytes for listed in view.leader.members if listed.id == member.id), None)
