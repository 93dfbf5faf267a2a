"""The lease of a lock: when the holder renews it, and when the holder must have stopped. Rules without I/O.

    sent -------- answered        until = sent + 0.95 TTL   |   sent + TTL: the leader may end the key
      |  renew after TTL/3   | stop at until - grace        | another holder is possible

The leader starts a key's time again when a renewal arrives, so the holder counts from when it sent the renewal. The
difference of 5% allows for clocks that run at different speeds. All moments are those of `now()`.
"""

import math
from typing import Final

from raftnode.core.clock import BOOT_CLOCK

HELD_FRACTION: Final = 0.95
"""The fraction of its TTL for which a lock is held after a request was sent."""

TTL_S: Final = 30.0
GRACE_S: Final = 5.0
"""The defaults. A lock with a shorter TTL has a shorter grace period: see `grace_max`."""

TTL_S_MAX: Final = 600.0
"""The longest TTL of a lock. The cluster measures a longer one only to the minute."""

ELECTION_S: Final = 2.0
"""How long the cluster may need to notice that its leader has failed, by default."""


def now() -> float:
    """Return the time by which a holder measures. This clock continues while the machine is suspended."""
    return BOOT_CLOCK()


def grace_max(ttl: float) -> float:
    """Return the longest grace period that leaves time for an election, and for renewals before and after it."""
    # The shortest TTL that a cluster accepts is three of its election timeouts.
    return round(0.6 * ttl - min(ELECTION_S, ttl / 3), 3)


class LeaseTime:
    """The time for which a lock is held.

    Make it when a request is sent that acquires or renews the key, and use it if that succeeds. `grace` is how long the
    holder needs to stop. If the acquisition is sent several times, the first time counts.
    """

    def __init__(self, ttl: float, grace: float, sent: float) -> None:
        self.grace = grace
        self.until = sent + HELD_FRACTION * ttl
        """When the holder must have stopped."""
        self.renew_at = sent + ttl / 3
        self.is_deleted = False
        """Whether the cluster has said that the key is gone, or no longer has a TTL."""
        self.ttl = ttl
        self.is_shortened = False
        """Whether a write has given the key a shorter TTL."""
        self._is_lost = False

    @property
    def stop_at(self) -> float:
        """When the holder must begin to stop, unless a renewal is answered before."""
        return self.until - self.grace

    @property
    def renewal_timeout(self) -> float:
        """How long a renewal waits for one node, in seconds. Several tries fit before the lease ends."""
        return self.ttl / 12

    def time_left(self, moment: float) -> float:
        """Return the seconds until the holder must begin to stop, then until the lease ends, and after that inf."""
        return next((end - moment for end in (self.stop_at, self.until) if end > moment), math.inf)

    def may_start(self, moment: float) -> bool:
        """Return whether enough time is left to begin the work. If not, renew first, and use that `LeaseTime`."""
        return moment <= self.stop_at - self.ttl / 3

    def is_lost(self, moment: float) -> bool:
        """Return whether the lock is lost. It is never regained."""
        if moment >= self.until:
            self._is_lost = True
        return self._is_lost

    def give_up(self) -> None:
        """Count the lock as lost before its time is over, because the holder was told to stop."""
        self._is_lost = True

    def lose(self) -> None:
        """Take note that the key is gone, or has another holder."""
        self.is_deleted = self._is_lost = True

    def take_answer(self, sent: float, ttl: float, moment: float) -> None:
        """Take the answer to a renewal: the TTL in seconds, or 0 if the key is gone or has another holder.

        `sent` is when the renewal was sent, after the answer to the one before; `moment` is now.
        """
        if self.is_lost(moment):
            return
        if not ttl:
            self.lose()
            return
        # The cluster rounds a TTL to milliseconds.
        self.is_shortened |= ttl < self.ttl - 0.001
        self.ttl = min(self.ttl, ttl)
        self.until = sent + HELD_FRACTION * self.ttl
        self.renew_at = sent + self.ttl / 3
