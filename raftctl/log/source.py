"""Reads a log page by page, from a member or a data directory."""

import os
from abc import ABC, abstractmethod
from collections.abc import Callable, Generator, Iterable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from typing import Final, TypeVar

from raftctl.bundle.recording import Recording
from raftctl.cli.command import Opt
from raftctl.cli.context import CommandContext
from raftctl.cluster.connection import Cluster
from raftctl.cluster.fetch import ROUND_S, fetch_view
from raftctl.cluster.view import Member, View, find_one_member
from raftctl.local.atomic_write import cannot_read
from raftctl.offline.data_dir import OfflineLog, chunks_of, open_log, storage_errors
from raftctl.output.output import wipe_progress
from raftctl.output.progress import reading_reporter
from raftctl.snapshots.download import checked, read_pieces
from raftctl.snapshots.nodes import SnapshotUnavailable
from raftnode.cli_common.advice import advise, join, raftctl
from raftnode.cli_common.errors import CommandError, InternalError, NotFound, Unreachable, UsageError
from raftnode.cli_common.text import quote
from raftnode.client.deadline import Deadline
from raftnode.config import data_files
from raftnode.storage.snapshot_file import BlockReader, StoredSnapshot
from raftnode.wire.client import GetLog, ListSnapshots, LogEntryView, LogResult, SnapshotInfo
from raftnode.wire.entries import FEATURE_LEVEL

SILENT_S: Final = 3.0
"""How long to wait for the log of a member that did not give its status, unless --timeout is shorter."""
COMMITTED_MS: Final = 1000
"""How long a member may take to learn that an entry is committed."""
NO_INDEX: Final = 2**62
ROUNDS: Final = 3
"""How often to start again because entries were discarded while they were read."""

PART_ENTRIES: Final = 1000
PART_BYTES: Final = 1024 * 1024
"""How many entries, or bytes of their data, are printed at once."""

T = TypeVar("T")


class LogSource(ABC):
    """A log to read entries from. It is empty if `first_index` is above `last_index`."""

    cluster_id: str | None
    first_index: int
    last_index: int
    committed_to: int
    """The last entry that is known to be committed."""
    data_dir: str | None = None
    """None: a member's log, of which only committed entries are shown."""
    damage: CommandError | None = None
    """The error for a part of the log that cannot be read, if there is one."""

    @property
    @abstractmethod
    def node(self) -> str:
        """The name of the node that gives the entries. Another member may take over."""

    @abstractmethod
    def read(self, first: int, last: int) -> Iterator[LogEntryView]:
        """Give the entries `first`..`last`, with one page in memory at a time. Raises CommandError."""

    @abstractmethod
    def snapshots(self) -> tuple[tuple[int, str], ...]:
        """Return each snapshot's last entry and when it was taken, newest first."""

    @abstractmethod
    def snapshot_chunks(self, index: int) -> Generator[bytes, None, StoredSnapshot]:
        """Give the machine's chunks in the snapshot of entry `index`, and return its head. Raises CommandError."""

    def segments(self) -> tuple[tuple[str, int], ...] | None:
        """Return the files of the log with their sizes; None for a member, which does not report them."""
        return None

    def bases(self) -> dict[int, str]:
        """Return the states from which the log can be replayed: the time of each snapshot, by its last entry.

        Index 0 is the empty state before entry 1, which has no time.
        """
        found = dict([(0, ""), *self.snapshots()])
        return {index: found[index] for index in sorted(found) if self.first_index - 1 <= index <= self.committed_to}

    def begins_at(self) -> int:
        """Return the present first index: a member may have discarded entries since `first_index` was read."""
        return self.first_index

    def intact_from(self, first: int, last: int) -> int:
        """Return `first`, or where the log begins after damage of the past in these entries. Raises CommandError."""
        return first

    def requests(self) -> int:
        """Return how many requests for entries were made so far."""
        return 0

    def committed_word(self, view: LogEntryView) -> str:
        """Return an entry's cell in the column COMMITTED."""
        return "yes" if view.entry.index <= self.committed_to else "unknown"

    def check_range(self, first: int) -> None:
        """Raise CommandError if the log ends before entry `first`."""
        if first > self.last_index:
            look = raftctl("log info") if self.data_dir is None else raftctl("log info --data-dir", self.data_dir)
            raise self.damage or NotFound(
                f"there is no entry {first} yet",
                f"the log of {self.node} ends at entry {self.last_index}",
                "see where the log begins and ends: " + look,
            )


@contextmanager
def log_source(
    ctx: CommandContext, node: str | None, data_dir: str | None, *, checks_past: bool = True
) -> Iterator[LogSource]:
    """Give the log of a data directory or a member; without either, the leader's. Raises CommandError.

    Without `checks_past`, a directory's log may turn out to begin later, as a member's does.

    --timeout is how long each page may take. If the leader is slow, another member gives the page, because all members
    have the same committed entries.
    """
    if data_dir is not None:
        if node is not None:
            raise UsageError(
                "--data-dir and --node cannot be used together",
                "a data directory is read from files, without asking a node",
                "use only one of them",
            )
        with open_log(data_dir, checks_past=checks_past) as log:
            yield DirectorySource(log)
        return
    with ctx.cluster() as cluster:
        yield member_source(ctx, cluster, node)


def member_source(ctx: CommandContext, cluster: Cluster, node: str | None) -> "MemberSource":
    """Return the log of a member; without `node`, the leader's. Raises CommandError."""
    view = fetch_view(cluster, ROUND_S)
    source = MemberSource(ctx, cluster, view, _chosen(view, node), only=node is not None)
    view.warn_if_stale(ctx.note)
    return source


@contextmanager
def log_sources(ctx: CommandContext, places: Sequence[str]) -> Iterator[list[LogSource]]:
    """Give several logs: a place with a slash is a data directory, or a node of a bundle; any other is a member.

    Raises CommandError.
    """
    with ExitStack() as stack:
        cluster = None
        sources = []
        for place in places:
            bundle, _, node = place.rpartition("/")
            if os.path.isfile(bundle):
                sources.append(stack.enter_context(_bundled(ctx, bundle, node)))
                continue
            if _is_path(place):
                sources.append(DirectorySource(stack.enter_context(open_log(place))))
                continue
            if cluster is None:
                cluster = stack.enter_context(ctx.cluster())
                view = fetch_view(cluster, ROUND_S)
            sources.append(MemberSource(ctx, cluster, view, _named(view, place)))
        if cluster is not None:
            view.warn_if_stale(ctx.note)
        yield sources


def from_first(sources: Sequence[LogSource], read: Callable[[int], T]) -> T:
    """Call `read` with the first index that all logs have; again if entries are discarded before they are read."""
    first = max(source.first_index for source in sources)
    for _ in range(ROUNDS - 1):
        try:
            return read(first)
        except NotFound as error:
            if not discarded(error):
                raise
            first = max(source.begins_at() for source in sources)
    return read(first)


def _is_path(place: str) -> bool:
    """Return whether this is a data directory: no name, id or address of a member has a slash, or is only dots."""
    return "/" in place or place in (".", "..")


def _named(view: View, place: str) -> Member:
    try:
        return find_one_member(view, place)
    except NotFound as error:
        if os.path.isdir(place):
            error.next_step = f"for the data directory of that name, write: {quote(f'./{place}')}"
        elif os.path.isfile(place):
            error.next_step = f"for the log of a node in that bundle, write: {quote(f'{place}/{view.members[0].name}')}"
        raise


@contextmanager
def _bundled(ctx: CommandContext, file: str, node: str) -> Iterator[LogSource]:
    """Give the log of a node in a bundle."""
    recording = Recording(file)
    with Cluster(recording.endpoints, Deadline(ctx.timeout), recording=recording) as cluster:
        view = fetch_view(cluster, ROUND_S)
        yield MemberSource(ctx, cluster, view, find_one_member(view, node))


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
        pieces = read_pieces(self._ctx, self._cluster, self._member, index, term, can_restart=True, only=False)
        reader = BlockReader()
        try:
            for _, chunks in checked(self._ctx, pieces, self._member, reader, "reading a snapshot"):
                yield from chunks
        except SnapshotUnavailable as cause:
            raise cause.error from cause
        return reader.stored(f"the snapshot of {self.node}")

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

    def snapshots(self) -> list[SnapshotInfo]:
        self._cluster.deadline = Deadline(self._ctx.timeout)
        return self._cluster.call_any(ListSnapshots(0), self.address).snapshots


class DirectorySource(LogSource):
    """The log in a data directory."""

    def __init__(self, log: OfflineLog) -> None:
        self._log = log
        self.cluster_id = log.cluster_id
        self.first_index, self.last_index, self.committed_to = log.first_index, log.last_index, log.committed_to
        self.data_dir = log.data_dir
        self.damage = log.damaged() if log.damage else None

    def segments(self) -> tuple[tuple[str, int], ...]:
        return tuple(_segments(os.path.join(self._log.data_dir, data_files.WAL)))

    @property
    def node(self) -> str:
        return self._log.node

    def read(self, first: int, last: int) -> Iterator[LogEntryView]:
        if self.damage and first < self.first_index:
            # Unless the entry was compacted, which this raises, it is behind the damage.
            next(self._log.read(first, 0), None)
            raise self.damage
        for view in self._log.read(first, last):
            first = view.entry.index + 1
            yield view
        if first <= last and not self.damage:
            raise NotFound(
                f"entry {first} disappeared while the log was read",
                f"{self.node} is running and replaced the end of its log, or a snapshot covers it now",
                "repeat the command",
            )

    def begins_at(self) -> int:
        self.first_index = self._log.begins_at()
        return self.first_index

    def intact_from(self, first: int, last: int) -> int:
        self._log.check(first, last)
        return max(first, self.begins_at())

    def snapshots(self) -> tuple[tuple[int, str], ...]:
        return tuple((each.index, each.created_at) for each in self._log.snapshots)

    def snapshot_chunks(self, index: int) -> Generator[bytes, None, StoredSnapshot]:
        stored = next(each for each in self._log.snapshots if each.index == index)
        with storage_errors():
            yield from chunks_of(stored)
        return stored


def _segments(directory: str) -> Iterator[tuple[str, int]]:
    try:
        with os.scandir(directory) as found:
            files = sorted((entry.name, entry.path) for entry in found if entry.name.endswith(".wal"))
    except OSError as error:
        raise cannot_read(directory, error) from error
    for _, path in files:
        try:
            yield path, os.stat(path).st_size
        except FileNotFoundError:
            # A running node removed it, because a snapshot covers its entries.
            continue


def _chosen(view: View, node: str | None) -> Member:
    if node is not None:
        return find_one_member(view, node)
    answering = [m for m in view.members if m.status is not None]
    leading = [m for m in answering if m.role == "leader"]
    if not answering:
        raise Unreachable("no member answers", join("; ", view.reasons), advise("check which nodes are up", "status"))
    return (leading or answering)[0]


def in_parts(views: Iterable[LogEntryView]) -> Iterator[list[LogEntryView]]:
    """Give entries in parts that can be printed while the next ones are read."""
    part: list[LogEntryView] = []
    size = 0
    for view in views:
        part.append(view)
        size += len(view.entry.data)
        if len(part) == PART_ENTRIES or size >= PART_BYTES:
            yield part
            part, size = [], 0
    if part:
        yield part


def pages_backward(source: LogSource, first: int, last: int) -> Iterator[Iterator[LogEntryView]]:
    """Give the entries `first`..`last` in pages, the last page first. Entries that were discarded since are missing."""

    def page(begin: int, end: int) -> Iterator[LogEntryView]:
        nonlocal first
        try:
            if (intact := source.intact_from(begin, end)) > begin:
                first = end + 1
            yield from source.read(intact, end)
        except NotFound as error:
            if not discarded(error):
                raise
            first = end + 1

    while first <= last:
        yield page(max(first, last - PART_ENTRIES + 1), last)
        last -= PART_ENTRIES


def check_order(first: int, last: int) -> None:
    """Raise UsageError if a range ends before it starts."""
    if first > last:
        raise UsageError(
            f"{first} to {last} is not a range of the log",
            "a range cannot end before it starts",
            advise("see where the log begins and ends", "log info"),
        )


def discarded(error: NotFound) -> bool:
    """Return whether entries are missing because a snapshot has taken their place."""
    return error.code == "E_COMPACTED"


NODE: Final = Opt("--node", "Ask this member.", "MEMBER", default_text="the leader, or any node that answers")
