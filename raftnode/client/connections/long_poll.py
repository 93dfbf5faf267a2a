"""Requests that wait at a node until it has something to answer, and how to stop them."""

import math
import time
from collections.abc import Callable
from typing import Final

from raftnode.client.connections.staleness import Staleness
from raftnode.client.deadline import Deadline
from raftnode.client.errors import ClientClosed
from raftnode.client.forks import forks
from raftnode.wire.progress import CURRENT_S

SILENCE_S_MIN: Final = 0.1
"""The shortest silence that counts, which limits how often a node is asked."""

NO_LEADER: Final = "no node that answers knows a leader"


class LongPoll:
    """A request that waits at its node for as long as the node shows a sign of life every `silence_s` seconds.

    Another thread or a signal handler may `stop()` it: then the call ends with ClientClosed.
    """

    def __init__(self, silence_s: float, staleness: Staleness | None = None) -> None:
        self.staleness = staleness or Staleness()
        self.silence_s = max(silence_s, SILENCE_S_MIN)
        self.due: Deadline | None = None
        """When the answer should arrive; None: at any time."""
        self.until: Deadline | None = None
        """When the caller stops waiting; None: never."""
        self.is_stopped = False
        self.trouble = ""
        """Why the node on its connection gets no changes, according to that node; "": it has named no reason."""
        self.current_at = -math.inf
        """When that node was last current, according to its reports."""
        self.give_proof: Callable[[Staleness], None] = lambda _: None
        """The `FailureDetector.give_proof` of its connection."""
        self._interrupt: Callable[[], object] = _nothing
        """Ends the wait for the present answer."""
        self._forks = forks()

    def begin(self, interrupt: Callable[[], object]) -> None:
        """Set the function that interrupts this wait. Raises ClientClosed if the request was already stopped."""
        self._interrupt, self._forks = interrupt, forks()
        if self.is_stopped:
            raise ClientClosed

    @property
    def is_waiting(self) -> bool:
        """Whether a node has the request, and has nothing to answer yet."""
        return self._interrupt is not _nothing

    @property
    def has_run_out(self) -> bool:
        """Whether the caller's time has ended at a node that is current. Its answer may only be late."""
        return self.until is not None and self.until.passed and time.monotonic() < self.current_at + CURRENT_S

    def note_trouble(self, trouble: str) -> None:
        """Replace `trouble`. The watch stays in doubt after the trouble's end, until it is known to be current."""
        self.trouble = trouble
        if trouble:
            self.staleness.on_trouble(trouble)

    def note_leader(self, *, is_known: bool) -> None:
        """Note whether any node knows a leader. Other trouble stays, because a balancer may lead to the same node."""
        if not is_known:
            self.note_trouble(NO_LEADER)
        elif self.trouble == NO_LEADER:
            self.trouble = ""

    def end(self) -> None:
        """Forget the function, because the connection may serve other requests now."""
        self._interrupt = _nothing

    def stop(self) -> None:
        """End the request, and every further try of it."""
        self.is_stopped = True
        if self._forks == forks():
            self._interrupt()

    def deadline(self, seconds: float) -> Deadline:
        """Return a deadline that also passes when the request is stopped."""
        return _UntilStopped(seconds, self)


class _UntilStopped(Deadline):
    def __init__(self, seconds: float, poll: LongPoll) -> None:
        super().__init__(seconds)
        self._poll = poll

    def remaining(self) -> float:
        return 0.0 if self._poll.is_stopped else super().remaining()


def _nothing() -> None:
    pass
