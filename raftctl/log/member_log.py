"""Reads the committed log of a running member."""

from collections.abc import Generator, Iterator
from typing import Final

from raftctl.cli.context import CommandContext
from raftctl.cluster.connection import Cluster
from raftctl.log.source import LogSource
from raftctl.output.output import wipe_progress
from raftctl.output.progress import reading_reporter
from raftnode.cli_common.advice import advise, join
from raftnode.cli_common.errors import InternalError, Unreachable
from raftnode.client.deadline import Deadline
from raftnode.wire.client import GetLog, ListSnapshots, LogEntryView, LogResult, SnapshotInfo, TimeSpan
from raftnode.wire.entries import FEATURE_LEVEL
lazy from raftctl.cluster.fetch import ROUND_S, fetch_view
lazy from raftctl.cluster.view import Member, View, find_one_member
lazy from raftctl.snapshots.download import read_chunks
lazy from raftnode.storage.snapshot_file import StoredSnapshot

SILENT_S: Final = 3.0
"""How long to wait for the log of a member that did not give its status, unless --timeout is shorter."""
COMMITTED_MS: Final = 1000
"""How long a member may take to learn that an entry is committed."""
NO_INDEX: Final = 2**62


class MemberSource(LogSource):
    """A member's log. Without `only`, other members may give parts of it."""

    def __init__(self, ctx: CommandContext, cluster: Cluster, view: View, member: Member, *, only: bool = True) -> None:
        self.log = MemberLog(ctx, cluster, member.route if only else "")
        self._cluster = cluster
        self._ctx = ctx
        self._first_member = member
        self._by_address: dict[str, Member] = {} if only else {m.route: m for m in view.members}
        if not only:
            cluster.start_at(str(member.route))
        self.cluster_id = view.cluster_id
        if member.is_unforwarded:
            raise member.unreachable("its log is read from the node itself")
        if member.status is None:
            # The member may still answer. If not, this raises the reason.
            self.first_index, self.last_index = self.log.extent(min(SILENT_S, ctx.timeout))
        else:
            self.first_index, self.last_index = member.status.first_log_index, member.status.commit_index
        self.committed_to = self.last_index

    @property
    def node(self) -> str:
        return self._member.name

    @property
    def _member(self) -> Member:
        return self._by_address.get(self._cluster.node, self._first_member)

    def find_again(self) -> None:
        """Continue with the member that has this name now, because a node that joins again gets a new id."""
        if not self.log.address:
            return
        self._cluster.deadline = Deadline(self._ctx.timeout)
        for member in fetch_view(self._cluster, ROUND_S).members:
            if member.name == self.node and member.status is not None:
                self._first_member, self.log.address = member, member.route

    def read(self, first: int, last: int) -> Iterator[LogEntryView]:
        return self.log.read(first, last)

    def snapshots(self) -> tuple[tuple[int, str], ...]:
        return tuple((each.index, each.created_at) for each in self.log.snapshots())

    def snapshot_chunks(self, index: int) -> Generator[bytes, None, StoredSnapshot]:

        # If the snapshot is gone, the member answers that it has none of term 0.
        term = next((each.term for each in self.log.snapshots() if each.index == index), 0)
        return (yield from read_chunks(self._ctx, self._cluster, self._member, index, term))

    def time_spans(self) -> list[TimeSpan]:
        return self.log.time_spans()

    def begins_at(self) -> int:
        return self.log.extent()[0]

    def requests(self) -> int:
        return self.log.requests


class MemberLog:
    """The committed log of the member at `address` (empty: of any node), with a new deadline for each page."""

    def __init__(self, ctx: CommandContext, cluster: Cluster, address: str) -> None:
        self._ctx = ctx
        self._cluster = cluster
        self.address = address
        self._report = reading_reporter()
        self.requests = 0

    def page(self, first: int, last: int, wait_ms: int = 0, timeout: float | None = None) -> LogResult:
        """Return the entries from `first` on. If there are none, the node waits for them up to `wait_ms`."""
        self.requests += 1
        request = GetLog(0, first, last, wait_ms, level=FEATURE_LEVEL, summaries=False, may_pause=True)
        while True:
            self._cluster.deadline = Deadline((timeout or self._ctx.timeout) + wait_ms / 1000)
            result = self._cluster.call_any(request, self.address)
            if not result.is_indexing:
                break
            self._report(f"the node is indexing its archive for entry {first}")
        if result.entries and (reached := result.entries[-1].entry.index) < result.commit_index:
            self._report(f"reading the log: entry {reached} of {result.commit_index}")
        elif wait_ms:
            # A follower of the log has caught up.
            wipe_progress()
        return result

    def extent(self, timeout: float | None = None) -> tuple[int, int]:
        """Return the first index of the log, and the last that is committed."""
        end = self.page(NO_INDEX, NO_INDEX, timeout=timeout)
        return end.first_log_index, end.commit_index

    def read(self, first: int, last: int) -> Iterator[LogEntryView]:
        """Give the entries `first`..`last`, which are committed. Raises CommandError."""
        while first <= last:
            # A follower learns a moment later which entries are committed.
            entries = self.page(first, last).entries or self.page(first, last, COMMITTED_MS).entries
            indexes = [view.entry.index for view in entries]
            if not indexes or indexes != list(range(first, first + len(indexes))):
                raise InternalError(
                    f"{self.address or 'a node'} did not return the entries from {first} on",
                    f"it reported that it has the entries up to {last}",
                    "repeat the command, or ask another member with --node",
                )
            yield from entries
            first += len(entries)

    def time_spans(self) -> list[TimeSpan]:
        """Return the times that the node remembers."""
        self._cluster.deadline = Deadline(self._ctx.timeout)
        return self._cluster.call_any(GetLog(0, NO_INDEX, NO_INDEX, spans=True), self.address).spans

    def snapshots(self) -> list[SnapshotInfo]:
        self._cluster.deadline = Deadline(self._ctx.timeout)
        return self._cluster.call_any(ListSnapshots(0), self.address).snapshots


def member_source(ctx: CommandContext, cluster: Cluster, node: str | None) -> MemberSource:
    """Return the log of a member; without `node`, the leader's. Raises CommandError."""
    view = fetch_view(cluster, ROUND_S)
    source = MemberSource(ctx, cluster, view, _chosen(view, node), only=node is not None)
    view.warn_if_stale(ctx.note)
    return source


def _chosen(view: View, node: str | None) -> Member:
    if node is not None:
        return find_one_member(view, node)
    answering = [m for m in view.members if m.status is not None]
    leading = [m for m in answering if m.role == "leader"]
    if not answering:
        raise Unreachable("no member answers", join("; ", view.reasons), advise("check which nodes are up", "status"))
    return (leading or answering)[0]
