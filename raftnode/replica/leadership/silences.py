"""Measures for how long a leader has listened to each member in vain. `cluster apply --dead-after` relies on it.

Members only answer, so all of them are silent while their leader is frozen, suspended or waiting for its disk. That
time says nothing about them, and is left out:

    leader   ------ runs ------|      stalls      |------ runs ------|
    member   -- answers --|
    silence               |----|                  |------------------|
"""

from collections.abc import Mapping

from raftnode.core.types import NodeId, NodeRole
from raftnode.replica.component import Component, ReplicaContext


class Silences(Component):
    """The silence of each member, without the stalls of this node."""

    def __init__(self, context: ReplicaContext, *, heard: Mapping[NodeId, float]) -> None:
        """`heard` has the time of each peer's last message."""
        super().__init__(context)
        self._heard = heard
        self._turn_at = context.clock()
        """When the latest turn began. Any stall since then is not known yet."""
        self._stalled_until = self._turn_at
        self._excused: dict[NodeId, float] = {}
        """For how many seconds this node had stalled during each member's silence, as of `_stalled_until`."""

    def turn_begins(self, turn_at: float, stalled_seconds: float) -> None:
        """Note that this node has stalled for so long since the previous turn began. Call it before any message."""
        self._turn_at = turn_at
        if not stalled_seconds:
            return
        excused = {}
        for member in self._node.configuration.members():
            if (since := self._silent_since(member)) is not None:
                excused[member] = self._excused_since(member, since) + stalled_seconds
        self._excused, self._stalled_until = excused, turn_at

    def seconds_of(self, member: NodeId) -> float | None:
        """Return a member's silence at the start of the latest turn, or None if this node does not lead it."""
        since = self._silent_since(member)
        if since is None:
            return None
        return max(0.0, self._turn_at - since - self._excused_since(member, since))

    def _silent_since(self, member: NodeId) -> float | None:
        """Let any message end a member's silence. The core counts only answers."""
        unanswered = self._node.silence_of(member) if self._node.role is NodeRole.LEADER else None
        if unanswered is None:
            return None
        answered_at = self._clock() - unanswered
        return max(answered_at, self._heard.get(member, answered_at))

    def _excused_since(self, member: NodeId, since: float) -> float:
        """Return the stalls within the silence that began at `since`. Those of an earlier silence do not count."""
        return min(self._excused.get(member, 0.0), max(0.0, self._stalled_until - since))
