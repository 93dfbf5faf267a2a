"""Decides whether a learner still advances: by the bytes of its snapshot, then by its lag."""

from typing import Final

from raftctl.cluster.patience import Patience
from raftctl.cluster.view import Member

TRANSFERS_MAX: Final = 3
"""How many transfers of a snapshot count as progress. A new leader or a restart may cause another transfer."""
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

    @property
    def standstill(self) -> str:
        """Why the deadline has passed."""
        if self._transfers > TRANSFERS_MAX:
            return f"it has started a snapshot {self._transfers} times"
        return f"it has not gained on the leader for {self._patience.idle_s:g} s"

    def observe(self, member: Member, commit_index: int) -> None:
        """Note the leader's latest report on the learner."""
        if member.snapshot_bytes:
            self._observe_transfer(member.snapshot_sent, member.snapshot_bytes)
        elif member.match_index:
            # The lag grows during a transfer, so each transfer starts a new measure.
            lag = max(0, commit_index - member.match_index)
            self._patience.observe(("lag", min(self._transfers, TRANSFERS_MAX)), -lag)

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
