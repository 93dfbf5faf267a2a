"""Why a node's role changed: a code for programs and a text for people. Neither is given without the other."""

from enum import StrEnum
from typing import NamedTuple, Self

from raftnode.core.types import NodeId


class RoleCause(StrEnum):
    """The causes of a new role. The value is the code; the text for people begins with `words`."""

    words: str

    def __new__(cls, code: str, words: str = "") -> Self:
        """Create the member. Its words default to the code."""
        cause = str.__new__(cls, code)
        cause._value_ = code
        cause.words = words or code
        return cause

    NO_LEADER = "no-leader", "no leader"
    """A campaign begins: no leader has been known since the start, or since the last campaign."""
    LEADER_DISCONNECTED = "leader-disconnected", "no leader"
    """A campaign begins: the connection to the leader broke."""
    LEADER_SILENT = "leader-silent", "no leader"
    """A campaign begins: the leader has sent nothing for an election timeout."""
    NO_MAJORITY = "no-majority", "no majority"
    PRE_VOTE = "pre-vote"
    ELECTED = "elected"
    LOST = "lost"
    TRANSFER = "transfer"
    CHECK_QUORUM = "check-quorum"
    HIGHER_TERM = "higher-term", "higher term"
    SLOW_DISK = "slow-disk", "slow disk"
    FULL_DISK = "full-disk", "full disk"
    PAUSED = "paused"
    MEMBERS = "members"
    PRIORITY = "priority"
    RESTART = "restart"


class RoleReason(NamedTuple):
    """Why a role changed. As text it is "cause: details".

    Attributes:
        cause: The code.
        details: The rest of the text.
        voters: The voters that elected this node; empty unless the cause is ELECTED.
    """

    cause: RoleCause
    details: str
    voters: tuple[NodeId, ...] = ()

    def __str__(self) -> str:
        return f"{self.cause.words}: {self.details}"
