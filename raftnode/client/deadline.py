"""The time limits of calls and of their tries, and how the client's timers fit together.

A call:

    |<------------------------ the call's timeout: TIMEOUT_S ------------------------->|
    | permit | dial <= 1 s | try: until ATTEMPT_S of silence | backoff | next try ...  |

Each time a write meets silence, its limit doubles, because every retry adds load. Near the deadline, a try gets half of
the remaining time, but at least a round trip (connections/round_trips.py). The node's `limits.request_timeout` is
independent of these limits: a call that has timed out here can still commit.

A connection outlasts its try (connections/liveness.py):

    | dial <= 1 s |<----- the next tries continue its handshake, until PATIENCE_S ----->|
    | silent try  | suspect: it gets a ping, and the next try takes another connection  |

An outage, across all calls and watches of a client (backoff.py). Each | is a round that asks the nodes for a leader:

    |<-- ORDINARY_ELECTION_S -->|
    | | | | | | | | | | | | | | |  |    |        |<- PAUSE_S_MAX ->|        a survivor names a leader: try it at once

The first part is skipped if half of the voters refuse connections. A lease that ends soon shortens the pauses.

A watch, in seconds after its node's last progress report. Each report begins this again:

                       0          1 PROGRESS_S    2 CURRENT_S           3                        4
    the node           reports    is due          answers held watches
    watches/lag.py                                compares the nodes    moves, or sets `failure`
    HeldDeadline                                                        leaves a silent node
    failure detector                              probes                probes                   closes the connection

The last row is for the default SILENCE_S. Without reports, the comparisons and the probes come once a second.
"""

import time
from typing import Final

TIMEOUT_S: Final = 5.0
"""How long a client's call may take, by default. It leaves time for one silent node and an election."""

RETRY_DELAY_S: Final = 0.05
"""How long a client waits before it asks again."""

TRY_S_MIN: Final = 0.5
"""The least time for one try, unless the deadline comes first: an fsync can delay an answer."""


class Deadline:
    """The moment `at` on the monotonic clock. `seconds` is how far away it was when it was set."""

    __slots__ = ("at", "seconds")

    def __init__(self, seconds: float) -> None:
        self.seconds = seconds
        self.at = time.monotonic() + seconds

    def remaining(self) -> float:
        """Return the seconds that are left; 0 when it has passed."""
        left = self.at - time.monotonic()
        return left if left > 0 else 0.0

    @property
    def elapsed(self) -> float:
        """The seconds since it was set."""
        return time.monotonic() - self.at + self.seconds

    def silence(self, missing: str = "answer") -> str:
        """Return text that says how long nothing arrived. The last try may have begun when no time was left."""
        return f"no {missing} " + (f"in {self.elapsed:.1f} s" if self.elapsed >= 0.1 else "before the timeout")

    def silence_after_connect(self) -> str:
        """Return the same for a node that accepted the connection. The system accepts even for a stopped process."""
        return f"{self.silence()}; it accepts connections, but may hang or be stopped"

    @property
    def passed(self) -> bool:
        return self.remaining() <= 0

    def capped(self, seconds: float) -> Deadline:
        """Return a deadline in `seconds`, or this one if it comes first."""
        return Deadline(min(seconds, self.remaining()))

    def for_one_try(self, seconds: float) -> Deadline:
        """Return a deadline in `seconds`, or earlier to leave half of the remaining time for another try."""
        return Deadline(self._share(seconds))

    def idle_limit(self, seconds: float, least_s: float = 0.0) -> IdleDeadline:
        """Return the same as `for_one_try`, but count only the node's silence, and allow at least `least_s` of it."""
        share_s = self._share(seconds)
        return IdleDeadline(share_s if share_s > least_s else least_s, self)

    def _share(self, seconds: float) -> float:
        left = self.remaining()
        # Nearly every call has time for two tries.
        return seconds if left >= 2 * seconds else min(seconds, left, max(left / 2, TRY_S_MIN))

    def extend(self, alive_at: float) -> bool:
        """Note the node's last sign of life, and return whether time is left. Only an `IdleDeadline` moves."""
        return False

    def pause(self, seconds: float = RETRY_DELAY_S) -> bool:
        """Sleep, but not past the deadline. Returns whether time is left."""
        time.sleep(min(seconds, self.remaining()))
        return not self.passed


class IdleDeadline(Deadline):
    """The deadline of one try: it passes after `silence_s` without a sign of life, or at `limit`."""

    __slots__ = ("_limit", "_silence_s")

    def __init__(self, silence_s: float, limit: Deadline) -> None:
        self._silence_s = self.seconds = silence_s
        self._limit = limit
        self.at = time.monotonic() + silence_s
        if limit.at < self.at:
            self._move(limit.at)

    def extend(self, alive_at: float) -> bool:
        if self._limit.passed:
            return False
        self._move(max(self.at, min(alive_at + self._silence_s, self._limit.at)))
        return not self.passed

    def _move(self, at: float) -> None:
        self.seconds += at - self.at
        self.at = at


class HeldDeadline(IdleDeadline):
    """The deadline of a watch that its node may hold for `extra_s` longer. Only it is extended by progress reports."""

    __slots__ = ("_reports_count_until",)

    def __init__(self, silence_s: float, limit: Deadline, extra_s: float) -> None:
        super().__init__(silence_s, limit)
        self._reports_count_until = time.monotonic() + extra_s

    def hold(self, reported_at: float) -> bool:
        """Note the node's last report, and return whether time is left."""
        return self.extend(min(reported_at, self._reports_count_until))
