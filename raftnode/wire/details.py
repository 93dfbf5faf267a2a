"""The details that a node reports in addition to its status: its machine, settings, disk and speed.

Only diagnostic commands ask for them. The answer carries them encoded, so that other clients need not load this module.
"""

from typing import Final

import msgspec

from raftnode.core.types import Number
from raftnode.wire.frame import decode_as
from raftnode.wire.limits import LimitRefusals

BUCKETS: Final = 28
"""The last bucket begins at 67 s, and has no upper limit."""

CRASHES: Final = ("crash", "failure")
"""The values of `NodeDetails.previous_end` that count toward a crash loop."""


class Durations(msgspec.Struct, array_like=True):
    """How long something took each time, counted in buckets whose limits are powers of two microseconds."""

    counts: list[int]
    """Bucket n counts durations below 2**n us that fit no earlier bucket."""
    sum_us: int = 0
    max_us: int = 0

    @classmethod
    def none(cls) -> Durations:
        """Return empty buckets."""
        return cls([0] * BUCKETS)

    def add(self, seconds: float) -> None:
        """Count one duration."""
        us = int(seconds * 1e6) if seconds > 0 else 0
        self.counts[min(us.bit_length(), BUCKETS - 1)] += 1
        self.sum_us += us
        if us > self.max_us:
            self.max_us = us

    @property
    def count(self) -> int:
        """How many durations were counted."""
        return sum(self.counts)

    def quantile(self, share: float) -> float | None:
        """Return within how many milliseconds this share of them ended, rounded up to a bucket; None: no data."""
        wanted, seen = share * self.count, 0
        for number, count in enumerate(self.counts):
            seen += count
            if count and seen >= wanted:
                return min(1 << number, self.max_us) / 1000
        return None


class Place(msgspec.Struct, frozen=True, array_like=True, order=True):
    """Where a process runs."""

    host: str
    """The IP address from which it connects."""
    data_dir: str = ""


class BackupStatus(msgspec.Struct, frozen=True, array_like=True):
    """The outcome of the last scheduled backup on a node's machine."""

    overdue_at: Number
    """When the next one must have ended, in seconds since 1970 by that machine's clock; 0: unknown."""
    failure: str = ""
    copy_failure: str = ""


class NodeDetails(msgspec.Struct, frozen=True, array_like=True):
    """One node at one moment. None and "" mean unknown."""

    clock_ms: int = 0
    """The node's time of day, in milliseconds since 1970 (UTC)."""
    host: str = ""
    machine: str = ""
    """The same for all nodes that run on one kernel, until it is booted again."""
    process: int = 0
    """The process id."""
    python: str = ""
    event_loop: str = ""
    """"uvloop" or "asyncio"."""
    data_dir: str = ""
    memory_bytes: int | None = None
    disk_free_bytes: int | None = None
    """The space available to this node on the disk of its data directory."""
    disk_bytes: int | None = None
    log_bytes: int | None = None
    snapshot_bytes: int | None = None
    settings_file: str = ""
    settings: dict[str, str] = {}
    """Every setting in force, by its name in node.toml, with its value as it would be written there."""
    set_in_file: list[str] = []
    """The settings whose value in force came from the file; the others have their defaults."""
    waiting_settings: dict[str, str] = {}
    """The values in the file that are not in force, because the file was changed and the node not restarted."""
    settings_problem: str = ""
    """Why the file would be refused now."""
    sync: Durations | None = None
    """Each fsync of the log, since the start."""
    turn: Durations | None = None
    """Each turn of the event loop that had something to do, since the start."""
    round_trip_us: dict[int, int] = {}
    """The kernel's round-trip time to each member, by id. Members that were sent nothing for 10 s are omitted."""
    log_lines: list[str] = []
    """The newest lines of its log that are not events, oldest first: at most `GetDetails.log_lines`."""
    cpu_ms: int = 0
    """The processor time that the process has used since its start."""
    waiting: dict[str, int] = {}
    """How much waits in each queue: requests by what they wait for, and TLS handshakes."""
    snapshot_at: str = ""
    """When the newest snapshot was taken (RFC 3339, UTC); empty: there is none."""
    peer_data_dirs: dict[int, str] = {}
    """Where the other members keep their data, by id, as each last said; also of members that are down."""
    recent_sync: Durations | None = None
    """Each fsync of the log in the last 10 to 20 seconds."""
    copies: dict[int, list[Place]] = {}
    """The members that run as two processes, by id, with the places of both."""
    tls_dir: str = ""
    """The directory from which it reads its TLS files. An embedded node may have it outside `data_dir`."""
    peer_tls_dirs: dict[int, str] = {}
    """The same for the other members, by id, as each last said; also of members that are down."""
    backup_at: str = ""
    """When a client last saved a backup from this node (RFC 3339, UTC); empty: its events record none."""
    machine_warnings: list[str] = []
    """The warnings about an embedded machine, such as a field that a snapshot does not keep exactly."""
    unstopped: list[str] = []
    """The addresses of the nodes of a replaced cluster that `raftctl deploy` could not stop."""
    deployed_from: str = ""
    """The cluster file of `raftctl deploy`, as a path on the operator's machine."""
    scheduled_backup: BackupStatus | None = None
    """None: its machine has no backup job."""
    past_bytes: int = 0
    """How much of `log_bytes` and `snapshot_bytes` is the retained past, which yields to a low disk."""
    cluster_file_problem: str = ""
    """Why the cluster file of its boot line would stop its next start."""
    refusals: dict[str, LimitRefusals] = {}
    """The refusals at each of its limits; empty: its version does not count them."""
    previous_end: str = ""
    """How its previous run ended, as in the field `after` of the event node.started."""
    recent_writes: Durations | None = None
    """How long a sample of the writes in the last 10 to 20 seconds took from their proposal to their answer."""


def encode_details(details: NodeDetails) -> bytes:
    """Return the details as an answer carries them."""
    return msgspec.msgpack.encode(details)


def decode_details(data: bytes) -> NodeDetails:
    """Return the details in an answer. Raises FrameError."""
    return decode_as(msgspec.msgpack.Decoder(NodeDetails), data, "a node's details")


COUNTERS: Final = {
    "clients_idle": "Idle clients that were closed to make room for others.",
    "clients_slow": "Clients that were closed because they did not read their responses, or did not finish a frame.",
    "connections_refused": "Connections that were closed at once, because the node was at its limit.",
    "dials_rejected": "Connections from this node that another node refused.",
    "elections_no_leader": "Elections that this node began because it had no leader.",
    "elections_transfer": "Elections that this node began because the leader asked it to take over.",
    "elections_won": "Elections that this node won.",
    "frames_bad": "Connections that were closed because of an invalid message.",
    "hellos_foreign": "Connections from nodes of another cluster.",
    "hellos_missing": "Connections that were closed because the other side did not identify itself.",
    "hellos_rejected": "Peers and clients that this node refused.",
    "memory_short": "Connections that were closed because memory was short.",
    "peer_messages_refused": "Messages from members that were refused as not allowed.",
    "quota_refusals": "Writes that this node refused because the data had reached the quota.",
    "reads": "Reads that this node answered.",
    "transfers_unplanned": "Handovers by this node because its disk was full, or members could not connect to it.",
    "welcomes_missing": "Connections to members that were closed because the member did not answer.",
}
"""Each counter and what it counts."""
