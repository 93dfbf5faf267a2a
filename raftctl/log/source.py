"""What every log offers, and how to read it page by page."""

from abc import ABC, abstractmethod
from collections.abc import Callable, Generator, Iterable, Iterator, Sequence
from typing import Final

from raftnode.cli_common.advice import raftctl
from raftnode.cli_common.errors import CommandError, NotFound
from raftnode.wire.client import LogEntryView, TimeSpan
lazy from raftnode.storage.snapshot_file import StoredSnapshot

ROUNDS: Final = 3
"""How often to start again because entries were discarded while they were read."""

PART_ENTRIES: Final = 1000
PART_BYTES: Final = 1024 * 1024
"""How many entries, or bytes of their data, are printed at once."""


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

    def time_spans(self) -> list[TimeSpan]:
        """Return the times that are known without reading the entries. Raises CommandError."""
        return []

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


def from_first[T](sources: Sequence[LogSource], read: Callable[[int], T]) -> T:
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


def discarded(error: NotFound) -> bool:
    """Return whether entries are missing because a snapshot has taken their place."""
    return error.code == "E_COMPACTED"
