"""What the Python reference shows, and in which order. A new public name appears without an entry here."""

from typing import Final, NamedTuple


class Package(NamedTuple):
    """One page of the reference. Here and below, a string of names is separated by spaces.

    Attributes:
        guide: The page in docs/how-to that introduces the package.
        first: The main names. The others follow in alphabetical order, and then the errors.
        internal: Exported names that users do not need. A subclass shows the members of such a class.
        aliases: Explains the internal names that signatures use.
        elsewhere: A link to another page, and the names that it describes.
        submodules: Public modules that the package does not import, with their public names.
        has_introduction: The package's docstring says something that the guide does not.
    """

    module: str
    file: str
    purpose: str
    guide: str
    first: str
    internal: str = ""
    aliases: str = ""
    elsewhere: tuple[str, str] = ("", "")
    submodules: tuple[tuple[str, str], ...] = ()
    has_introduction: bool = False


PACKAGES: Final = (
    Package(
        "raftnode.client",
        "python-client.md",
        "Keys, transactions, watches and locks",
        "python-client.md",
        "Client AsyncClient KeyValue PutResult Listing AsyncListing Watcher AsyncWatcher Change Gap Mirror AsyncMirror "
        "Lock AsyncLock Lease AsyncLease Kept AsyncKept Value Absent Unchanged Put Delete Increment Get Transacted",
        internal="Condition Duration HeldLease HeldLock KeptKey Members Operation Reading Request Statuses Text "
        "Written",
        aliases="`Text` is `bytes` or `str`, and `Duration` is seconds or a `timedelta`. `HeldLock` is a `Lock` or an "
        "`AsyncLock`, and `HeldLease` a `Lease` or an `AsyncLease`. "
        "`Members` and `Statuses` are lists of `MemberStatus` and `NodeStatus`.",
        elsewhere=("[The protocol](protocol.md)", "ErrorCode MemberStatus NodeStatus"),
    ),
    Package(
        "raftnode.embedded",
        "python-embedded.md",
        "A replicated object in your program",
        "embedded.md",
        "Node BlockingNode Machine command",
        elsewhere=("[The client's reference](python-client.md#errors)", "NotDone OutcomeUnknown Refused"),
    ),
    Package(
        "raftnode",
        "python-core.md",
        "The Raft core, without I/O",
        "core.md",
        "RaftNode RaftConfig Ready LogEntry EntryKind ConfChange Wal SnapshotStore SnapshotMeta StoredSnapshot "
        "LogStorage CommitStorage ConfigurationStorage MemStorage",
        internal="ChangeKind Message Outgoing Request Response",
        elsewhere=(
            "[The protocol](protocol.md#between-nodes)",
            "AppendEntriesRequest AppendEntriesResponse InstallSnapshotRequest InstallSnapshotResponse PreVoteRequest "
            "PreVoteResponse RequestVoteRequest RequestVoteResponse TimeoutNowRequest Configuration",
        ),
    ),
    Package(
        "raftnode.testing",
        "python-testing.md",
        "Simulated clusters, checks and pytest fixtures",
        "core.md",
        "check_machine check_log_storage check_file_storage Stage",
        internal="Event Packet",
        submodules=(("raftnode.testing.pytest", ""), ("raftnode.testing.cluster", "RaftCluster Fault running_cluster")),
        has_introduction=True,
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
        "State": "node_id role leader_id current_term commit_index last_applied last_log_index configuration status",
        "The log": "propose_batch log_entries_range term_at",
        "Snapshots": "configuration_at knows_configuration_at snapshot_chunk wants_chunk handle_install_snapshot "
        "abort_incoming_snapshot report_snapshot_failed",
        "Leadership and members": "transfer_leadership cancel_transfer set_priority promote_when_caught_up",
        "Network faults": "report_unreachable on_leader_unreachable report_delay would_replace_committed",
    },
    "RaftConfig": {},
    "MemStorage": {},
    "Wal": {"": "open sync close check_snapshot expect_snapshot save_watermark"},
    "SnapshotStore": {"": "latest list writer chunks read_raw receiver pin unpin"},
    "Stage": {"": "elect leader propose run until settle crash restart add isolate heal nodes machines make_process"},
    "Clock": {"": "at after advance"},
    "Disk": {"": "sync crash"},
    "Network": {"": "cut cut_one_way heal release"},
    "Process": {"": "apply machine_state load_machine take_snapshot"},
}
"""Classes whose other methods are mostly internal. They show only these, under these headings."""

UNLISTED_METHODS: Final = ("encoded", "send", "throw", "asend", "athrow", "keys", "items", "values")
"""Only the library calls them, or they belong to Python's generators and mappings."""

SUMMARIZED: Final = ("RaftNode", "RaftStatus", "NodeRole", "command", "ConnectionDenied")
"""Only the first paragraph of the docstring is shown, because the rest is internal or stands elsewhere."""

TWINS: Final = {"BlockingNode": "Node"}
"""The entry of a key has only what differs from that of its value. The same goes for each AsyncX and X."""
