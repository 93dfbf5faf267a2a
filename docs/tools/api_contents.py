"""What the Python reference shows, and in which order. A new public name appears without an entry here."""

from typing import Final, NamedTuple


class Package(NamedTuple):
    """One page of the reference. Here and below, a string of names is separated by spaces.

    Attributes:
        guide: The page in docs/how-to that introduces the package.
        rules: The page in docs/reference with the rules that no docstring has.
        first: The main names. The others follow in alphabetical order, and then the errors.
        internal: Exported names that users do not need. A subclass shows the members of such a class.
        aliases: Explains the internal names that signatures use.
        elsewhere: Names that get no entry. Each group follows the beginning of a sentence that says where to look.
        returned: Classes that the methods return, and the package does not export. Each group follows its module.
        submodules: Public modules that the package does not import, with their public names.
    """

    module: str
    file: str
    purpose: str
    guide: str
    first: str
    rules: str = ""
    internal: str = ""
    aliases: str = ""
    elsewhere: tuple[tuple[str, str], ...] = ()
    returned: tuple[tuple[str, str], ...] = ()
    submodules: tuple[tuple[str, str], ...] = ()


PACKAGES: Final = (
    Package(
        "raftnode.client",
        "python-client.md",
        "Keys, transactions, watches and locks",
        "python-client.md",
        "Client AsyncClient KeyValue PutResult Listing Watcher Change Gap History Mirror Lock AsyncLock Lease Kept "
        "Value Absent Unchanged Put Delete Increment Get Transacted DeleteResult IncrementResult GetResult",
        rules="client.md",
        internal="Condition Duration HeldLease HeldLock KeptKey Members Operation Reading Request Statuses Text "
        "Written",
        aliases="`Text` is `bytes` or `str`, and `Duration` is seconds or a `timedelta`. `HeldLock` is a `Lock` or an "
        "`AsyncLock`, and `HeldLease` a `Lease` or an `AsyncLease`. `Members` is a list of `MemberStatus`, and "
        "`Statuses` a list of `NodeStatus`.",
        elsewhere=(("[The protocol](protocol.md) describes", "ErrorCode MemberStatus NodeStatus"),),
    ),
    Package(
        "raftnode.embedded",
        "python-embedded.md",
        "A replicated object in your program",
        "embedded.md",
        "Node BlockingNode Machine command",
        rules="embedded.md",
        aliases="[The protocol](protocol.md) describes `NodeStatus` and `SnapshotInfo`.",
        elsewhere=(
            ("[The client's reference](python-client.md#errors) describes", "NotDone OutcomeUnknown Refused"),
            ("[Embedded nodes](embedded.md#values) describes", "Json"),
        ),
    ),
    Package(
        "raftnode",
        "python-core.md",
        "The Raft core, without I/O",
        "core.md",
        "RaftNode RaftConfig Ready ConfChange Wal SnapshotStore LogStorage ConfigurationStorage",
        internal="ChangeKind Message Request Response",
        elsewhere=(
            (
                "[The protocol](protocol.md#between-nodes) describes",
                "AppendEntriesRequest AppendEntriesResponse InstallSnapshotRequest InstallSnapshotResponse "
                "PreVoteRequest PreVoteResponse RequestVoteRequest RequestVoteResponse TimeoutNowRequest Configuration",
            ),
        ),
        returned=(("raftnode.storage.snapshots", "SnapshotWriter SnapshotReceiver"),),
    ),
    Package(
        "raftnode.testing",
        "python-testing.md",
        "Simulated clusters, checks and pytest fixtures",
        "core.md",
        "check_machine check_log_storage check_file_storage Stage",
        internal="Event Packet",
        elsewhere=(("`help()` has an example of a `Stage`, and describes", "Clock Disk Letter Network Process"),),
        submodules=(("raftnode.testing.pytest", ""), ("raftnode.testing.cluster", "RaftCluster Fault running_cluster")),
    ),
)

MAIN_METHODS: Final = {
    "Client": "get put delete list cas incr txn watch mirror lock",
    "Node": "apply machine refresh wait_for_change",
    "RaftNode": "restore tick next_deadline step propose read_index take_ready advance_applied propose_conf_change "
    "compact",
}
"""These come first, each with a heading."""

GROUPS: Final = {
    "RaftNode": {
        "State": "status node_id group_id config role leader_id current_term voted_for",
        "The log": "log_entries_range log_entries_within term_at commit_index leader_commit last_applied "
        "last_log_index last_log_term log_snapshot_index log_snapshot_term term_start_index",
        "Members": "configuration configuration_at knows_configuration_at configuration_before peers voters learners "
        "observers is_learner_peer match_index_for silence_of probe_members promote_when_caught_up",
        "Leadership": "transfer_leadership cancel_transfer transfer_target prefer_successors set_priority "
        "election_deadline_override",
        "Snapshots": "snapshot_chunk wants_chunk handle_install_snapshot snapshot_arriving abort_incoming_snapshot "
        "report_snapshot_failed",
        "Messages that `step()` dispatches": "handle_append_entries handle_append_entries_response "
        "handle_request_vote handle_request_vote_response handle_pre_vote handle_pre_vote_response "
        "handle_install_snapshot_response handle_timeout_now",
        "Membership changes that are not replicated": "add_peer remove_peer add_learner remove_learner add_observer "
        "remove_observer promote_learner promote_self_to_voter",
        "Other methods": "propose_batch would_replace_committed on_storage_progress report_unreachable "
        "on_leader_unreachable report_delay can_wait next_send_deadline",
    },
    "Wal": {"": "open sync close check_snapshot expect_snapshot save_watermark"},
    "SnapshotStore": {"": "latest list writer chunks read_raw receiver pin unpin"},
}
"""Classes with many internal methods. They show only these, under these headings."""

GROUP_NOTES: Final = {
    "Membership changes that are not replicated": "These write no log entry, and change only this node's memory, "
    "so a restart can undo them. The next replicated change gives every node the leader's membership. Nodes that "
    "disagree about the voters can elect two leaders: prefer `propose_conf_change()`, which is replicated.",
}
"""The paragraph below a heading of GROUPS."""

UNLISTED_METHODS: Final = ("encoded", "send", "throw", "asend", "athrow")
"""Only the library calls them, or they belong to Python's generators."""

SUMMARIZED: Final = (
    "RaftNode RaftNode.propose_batch command Watcher Node.with_timeout ConnectionFailed ConnectionDenied "
    "NoLeader VersionMismatch WrongCluster GroupNotFound LogCompacted NotLeader Ready Wal.open RaftNode.wants_chunk "
    "RaftNode.report_delay RaftNode.on_leader_unreachable RaftNode.can_wait Client.history Lock.token RaftCluster.kill "
    "Listing HardState LogEntry PeerStatus PromotionOutcome RaftStatus StoredSnapshot TransferOutcome "
    "SnapshotStore.pin SnapshotStore.read_raw SnapshotStore.writer Wal.check_snapshot Wal.expect_snapshot"
)
"""Only the first paragraph of the docstring is shown, because the rest is internal or stands elsewhere."""

TWINS: Final = {"BlockingNode": "Node"}
"""The entry of a key has only what differs from that of its value. The same goes for each AsyncX and X."""
