"""Measures the distance to the nodes, and decides how much of a caller's time an answer needs. It does no I/O.

A node ends the wait of a watch one round trip early, so that its answer arrives at the caller's deadline:

    | search, handshake | request --> | the node waits for a change | <-- answer | slack |
                                                                             deadline
"""

import math
from typing import Final

from msgspec.structs import replace

from raftnode.client.connections.dialer import DIAL_S
from raftnode.client.deadline import Deadline
from raftnode.wire.client import Watch

ANSWER_SLACK_S: Final = 0.05
"""How much later than expected an answer may arrive."""

SAMPLES: Final = 3
"""The shortest of this many answers counts, because a node may be slow, and an answer may lie unread in the pool."""


class RoundTrips:
    """The round trip to each node. Threads need no lock, because a lost update leaves an older sample."""

    def __init__(self) -> None:
        self.latest_s = 0.0
        """The round trip to the node that was measured last, or 0 before the first answer."""
        self._samples: dict[int, tuple[float, ...]] = {}

    def on_answer(self, node_id: int, took_s: float) -> None:
        """Note how long a request took that a node answers at once, on an open connection."""
        samples = (*self._samples.get(node_id, ()), min(took_s, DIAL_S))[-SAMPLES:]
        self._samples[node_id], self.latest_s = samples, min(samples)

    @property
    def answer_s(self) -> float:
        """The least time that a request needs."""
        return self.latest_s + ANSWER_SLACK_S

    def limit_s(self, deadline: Deadline, *, has_failed: bool) -> float:
        """Return how long a watch waits for an answer that is due at the deadline, or after one round trip.

        A long route has more jitter. That margin ends after a failure, or it would add up over the steps of a watch,
        and delay the error for a frozen node.
        """
        jitter_s = 0.0 if has_failed else self.latest_s / 2
        return max(deadline.remaining() + ANSWER_SLACK_S, self.answer_s) + jitter_s

    def is_too_near(self, deadline: Deadline) -> bool:
        """Return whether another request would reach the node only after the deadline."""
        return deadline.remaining() < self.latest_s / 2

    def shortened(self, request: Watch, node_id: int, deadline: Deadline) -> Watch:
        """Return the request to send to a node now, so that its answer arrives at the deadline."""
        round_trip_s = min(self._samples.get(node_id, ()), default=self.latest_s)
        left_ms = math.ceil(min(max(deadline.remaining() - round_trip_s, 0.0) * 1000, request.hold_ms))
        # Any hold asks for progress reports, which spare short steps the comparisons of the nodes.
        hold_ms = max(left_ms, 1)
        return replace(request, wait_ms=min(request.wait_ms, left_ms), hold_ms=hold_ms)
