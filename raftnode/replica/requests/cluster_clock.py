"""Measures the time by which a leader advances the cluster clock (see `raftnode.machine.kv.ttl_table`).

Every node counts the time since the last Clock entry, so that a new leader can continue. A node counts from its own
proposal, or from when it applied the entry of another leader. No time is therefore counted twice, and no key expires
early.

The count is only in memory, and a restart loses it. So a new leader writes small steps, which grow to a minute:

    elected  ||||| | | |  |  |   |    |     |       |         |         |         |
             a tenth of the time for which it has led         a minute each

However often the nodes restart, they lose only that share of each term.
"""

from typing import Final

from raftnode.wire.kv import CLOCK_STEP_MS_MAX

FIRST_STEP_SECONDS: Final = 0.25
STEP_SHARE: Final = 0.1
"""A step is this share of the time for which the leader had led at the step before, or FIRST_STEP_SECONDS."""


class ClusterClock:
    """One node's count. Each `now` is in seconds of this node's own time, which begins at 0."""

    def __init__(self) -> None:
        self._ms = 0
        """The cluster clock, with the steps that this leader has proposed."""
        self._since = 0.0
        """When this node proposed or noticed the last step."""
        self._leads_since = 0.0
        self._proposed_in = -1
        """The last term in which this node proposed a step."""
        self._applied_ms = 0

    def notice(self, applied_ms: int, term: int, now: float) -> None:
        """Note the state machine's clock. If another leader's entry has advanced it, count from now."""
        if applied_ms != self._applied_ms:
            self._applied_ms = applied_ms
            # Its own entries count from the proposal. Otherwise each step would lose the time of a commit.
            if term != self._proposed_in:
                self._ms, self._since = applied_ms, now

    def lead(self, now: float) -> None:
        """Begin with small steps. Steps that this node proposed in earlier terms are applied by now, or lost."""
        self._ms, self._leads_since = self._applied_ms, now

    def step_ms(self, now: float) -> int:
        """Return by how much the leader may advance the clock now."""
        return min(int((now - self._since) * 1000), CLOCK_STEP_MS_MAX)

    def now_ms(self, now: float) -> int:
        """Return what the clock would show if the leader advanced it now."""
        return self._ms + self.step_ms(now)

    @property
    def due(self) -> float:
        """When the leader should propose the next step."""
        step = max(STEP_SHARE * (self._since - self._leads_since), FIRST_STEP_SECONDS)
        return self._since + min(step, CLOCK_STEP_MS_MAX / 1000)

    def proposed(self, term: int, now: float) -> None:
        """Note that this leader has proposed `step_ms(now)`."""
        self._ms, self._since, self._proposed_in = self.now_ms(now), now, term
