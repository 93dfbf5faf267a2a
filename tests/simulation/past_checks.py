"""What the retained past must hold, and what it may cost in disk, memory and bytes sent.

Sizes and contents come from the files (`files.py`), never from a node's own accounting.
"""

from collections import Counter, defaultdict
from contextlib import nullcontext
from dataclasses import dataclass, field

from raftnode.core.membership import Configuration
from raftnode.core.messages import AppendEntriesRequest, AppendEntriesResponse
from raftnode.core.types import NodeRole
from raftnode.machine.kv.machine import KvMachine
from raftnode.machine.sessions.machine import SessionMachine
from raftnode.replica.snapshots import catch_up, retention
from raftnode.storage.archive import Archive
from raftnode.storage.segment import HEAD_BYTES
from raftnode.storage.snapshot_file import SnapshotDamaged, read_chunks, read_head
from raftnode.wire.past import PastLimit
from tests.simulation.checks import Checks
from tests.simulation.files import Files, snapshot_index
from tests.support.replicas import Cluster, Frame, Node

LOOKS_MAX = 8
"""For how many looks in a row a node may break a bound. Two looks are at least the time between two reviews apart."""

SHORT_SHARE = 0.45
"""A past is short below this share of `snapshot.retain`. That is a little less than the documented half."""


@dataclass
class _Process:
    """What was seen of one run of a node."""

    started_at: float
    look_at: float = 0.0
    broken: Counter[str] = field(default_factory=Counter)
    """For how many looks in a row each bound was broken."""
    archived: int = 0
    """The archive was read up to this entry."""
    loaded: str = ""
    """The base that was last loaded."""
    received: int = -1
    """The last entry of the latest snapshot from a leader."""
    is_cut: bool = False
    """Whether the past has lost its oldest base, and not to a snapshot from a leader."""
    cursor: str = ""
    sending_to: tuple[int, ...] = ()
    led_term: int = 0
    matched: dict[int, int] = field(default_factory=dict)
    """How far each member's log is known to match, in every answer that this leader can still get."""
    tails: dict[int, int] = field(default_factory=dict)
    """How many entries each member had after that when the term began."""
    empty: set[int] = field(default_factory=set)
    """The members that have answered in this term that their log is empty."""


class PastChecks(Checks):
    """The other checks, and those of the past. The world notes the faults in `causes` and `has_wrong_clock`."""

    def __init__(self, cluster: Cluster, first: Configuration, happened: Counter[str]) -> None:
        super().__init__(cluster, first)
        self._happened = happened
        self._processes = {node.id: _Process(node.clock()) for node in cluster.nodes.values()}
        self._has_entries: set[int] = set()
        self._created: dict[tuple[int, int], float] = {(node.id, 0): node.clock() for node in cluster.nodes.values()}
        """When each node first had the snapshot of an index, on its monotonic clock."""
        self.past_index: dict[int, int | None] = {}
        """Each node's latest `status.past_index`, unless its process has ended in the middle of a turn."""
        self.causes: defaultdict[int, set[PastLimit]] = defaultdict(set)
        """What may have cut each node's past, according to the faults so far."""
        self.has_wrong_clock = False
        """Whether a clock was ever wrong. Snapshots carry their time to other nodes."""
        for node in cluster.nodes.values():
            self._watch_catch_up(node)

    def started(self, node: Node) -> None:
        super().started(node)
        self._processes[node.id] = _Process(node.clock(), cursor=node.running.events.last_cursor)
        self._created.setdefault((node.id, 0), node.clock())
        self._watch_catch_up(node)

    def restored(self, node: Node) -> None:
        super().restored(node)
        if node.running.snapshots._receiving._receiver is not None:
            self._processes[node.id].received = self.runs[node.id].restored_index

    def ends(self, node: Node) -> None:
        super().ends(node)
        self.past_index.pop(node.id, None)

    def turned(self, node: Node, *, rests: bool) -> None:
        super().turned(node, rests=rests)
        process, core = self._processes[node.id], node.running.node
        if core.last_log_index:
            self._has_entries.add(node.id)
        if rests:
            self._check_cache(node)
        if core.role is NodeRole.LEADER:
            self._check_snapshots_sent(node, process)
        if core.log_snapshot_index > process.archived:
            self._check_archive(node, process)
        self._follow_past(node, process)
        if node.clock() >= process.look_at:
            process.look_at = node.clock() + retention.REVIEW_SECONDS
            self._look(node, process)

    def _look(self, node: Node, process: _Process) -> None:
        """Check the files. A node gets some time to meet the bounds."""
        files = Files(node.fs)
        assert files.is_intact or PastLimit.DAMAGE in self.causes[node.id], f"node {node.id} wrote a damaged segment"
        self._check_causes(node, process)
        problems = {"silence": self._silent_cut(node, process)}
        if files.is_intact:
            self._check_replayable(node, process, files)
            problems["budget"] = self._over_budget(node, files)
            problems["disk"] = self._past_on_low_disk(node, files)
        process.broken = Counter({bound: process.broken[bound] + 1 for bound, text in problems.items() if text})
        for bound, looks in process.broken.items():
            assert looks <= LOOKS_MAX, f"node {node.id} {problems[bound]}"

    # Memory.

    def _check_cache(self, node: Node) -> None:
        """The cache exceeds its budget only by entries that are not durable."""
        assert node.storage is not None
        stable, budget = node.storage.stable_index, node.settings.log_cache_bytes
        size = sum(len(entry.data) for entry in node.running.node._state.log._cache if entry.index <= stable)
        assert size <= budget, f"node {node.id} caches {size} bytes of durable entries, and its budget is {budget}"

    # Disk.

    def _past_bytes(self, node: Node, files: Files) -> int:
        """Return the bytes of the archive and of the old snapshots, without the beginning of the oldest segment."""
        replica = node.running
        end = replica.node.log_snapshot_index
        oldest = next(iter(files.segments.values()))
        unused = min(files.size - files.bytes_after(files.start), oldest.size + HEAD_BYTES)
        size = max(files.size - files.bytes_after(end) - unused, 0)
        # These stay for a member or a client that is reading them.
        in_use = {sending.stored.path for sending in replica.snapshots._sending.values()}
        in_use |= {stored.path for stored, _ in replica.requests.snapshots._files._leases.values()}
        old = list(files.snapshots)[: -node.settings.snapshot_keep]
        return size + sum(files.snapshots[path] for path in old if path not in in_use)

    def _over_budget(self, node: Node, files: Files) -> str:
        if node.running.durability.full:
            # A full disk cannot record a compaction, so `_past_on_low_disk()` checks this case.
            return ""
        size, budget = self._past_bytes(node, files), node.settings.snapshot_retain_bytes
        return f"keeps {size} bytes of the past, and its budget is {budget}" if size > budget else ""

    def _past_on_low_disk(self, node: Node, files: Files) -> str:
        """The past is gone if less is free than a tenth of the disk and four snapshots, because backups stop then."""
        capacity, free = node.fs.capacity_bytes, node.fs.room_bytes()
        if capacity is None or free is None:
            return ""
        newest = list(files.snapshots.values())[-1:]
        if free >= capacity // 10 + 4 * sum(newest):
            return ""
        self._happened["past: looked at on a low disk"] += 1
        if node.running.durability.full:
            # Without a record, only whole segments can go.
            kept = files.segments_before(node.running.node.log_snapshot_index)
            size = sum(files.segments[path].size for path in kept)
        else:
            size = self._past_bytes(node, files)
        return f"keeps {size} bytes of the past on a low disk, with {free} of {capacity} bytes free" if size else ""

    # Bytes sent.

    def heard(self, node: Node, frame: Frame) -> None:
        super().heard(node, frame)
        process, message = self._processes[node.id], frame.message
        if not isinstance(message, AppendEntriesResponse) or message.term != process.led_term:
            return
        if message.success:
            process.matched[frame.source] = max(process.matched.get(frame.source, 0), message.last_log_index)
        elif not message.last_log_index:
            process.empty.add(frame.source)

    def _watch_catch_up(self, node: Node) -> None:
        """Intercept the requests of `CatchUp`, because on the network they look like those of the core."""
        send = node.running._catch_up._send

        def check_and_send(peer: int, message: AppendEntriesRequest) -> None:
            if message.entries:
                self._check_entries_sent(node, peer, message)
            send(peer, message)

        node.running._catch_up._send = check_and_send

    def _check_entries_sent(self, node: Node, peer: int, message: AppendEntriesRequest) -> None:
        """Archived entries are the committed ones. They go only to a member that has a past, and lacks little."""
        self._happened["past: entries sent from the archive"] += len(message.entries)
        for entry in message.entries:
            assert entry == self.committed[entry.index], f"node {node.id} has archived {entry}, which is not committed"
        assert peer in self._has_entries, f"node {node.id} feeds its archive to node {peer}, whose log is empty"
        files = Files(node.fs)
        if files.is_intact and files.snapshots:
            lacking, limit = files.bytes_after(message.prev_log_index), self._lacking_bytes_max(files)
            assert lacking <= limit, (
                f"node {node.id} feeds its archive to node {peer}, which lacks {lacking} bytes: more than {limit}"
            )

    @staticmethod
    def _lacking_bytes_max(files: Files) -> int:
        return max(catch_up.LACKING_BYTES_MAX, *list(files.snapshots.values())[-1:], 0)

    def _check_snapshots_sent(self, node: Node, process: _Process) -> None:
        replica = node.running
        if process.led_term != replica.node.current_term:
            process.led_term, process.empty = replica.node.current_term, set()
            process.matched = {member: self._durable_to(member) for member in self.cluster.nodes}
            for member in self.cluster.nodes.values():
                if member.storage is not None:
                    process.tails[member.id] = member.storage.last_index - process.matched[member.id]
        before, process.sending_to = process.sending_to, replica.snapshots.sending_to
        for peer in process.sending_to:
            if peer not in before:
                self._happened[f"past: snapshot sent, {self._reason_for_snapshot(node, process, peer)}"] += 1

    def _durable_to(self, member: int) -> int:
        """Return the last committed entry that is on a member's disk."""
        for index in sorted(self.committed, reverse=True):
            if self._has_durable(member, index, self.committed[index].term):
                return index
        return 0

    def _reason_for_snapshot(self, node: Node, process: _Process, peer: int) -> str:
        """A snapshot costs a member its past, so it needs a reason."""
        assert node.storage is not None
        files, matched = Files(node.fs), process.matched.get(peer, 0)
        if peer in process.empty or peer not in self._has_entries:
            return "empty log"
        if matched < node.storage.archive.start.index:
            return "short archive"
        if not files.is_intact:
            return "damaged archive"
        # The probes go back over a conflicting tail in doubling steps, so they may pass the match by as much.
        probed = matched - process.tails.get(peer, 0)
        lacking, limit = files.bytes_after(probed), self._lacking_bytes_max(files)
        assert lacking > limit, (
            f"node {node.id} sends node {peer} a snapshot, although it has entry {matched} and lacks only {lacking} "
            f"bytes; the archive begins after {files.start}, and the limit is {limit}"
        )
        return "lacks too much"

    # Truth.

    def _check_archive(self, node: Node, process: _Process) -> None:
        """Read the newly archived entries. A second `Archive` does that, so the node still has to index its own."""
        wal = node.storage
        assert wal is not None
        first = max(process.archived, wal.archive.start.index) + 1
        process.archived = wal.archive.end.index
        if not Files(node.fs).is_intact:
            return
        archive = Archive(wal._segments, lambda: wal._end.offset, lambda segment: nullcontext())
        archive.start, archive.end = wal.archive.start, wal.archive.end
        for entry in archive.entries(first):
            self._happened["past: archived entries read"] += 1
            expected = self.committed.get(entry.index)
            assert entry == expected, f"node {node.id} has archived {entry}, which is not committed: {expected}"

    def _check_replayable(self, node: Node, process: _Process, files: Files) -> None:
        """The files have the state at `past_index`, and each committed entry after it."""
        assert node.storage is not None
        base = self.past_index.get(node.id)
        if base is None:
            return
        claim = f"node {node.id} says that its past begins at {base}"
        assert files.start <= base, f"{claim}, but its log begins after {files.start}"
        for index in range(base + 1, min(node.running.node.commit_index, node.storage.stable_index) + 1):
            found = files.entries.get(index)
            assert found is not None, f"{claim}, but its files lack entry {index}"
            assert found == self.committed.get(index, found), f"{claim}, but its files have {found}"
        if not base:
            return
        path = next((path for path in files.snapshots if snapshot_index(path) == base), None)
        assert path is not None, f"{claim}, but it has no such snapshot"
        if path == process.loaded:
            return
        process.loaded, machine = path, SessionMachine(KvMachine())
        try:
            machine.restore(read_chunks(read_head(path, node.fs), node.fs))
        except SnapshotDamaged:
            if PastLimit.DAMAGE not in self.causes[node.id]:
                raise
        else:
            self.check_machine(machine, base, f"the oldest base of node {node.id}")
            self._happened["past: base loaded"] += 1

    def _follow_past(self, node: Node, process: _Process) -> None:
        """Note when each base appears, and whether the oldest one goes."""
        snapshots = node.running.snapshots
        if snapshots.newest is not None:
            self._created.setdefault((node.id, snapshots.newest.index), node.clock())
        oldest = snapshots.retention.oldest
        now = None if oldest is None else oldest.index
        before, self.past_index[node.id] = self.past_index.get(node.id, now), now
        if now == process.received:
            process.is_cut = False
        elif before is not None and (now is None or now > before):
            process.is_cut = True

    def _silent_cut(self, node: Node, process: _Process) -> str:
        """A past that was cut to much less than `snapshot.retain` has a `past_limit`, and the event for it."""
        # The status copies these values. Building it here could write to the disk, outside of a turn.
        base, limit = self.past_index[node.id], node.running.snapshots.retention.limit
        if not process.is_cut or base is None:
            return ""
        created = self._created.get((node.id, base))
        if created is None or (self.has_wrong_clock and created <= process.started_at):
            # Only the time of day gives the age of a base that an earlier process has left.
            return ""
        age, retain = node.clock() - created, node.settings.snapshot_retain
        if age >= SHORT_SHARE * retain:
            return ""
        event = node.running.events.newest(["storage.past_dropped"])
        if event is not None and event.data["cause"] == limit:
            return ""
        return f"does not report that its past was cut to {age:.2f} of {retain:g} s, at {base}: past_limit is {limit!r}"

    def _check_causes(self, node: Node, process: _Process) -> None:
        """An event names only a cause that was there."""
        events, process.cursor, _ = node.running.events.after(process.cursor, "storage.past_dropped", 100_000)
        possible = set(self.causes[node.id])
        if self.has_wrong_clock:
            possible.add(PastLimit.CLOCK)
        if node.settings.snapshot_retain_bytes < 1 << 20:
            possible.add(PastLimit.BUDGET)
        for event in events:
            cause = event.data["cause"]
            assert cause in possible, f"node {node.id} blames a cut of its past on the {cause}, which was not at fault"
            self._happened[f"past: cut by {cause}"] += 1
