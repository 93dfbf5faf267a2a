"""Notices when this process did not run, and keeps followers from campaigning while their leader is only busy.

After a stall of at least half the minimum election timeout, a node waits another such half before it campaigns or steps
down. Its peers' messages may be unread, or the whole cluster may have stalled, as on one suspended machine.
"""

from collections.abc import Callable
from typing import Final

from msgspec.structs import replace

from raftnode.core.causes import RoleCause, RoleReason
from raftnode.core.messages import AppendEntriesRequest
from raftnode.core.types import NodeId, NodeRole
from raftnode.replica.component import Component, ReplicaContext

PAUSE_SECONDS: Final = 1.0
"""A turn that is this late is recorded as an event: the node did nothing, and a leader may be deposed."""

PAUSE_BLAME_SECONDS: Final = 5.0
"""For how long after a pause it counts as the cause if the node loses the leadership."""

STALL_SECONDS_MIN: Final = 0.1
"""This much of each delay is no stall. Otherwise no time would pass for a node that is always late."""

DELAYS_EXCUSED: Final = 3
"""After this many delays in a row, the silence of other nodes counts again."""


class StallDetector(Component):
    """Compares the start of each turn with the time when it was due, and checks long turns with `paused_seconds`."""

    def __init__(self, context: ReplicaContext, *, paused_seconds: Callable[[float], float]) -> None:
        """`paused_seconds` returns for how many seconds this process did not run since a time of `clock`."""
        super().__init__(context)
        self._paused_seconds = paused_seconds
        self._patience = context.settings.election_timeout_min / 2
        """After a delay of this many seconds, the other nodes get the same time to be heard again."""
        self.timeouts_enabled_at = float("-inf")
        """The time from which the silence of other nodes counts."""
        self._due = float("inf")
        self._begun = context.clock()
        """When this turn began, or its latest pause ended."""
        self.turn_at = self._begun
        """When this turn began. Messages that have arrived since then are unread."""
        self.stalled_seconds = 0.0
        """For how long this node could neither send nor read between the starts of the previous turn and this one."""
        self._took = 0.0
        """How long the previous turn took."""
        self._ran_until = self._begun
        """When the latest delay began, if the next turn begins after a delay."""
        self._delayed_at = float("-inf")
        """When the latest turn after a delay began."""
        self._delays = 0
        """How many delays have followed each other closely."""
        self._latest = (float("-inf"), 0.0)

    def turn_begins(self) -> bool:
        """Record a pause if this turn should have begun long ago. Return whether the silence of other nodes counts.

        Just after a delay it does not count: their messages may still be unread, and they may have been held up as
        well. But a node that is always late must judge too, so this holds only for DELAYS_EXCUSED delays in a row.
        For the same reason, each delay counts toward the core's timeouts, but only up to `_patience`.
        """
        self.turn_at = self._begun = self._clock()
        late = max(0.0, self._begun - self._due)
        if late >= PAUSE_SECONDS:
            self._record(late)
        self.stalled_seconds = max(0.0, self._took + late - STALL_SECONDS_MIN)
        if (excess := self._took + late - self._patience) > 0:
            self._node.report_delay(excess)
        if late >= self._patience or self._took >= self._patience:
            is_first = self._ran_until - self._delayed_at >= self._patience
            self._delays = 1 if is_first else self._delays + 1
            if self._delays <= DELAYS_EXCUSED:
                self.timeouts_enabled_at = self.turn_at + self._patience
            self._delayed_at = self.turn_at
        return self.turn_at >= self.timeouts_enabled_at

    @property
    def turn_seconds(self) -> float:
        """How long this turn has taken by now."""
        return self._clock() - self.turn_at

    @property
    def turn_is_long(self) -> bool:
        """Whether this turn is so long that other nodes may seem silent, because their answers are still unread."""
        return self.turn_seconds >= self._patience

    def note_since(self, moment: float) -> float:
        """Return for how many seconds this process did not run after `moment` of this turn. Record a long pause."""
        seconds = self._paused_seconds(max(moment, self._begun))
        if seconds >= PAUSE_SECONDS:
            self._record(seconds)
        return seconds

    def seconds_since(self, moment: float) -> float:
        """Return how long the latest pause lasted if it ended after `moment`; 0: there was none."""
        ended, seconds = self._latest
        return seconds if ended > moment else 0.0

    def turn_ends(self, delay: float) -> float:
        """Note that the next turn is due in `delay` seconds, and return them."""
        now = self._clock()
        if now - self._begun >= PAUSE_SECONDS:
            self.note_since(self._begun)
        self._took = now - self.turn_at
        self._ran_until = self.turn_at if self._took >= self._patience else now
        self._due = now + delay
        return delay

    def _record(self, seconds: float) -> None:
        self._begun = self._clock()
        self._latest = self._begun, seconds
        leads = {"leads": True} if self._node.role is NodeRole.LEADER else {}
        self._events.emit("node.paused", self._node.current_term, seconds=round(seconds, 1), **leads)

    def stalled(self, since: float) -> RoleReason | None:
        """Return the pause that has just held up this node; None if there was none after `since`."""
        ended, seconds = self._latest
        if ended < since or self._clock() - ended >= PAUSE_BLAME_SECONDS:
            return None
        return RoleReason(RoleCause.PAUSED, f"this process did not run for {seconds:.1f} s")


class Heartbeats(Component):
    """Remembers the last message to each follower, and repeats it when a heartbeat is due.

    A turn may take long on an overloaded machine, and the core sends heartbeats only in the next one. Until then, each
    follower gets its last message again, without the entries. A network may also deliver a message twice, so this
    promises nothing new.
    """

    def __init__(self, context: ReplicaContext) -> None:
        super().__init__(context)
        self._interval = context.settings.heartbeat_interval
        self._latest: dict[NodeId, AppendEntriesRequest] = {}
        self.due = float("inf")
        """When the followers need another heartbeat."""

    def sent(self, messages: list[tuple[NodeId, AppendEntriesRequest]]) -> None:
        """Remember the messages that a leader has sent in its turn."""
        self._latest.update(messages)
        # After one interval, the core sends the next heartbeat itself, if a turn begins in time.
        self.due = self._clock() + 2 * self._interval

    def repeat(self) -> None:
        """Send heartbeats if they are due. Call this often during long work; it costs little if nothing is due."""
        if (now := self._clock()) < self.due:
            return
        self.due = now + self._interval
        if self._node.role is not NodeRole.LEADER:
            self._latest.clear()
            self.due = float("inf")
            return
        for peer, message in self._latest.items():
            if self._is_current(peer, message):
                self._transport.send_request(peer, replace(message, entries=[]))

    def overtaking(self, peer: NodeId) -> AppendEntriesRequest | None:
        """Return a heartbeat that may arrive before the entries in flight to `peer`; None: this node does not lead it.

        It names the beginning of the log, which every member accepts. It has the latest round, so the answer confirms
        reads as usual.
        """
        message = self._latest.get(peer)
        if message is None or not self._is_current(peer, message):
            return None
        return replace(message, prev_log_index=0, prev_log_term=0, entries=[])

    def _is_current(self, peer: NodeId, message: AppendEntriesRequest) -> bool:
        node = self._node
        return node.role is NodeRole.LEADER and message.term == node.current_term and node.configuration.holds(peer)
