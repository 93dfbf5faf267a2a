"""The client's failure detector: decides when a connection's node has failed. It counts silence, and does no I/O.

The owner of the connection reports what it sends and receives. These are signs of life for a request:

- A transfer moves: part of a large answer arrives, the socket takes bytes that had to wait, or the node reports that
  it is receiving a request. Only that report shows progress while the request sits in buffers and proxies.
- Any other bytes arrive, unless the node's last answer was to a later request. So a request waits while the answers
  before it come in, but a node cannot hold it by answering only other requests.

A sign of life extends the `IdleDeadline`. A long poll is silent by design, so the detector asks the node for its
status while long polls wait.
"""

from __future__ import annotations

import math
import time
from typing import Final

from raftnode.client.connections.long_poll import LongPoll
from raftnode.client.connections.protocol import ClientProtocol
from raftnode.client.deadline import Deadline
from raftnode.client.errors import ConnectionFailed
from raftnode.wire.client import Answer, GetStatus, StatusResult

PROBES: Final = 3
"""How many probes in a row may bring no sign of life. They are counted because this process may have been paused."""

REUSE_SILENCE_S_MAX: Final = 1.0
"""If a node owes an answer and is silent for this long, its connection is not used again after a timeout."""


class SlowTransfer(ConnectionFailed):
    """The caller's time ended while data was moving. The node has not failed."""


class FailureDetector:
    """The signs of life on one connection."""

    def __init__(self, protocol: ClientProtocol) -> None:
        self.polls: set[LongPoll] = set()
        """The long polls that wait at the node."""
        self._protocol = protocol
        self._silent_since = 0.0
        """The time of the last sign of life, or of the first request after an idle time."""
        self._is_idle = True
        self._moved_at = -math.inf
        """When a transfer last made progress."""
        self._answered = 0
        """The id of the last answer."""
        self._poll_silence_s = math.inf
        """The shortest silence that any of the long polls allows."""
        self._probed_at = 0.0
        self._probes = 0
        """How many probes were due since the last sign of life."""
        self._probe_id = 0
        """The id of the unanswered probe; 0: there is none."""
        self._is_cut_off = False

    def on_request(self) -> None:
        """Note that a request was queued."""
        if self._is_idle:
            self._is_idle, self._silent_since = False, time.monotonic()

    def on_progress(self) -> None:
        """Note that a transfer has moved, for example because the socket took bytes that had to wait."""
        self._silent_since = self._moved_at = time.monotonic()

    def on_received(self, answers: list[Answer]) -> None:
        """Note that the protocol has received bytes, which completed these answers."""
        protocol = self._protocol
        self._silent_since, self._is_idle = time.monotonic(), not protocol.in_flight
        if protocol.is_transferring:
            self._moved_at = self._silent_since
        if answers:
            self._answered = answers[-1].id
        if self._probe_id:
            for answer in answers:
                if answer.id == self._probe_id:
                    self._on_status(answer)
        if not self._is_cut_off:
            self._probes = 0

    def extend(self, number: int, deadline: Deadline) -> bool:
        """Extend the passed deadline of a request by its last sign of life. Return whether it has time again."""
        return deadline.extend(self._moved_at if self._answered > number else self._silent_since)

    @property
    def is_transferring(self) -> bool:
        """Whether a large request or answer seems to be under way."""
        return not self._is_idle and time.monotonic() - self._moved_at < REUSE_SILENCE_S_MAX

    def failure(self, deadline: Deadline) -> ConnectionFailed:
        """Return the error for a request whose deadline has passed."""
        if self.is_transferring and time.monotonic() - self._moved_at < deadline.elapsed / 2:
            reason = (
                f"data was still being transferred after {deadline.elapsed:.1f} s; this link needs a longer timeout"
            )
            return SlowTransfer(self._protocol.address, reason, sent=True)
        return self._protocol.failure(deadline.silence())

    def is_dead(self, wait_s: float) -> bool:
        """Return whether to close the connection after the timeout of a request that may wait `wait_s` at the node.

        After a short silence it stays open: a call with a short timeout must not end other calls.
        """
        return time.monotonic() - self._silent_since >= wait_s + REUSE_SILENCE_S_MAX

    # While long polls wait.

    def add_poll(self, poll: LongPoll) -> bool:
        """Add a long poll, and return whether the next probe is earlier because of it."""
        if not self.polls:
            self._poll_silence_s, self._probed_at = math.inf, time.monotonic()
            self._probes, self._is_cut_off = 0, False
        self.polls.add(poll)
        is_earlier = poll.silence_s < self._poll_silence_s
        self._poll_silence_s = min(self._poll_silence_s, poll.silence_s)
        return is_earlier

    @property
    def probe_in_s(self) -> float:
        """After how many seconds to call `probe()`, while long polls wait."""
        return max(0.0, self._probed_at + self._poll_silence_s / PROBES - time.monotonic())

    def probe(self) -> None:
        """If it is time, queue a request for the status. Raises ConnectionFailed if the node has failed.

        A node that knows no leader has failed too, because it is cut off from the others and receives no changes.
        """
        if self.probe_in_s > 0.0:
            return
        if self._probes == PROBES:
            reason = "no sign of life" if self._probe_id else "it has had no leader"
            raise self._protocol.failure(f"{reason} for {self._poll_silence_s:g} s")
        self._probes += 1
        self._probed_at = time.monotonic()
        if not self._probe_id:
            self._probe_id = self._protocol.send(GetStatus(0))

    def _on_status(self, answer: Answer) -> None:
        self._probe_id = 0
        self._is_cut_off = isinstance(answer, StatusResult) and not answer.status.leader_address
        for poll in self.polls:
            poll.is_cut_off = self._is_cut_off
