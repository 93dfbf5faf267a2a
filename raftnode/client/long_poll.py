"""Requests that wait at a node until it has something to answer: how to stop them, and how to notice a dead node."""

import math
from collections.abc import Callable
from typing import Final

from raftnode.client.errors import ClientClosed
from raftnode.client.protocol import ClientProtocol
from raftnode.client.transport import Deadline, forks
from raftnode.wire.client import Answer
from raftnode.wire.common import GetStatus, StatusResult

BEATS: Final = 3
"""How often a node is asked for a sign of life before it counts as gone."""

SILENCE_S_MIN: Final = 0.1
"""The shortest silence that counts, which limits how often a node is asked."""


class LongPoll:
    """A request that waits at its node for as long as the node shows a sign of life every `silence_s` seconds.

    Another thread or a signal handler may `stop()` it: then the call ends with ClientClosed.
    """

    def __init__(self, silence_s: float) -> None:
        self.silence_s = max(silence_s, SILENCE_S_MIN)
        self.until: Deadline | None = None
        """When the caller stops waiting; None: never."""
        self.is_stopped = False
        self.is_cut_off = False
        """Whether the node where it waits knows no leader."""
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


class Pulse:
    """Asks the node of one connection for its status from time to time, while requests wait there.

    The caller runs `beat()` whenever `wait_s` is over. A node that knows no leader counts as gone too, because it is
    cut off from the others and receives no changes. Beats are counted instead of seconds, because this process itself
    may have been paused.
    """

    def __init__(self, protocol: ClientProtocol) -> None:
        self.polls: set[LongPoll] = set()
        """The requests that wait."""
        self._silence_s = math.inf
        """The shortest silence that any of these requests allows."""
        self._protocol = protocol
        self._beat_at = Deadline(0.0)
        self._in_vain = 0
        self._asked = 0
        """The id of the status request without an answer; 0: there is none."""

    @property
    def wait_s(self) -> float:
        """How long to wait for the next beat, in seconds."""
        return max(0.0, self._silence_s / BEATS - self._beat_at.elapsed)

    def begin(self, poll: LongPoll) -> bool:
        """Add a request, and return whether the next beat is earlier because of it."""
        if not self.polls:
            self._silence_s, self._in_vain = math.inf, 0
            self._beat_at = Deadline(0.0)
        self.polls.add(poll)
        is_earlier = poll.silence_s < self._silence_s
        self._silence_s = min(self._silence_s, poll.silence_s)
        return is_earlier

    def beat(self) -> None:
        """If it is time, queue a request for the status. Raises ConnectionFailed if the node is gone."""
        if self.wait_s > 0.0:
            return
        if self._in_vain == BEATS:
            reason = "no sign of life" if self._asked else "it has known no leader"
            raise self._protocol.failure(f"{reason} for {self._silence_s:g} s")
        self._in_vain += 1
        self._beat_at = Deadline(0.0)
        if not self._asked:
            self._asked = self._protocol.send(GetStatus(0))

    def takes(self, answer: Answer) -> bool:
        """Return whether this answers a request of the pulse."""
        if answer.id != self._asked:
            return False
        self._asked = 0
        is_cut_off = isinstance(answer, StatusResult) and not answer.status.leader_address
        if not is_cut_off:
            self._in_vain = 0
        for poll in self.polls:
            poll.is_cut_off = is_cut_off
        return True
