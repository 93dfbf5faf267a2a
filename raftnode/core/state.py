"""Every field of a node, in one place (figure 2). Functions of the other modules work on it."""

import random
from collections import deque
from collections.abc import Callable

from raftnode.core.causes import RoleReason
from raftnode.core.config import RaftConfig
from raftnode.core.log import RaftLog
from raftnode.core.membership import Configuration
from raftnode.core.messages import (
    AppendEntriesRequest,
    InstallSnapshotRequest,
    PreVoteRequest,
    RequestVoteRequest,
    SnapshotIdentity,
    TimeoutNowRequest,
)
from raftnode.core.progress import Progress, Promotion
from raftnode.core.ready import PromotionOutcome, TransferOutcome
from raftnode.core.storage import LogStorage
from raftnode.core.types import HardState, NodeId, NodeRole


class RaftState:
    """One node's state. `role` is written by `roles.py` alone."""

    __slots__ = (
        "applied_index",
        "ballot",
        "base_known",
        "clock",
        "commit_broadcast_deadline",
        "commit_index",
        "config",
        "configurations",
        "current_term",
        "delivered_index",
        "election_deadline",
        "excused_until",
        "heartbeat_deadline",
        "hedge_deadline",
        "incoming_snapshot",
        "last_hard_state",
        "leader_commit",
        "leader_contact",
        "leader_id",
        "lease_blocked",
        "log",
        "members_replaced",
        "node_id",
        "outgoing_entries",
        "outgoing_pre_votes",
        "outgoing_timeout_now",
        "outgoing_votes",
        "preferred_successors",
        "priority",
        "probed_round",
        "progress",
        "promotion_outcomes",
        "promotions",
        "read_count",
        "reads",
        "reads_aborted",
        "reads_ready",
        "refusals",
        "removal_reported",
        "rng",
        "role",
        "role_reason",
        "round",
        "round_times",
        "round_wanted",
        "spare_deadline",
        "stable_at",
        "stable_counted",
        "stable_seen",
        "term_start_index",
        "transfer_awaited",
        "transfer_campaign",
        "transfer_deadline",
        "transfer_outcomes",
        "transfer_sent",
        "transfer_target",
        "unwanted_chunk",
        "voted_for",
        "was_member",
    )  # fmt: skip

    def __init__(self, config: RaftConfig, storage: LogStorage, clock: Callable[[], float], rng: random.Random) -> None:
        self.config = config
        self.node_id = config.node_id
        self.clock = clock
        self.rng = rng
        self.priority = config.priority
        """How readily this node campaigns now: see `RaftNode.set_priority()`."""
        now = clock()

        # Persistent: through Ready.hard_state and the log's storage.
        self.current_term = 0
        self.voted_for: NodeId | None = None
        self.log = RaftLog(storage, config.log_cache_bytes_max)
        # What the last Ready asked the caller to save.
        self.last_hard_state = HardState()

        # From the log, the snapshot and the configuration: [(index, configuration)] in index order. The last
        # one is in force (it takes effect on append); truncation pops from the end.
        self.configurations: list[tuple[int, Configuration]] = [(0, config.first_configuration())]

        # Whether the first of them was really in force from its index on: not on a node that joined later.
        self.base_known = not config.joined

        self.was_member = self.node_id in config.first_configuration().voters
        """Whether a configuration in force has included this node. A node that joins may not be added yet."""
        self.removal_reported = False

        # Whether a method such as `RaftNode.add_peer()` changed the members in force without a log entry.
        self.members_replaced = False

        # Volatile, on every node.
        self.role = NodeRole.FOLLOWER
        self.role_reason: RoleReason | None = None
        """Why the role last changed; None: it has not."""
        self.leader_id: NodeId | None = None
        self.leader_contact: float | None = None
        self.leader_commit = 0
        """The commit index in a leader's last message. This node's log may end before it."""
        self.commit_index = 0
        self.applied_index = 0
        self.delivered_index = 0
        self.election_deadline = now
        self.incoming_snapshot: tuple[SnapshotIdentity, int] | None = None
        """The snapshot that is arriving, and the next offset in it."""
        self.unwanted_chunk: InstallSnapshotRequest | None = None
        """The last chunk that `wants_chunk()` refused."""

        # Volatile, on candidates.
        self.ballot: dict[NodeId, bool] = {}
        self.refusals: dict[NodeId, str] = {}
        self.transfer_campaign = False

        # Volatile, on a node that led and handed over: the voter that it expects to lead.
        self.transfer_awaited: NodeId | None = None

        self._init_leader_fields(now)
        self._init_output()

    def _init_leader_fields(self, now: float) -> None:
        """Create the volatile fields of a leader. Each election resets them."""
        self.progress: dict[NodeId, Progress] = {}
        self.term_start_index = 0
        self.heartbeat_deadline = now
        self.commit_broadcast_deadline: float | None = None
        """When to send the members a commit index that no entry has carried to them."""
        self.spare_deadline: float | None = None
        """When to send the delayed entries to members outside the commit quorum."""
        self.round = 0
        self.round_wanted = False
        self.probed_round = 0
        """The newest round that `RaftNode.probe_members()` began."""
        self.round_times: deque[tuple[int, float]] = deque()
        """(round, when it was sent), oldest first. A lease is counted from these times."""
        self.lease_blocked = False
        self.stable_counted = 0
        """The stable index with which the commit index was last evaluated."""
        self.stable_seen: int | None = None
        """The stable index at the latest tick, if entries were waiting for the disk then."""
        self.stable_at = now
        """When a tick first saw entries wait at that index."""
        self.excused_until = float("-inf")
        """Check-quorum counts no silence before this time: see `RaftNode.report_delay()`."""
        self.transfer_target: NodeId | None = None
        self.transfer_deadline = 0.0
        self.transfer_sent = False
        self.preferred_successors: frozenset[NodeId] = frozenset()
        self.promotions: dict[NodeId, Promotion] = {}
        self.reads: deque[tuple[int, int]] = deque()
        """(read id, round that confirms it), oldest first."""
        self.read_count = 0
        self.hedge_deadline: float | None = None
        """When to ask all members, because the voters that were asked have not confirmed the oldest read."""

    def _init_output(self) -> None:
        """Create the lists that wait for the next Ready."""
        self.transfer_outcomes: list[TransferOutcome] = []
        self.promotion_outcomes: list[PromotionOutcome] = []
        self.outgoing_entries: list[tuple[NodeId, AppendEntriesRequest]] = []
        self.outgoing_votes: list[tuple[NodeId, RequestVoteRequest]] = []
        self.outgoing_pre_votes: list[tuple[NodeId, PreVoteRequest]] = []
        self.outgoing_timeout_now: list[tuple[NodeId, TimeoutNowRequest]] = []
        self.reads_ready: list[tuple[int, int]] = []
        self.reads_aborted: list[int] = []

    @property
    def configuration(self) -> Configuration:
        """The members in force: the latest in the log, committed or not (thesis 4.1)."""
        return self.configurations[-1][1]

    @property
    def has_vote(self) -> bool:
        """Whether this node is a voter in the configuration in force, or in the previous one while that may return.

        Until the change that takes its vote away is committed, its log may be the only one that can win the
        others' votes (thesis 4.2.2). Its own vote counts only if the configuration in force says so. At most one change
        is uncommitted, so the last two configurations suffice, even after a restart without a known commit index.
        """
        (index, latest), before = self.configurations[-1], self.configurations[-2:-1]
        candidates = [latest]
        if index > self.commit_index:
            candidates += [configuration for _, configuration in before]
        return any(self.node_id in c.voters or self.node_id in c.voters_outgoing for c in candidates)

    @property
    def removed(self) -> bool:
        """Whether a committed change has removed this node from the members."""
        index, configuration = self.configurations[-1]
        return self.was_member and 0 < index <= self.commit_index and not configuration.holds(self.node_id)

    @property
    def may_campaign(self) -> bool:
        """Whether this node may become leader: it has a vote, and its priority is not 0."""
        return self.has_vote and self.priority > 0

    def configuration_at(self, index: int) -> Configuration:
        """Return the configuration that was in force when the entry at `index` was the last one."""
        for at, configuration in reversed(self.configurations):
            if at <= index:
                return configuration
        return self.configurations[0][1]

    def knows_configuration_at(self, index: int) -> bool:
        """Whether `configuration_at(index)` is what really was in force there."""
        return self.base_known or (len(self.configurations) > 1 and self.configurations[1][0] <= index)

    def postpone_election(self, now: float) -> None:
        """Draw the next election timeout (§5.2). A lower priority waits longer; 0 never campaigns."""
        timeout = self.rng.uniform(self.config.election_timeout_min, self.config.election_timeout_max)
        self.election_deadline = now + (timeout / self.priority if self.priority else timeout)
