"""Decides whether a node with data has finished its join, and whether it asks for its vote now. No I/O.

A voter joins as a learner. Until its promotion, the cluster has one voter fewer than its operator wants, so the node is
not ready and the cluster is degraded. Otherwise a rollout would replace the next machine.
"""

from typing import Final

from raftnode.cli_common.text import printable
from raftnode.config.cluster_file import ClusterFile
from raftnode.replica.replica import Replica
from raftnode.wire.client import ChangeMembers, Joining, MemberAction, MemberOperation, NodeStatus
from raftnode.wire.codes import JoinState, Refusal

CATCH_UP_MS: Final = 2000
"""How long the leader holds the request of a learner that is still behind."""


class Join:
    """The rest of one node's join."""

    def __init__(self, replica: Replica) -> None:
        self._replica = replica
        self._identity = replica.address_book.identity
        """As it was at the start."""
        self._kind = "voter"
        """The node's kind in the last file that has listed it."""
        self._file_problem = ""
        """Why the present file gives the node no kind; empty: it gives one."""
        self._failure = ""
        """Why the last request for the vote has failed; empty: it has not, or only because the node was behind."""

    def note_file(self, file: ClusterFile) -> None:
        """Note what the cluster file says now."""
        identity = self._identity
        node = file.node(identity.node_name)
        if not file.describes(identity.cluster_name, identity.cluster_id):
            self._file_problem = printable(f"{file.path} describes another cluster, {file.title}")
        elif node is None:
            self._file_problem = printable(f"{file.path} does not list {identity.node_name}")
        else:
            self._kind, self._file_problem = node.kind, ""

    def note_unusable_file(self, reason: str) -> None:
        """Note that the cluster file cannot be read now. `reason` names it."""
        self._file_problem = printable(f"it cannot use {reason}")

    def note_failure(self, reason: str, refusal: str = "") -> None:
        """Note why a request for the vote has failed. `refusal` is the leader's code."""
        self._failure = "" if refusal == Refusal.NOT_CAUGHT_UP else printable(reason)

    @property
    def unfinished(self) -> Joining | None:
        """What the node's join still lacks, or None if it has ended."""
        if self._identity.capacity == "observer" and not self._replica.members.is_added:
            return Joining(JoinState.CATCHING_UP, "it has not applied its own addition yet")
        if not self._awaits_vote:
            return None
        if self._file_problem:
            return Joining(JoinState.UNLISTED, f"it has no vote yet, and asks for none: {self._file_problem}")
        if self._failure:
            return Joining(JoinState.REFUSED, f"its request for a vote has failed: {self._failure}")
        return Joining(JoinState.CATCHING_UP, "it has no vote yet, and gets one when it has caught up")

    @property
    def may_ask(self) -> bool:
        """Whether the node may ask for its vote. Before it has applied its own addition, it is still catching up."""
        return self._awaits_vote and not self._file_problem and self._replica.members.is_added

    @property
    def _awaits_vote(self) -> bool:
        return self._identity.wants_vote and self._kind == "voter" and not self._replica.members.has_had_vote

    def vote_request(self, leader: NodeStatus) -> ChangeMembers | None:
        """Return the request for the vote, or None if the node must not ask now. `leader` is a fresh status.

        A learner in the leader's members may have been promoted and demoted since it last heard from the leader. It
        knows that only after it has applied the leader's last change. The condition in the request covers a demotion
        while the request is under way.
        """
        is_current = leader.role == "leader" and self._replica.node.last_applied >= leader.configuration_index
        if not is_current or not self.may_ask:
            return None
        promotion = MemberOperation(MemberAction.PROMOTE, self._identity.node_id, unless_demoted=True)
        return ChangeMembers(0, [promotion], wait_ms=CATCH_UP_MS)
