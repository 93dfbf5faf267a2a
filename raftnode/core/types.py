"""The basic types of Raft: entries, the hard state, roles and the snapshot point."""

import enum
from typing import Annotated, Final

import msgspec

INDEX_MAX: Final = 2**63 - 1

Number = Annotated[int, msgspec.Meta(ge=0, le=INDEX_MAX)]
"""A term, an index or a count. Its range is checked when a message is decoded, not when one is made."""

NodeId = int
"""A node's identity in its group: a positive integer that is never used again once its node is removed."""

FEATURE_LEVEL: Final = 4
"""The newest feature level that this program knows. A cluster begins at level 1, that of 0.1.0.

A log entry of the kind LEVEL raises it, once all members know the new level. See `raftnode.replica.levels`.
"""


class EntryKind(enum.IntEnum):
    """What a log entry carries.

    Attributes:
        COMMAND: Bytes for the state machine.
        NOOP: No data. A new leader begins its term with this entry (§8).
        CONFIGURATION: An encoded `Configuration`: the cluster's members from this entry on (thesis 4.1).
        LEVEL: The feature level from this entry on. The core ignores it. A version that does not know the kind refuses
            the entry, so it can neither follow such a log nor open it.
    """

    COMMAND = 0
    NOOP = 1
    CONFIGURATION = 2
    LEVEL = 3


class NodeRole(enum.Enum):
    """The current role of a node.

    Attributes:
        FOLLOWER: It follows a leader, or waits for one.
        PRE_CANDIDATE: It asks whether it could win an election (thesis 9.6).
        CANDIDATE: It asks for votes (§5.2).
        LEADER: It accepts proposals.
        LEARNER: It receives entries in order to become a voter, and never campaigns. It votes only for a candidate
            whose log makes it a voter already: see `RaftNode.handle_request_vote()`.
        OBSERVER: It is a permanent read-only replica, and never votes, campaigns, counts, or becomes a voter.
    """

    FOLLOWER = "follower"
    PRE_CANDIDATE = "pre_candidate"
    CANDIDATE = "candidate"
    LEADER = "leader"
    LEARNER = "learner"
    OBSERVER = "observer"


class LogEntry(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """One entry of the replicated log.

    Attributes:
        term: The term of the leader that appended it.
        index: Its place in the log; the first entry has 1.
        data: A command, opaque to the core; for the other kinds see `EntryKind`.
        kind: What the entry is for. Only commands are for the state machine: see `is_command`.
    """

    term: int
    index: int
    data: bytes
    kind: EntryKind = EntryKind.COMMAND

    @property
    def is_command(self) -> bool:
        """Whether this is a command for the state machine; all other entries are for the nodes themselves."""
        return self.kind is EntryKind.COMMAND


class HardState(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """The term and the vote, which are durable in one record before a vote or response is sent (figure 2).

    Attributes:
        current_term: The latest term that the node has seen.
        voted_for: The node that it voted for in that term; None: it has not voted.
    """

    current_term: int = 0
    voted_for: NodeId | None = None


class SnapshotPoint(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """The last discarded log entry, which a snapshot covers; (0, 0): nothing was discarded."""

    index: int = 0
    term: int = 0
