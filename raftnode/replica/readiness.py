"""Tracks whether a node has caught up since its start. Until then, a rollout must not stop the next voter.

The lag in entries cannot show this: a few entries may be large, or may need a whole snapshot.
"""

from raftnode.core.messages import AppendEntriesRequest
from raftnode.core.node import RaftNode
from raftnode.core.types import NodeRole


class Readiness:
    """Waits until the node has led, or has applied all that was committed when it first heard a leader."""

    def __init__(self, node: RaftNode) -> None:
        self._node = node
        self._goal: tuple[int, int] | None = None
        """The term and the commit index of the first leader's first request."""
        self.has_caught_up = False
        """Never becomes false again."""

    def leader_heard(self, request: AppendEntriesRequest) -> None:
        """Note a request of the leader that this node follows."""
        if self._goal is None:
            self._goal = request.term, request.leader_commit

    def update(self) -> None:
        """Check the goal. Called in each turn, after the entries are applied."""
        self.has_caught_up = self.has_caught_up or self._node.role is NodeRole.LEADER or self._has_reached_goal()

    def _has_reached_goal(self) -> bool:
        if self._goal is None:
            return False
        term, index = self._goal
        applied = self._node.last_applied
        # A new leader's commit index may be too low until it has committed an entry of its term (§8).
        return applied >= index and self._node.term_at(applied) >= term
