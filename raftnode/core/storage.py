"""Storage of the log and the hard state: the protocol that the core needs, and an implementation in memory."""

import inspect
from bisect import bisect_right
from collections.abc import Iterable, Sequence
from itertools import accumulate
from operator import attrgetter
from typing import Protocol, TypeGuard, runtime_checkable

from raftnode.core.errors import LogCompacted, StorageError
from raftnode.core.membership import Configuration
from raftnode.core.types import HardState, LogEntry


@runtime_checkable
class LogStorage(Protocol):
    """The durable log and hard state of one node.

    `append`, `truncate`, `compact` and `save_hard_state` may be staged; what was staged becomes durable in the
    order of the calls. How is up to the storage and the caller: with a `sync()` in step 2 of `Ready`, for example, or
    within each call. Every method raises StorageError when the disk fails. This, or any other exception, stops the node
    permanently. `raftnode.testing.check_log_storage()` checks a storage against all of this; `check_file_storage()` is
    for one that keeps its data in files.
    """

    @property
    def stable_index(self) -> int:
        """The last index that is known to be durable: a leader counts itself only up to there.

        Every entry up to it is on the disk as it is in the log: `truncate(i)` lowers it below `i` at once. Otherwise
        entries that replace old ones would count as durable, and a crash could lose committed entries.
        """

    def append(self, entries: Sequence[LogEntry]) -> None:
        """Add entries that follow the last one without a gap."""

    def truncate(self, index: int) -> None:
        """Discard the entry at `index` and all after it. `stable_index` is below `index` afterwards."""

    def load_entries_after(self, index: int) -> Iterable[LogEntry]:
        """Return the entries above `index`, in order."""

    def load_entries(self, first: int, last: int, bytes_max: int | None = None) -> list[LogEntry]:
        """Return entries `first`..`last`, both included; at least one, and fewer if `bytes_max` is reached."""

    def compact(self, index: int, term: int) -> None:
        """Discard the entries up to the one of (`index`, `term`). A log that ends before `index` restarts there."""

    def snapshot_metadata(self) -> tuple[int, int]:
        """Return (index, term) of the last discarded entry, or (0, 0)."""

    def save_hard_state(self, state: HardState) -> None:
        """Save the term and the vote, atomically."""

    def load_hard_state(self) -> HardState:
        """Return the hard state saved last; `HardState(0, None)` if there is none."""


@runtime_checkable
class ConfigurationStorage(LogStorage, Protocol):
    """A LogStorage that also keeps the members in force at the snapshot point.

    With it `RaftNode.restore()` needs no argument. With any other storage the caller keeps the members beside its
    snapshots, and passes them to `restore()` in a `SnapshotMeta`.
    """

    def compact(self, index: int, term: int, configuration: Configuration | None = None) -> None:
        """Discard the entries up to `index`, as LogStorage says, and keep `configuration` with the snapshot point."""

    def snapshot_configuration(self) -> Configuration | None:
        """Return the configuration given to the last `compact()`; None if none was, or nothing was discarded."""


@runtime_checkable
class CommitStorage(LogStorage, Protocol):
    """A LogStorage that also keeps the commit index, as far as that needs no extra write.

    With it, a restarted node applies what it knew to be committed without waiting for a leader. With any other storage
    it learns the commit index only from a leader.
    """

    @property
    def commit_index(self) -> int:
        """An index up to which every entry is committed. It may be lower than the last known one; 0: unknown."""

    def note_commit(self, index: int) -> None:
        """Note that the entries up to `index` are committed. A later write may make this durable."""


@runtime_checkable
class CheckedStorage(LogStorage, Protocol):
    """A LogStorage that read its whole log when it was opened: `RaftNode.restore()` need not do it again."""

    def landmarks(self) -> Sequence[LogEntry] | None:
        """Return the entries after the snapshot point that restoring needs, in order; None: read them all.

        These are the first and the last entry, the first entry of each term, and every entry that is not a command.
        The log has no gaps between them.
        """


def keeps_configuration(storage: LogStorage) -> TypeGuard[ConfigurationStorage]:
    """Whether `storage` keeps the members in force at its snapshot point.

    A subclass of MemStorage does not if its `compact()` takes only LogStorage's two arguments.
    """
    if not isinstance(storage, ConfigurationStorage):
        return False
    try:
        inspect.signature(storage.compact).bind(0, 0, None)
    except TypeError:
        return False
    except NameError, ValueError:
        # The signature cannot be read: an annotation is only for type checkers, or the function is in C.
        return True
    return True


class MemStorage(ConfigurationStorage):
    """A ConfigurationStorage in memory. Everything is durable at once, for as long as the object lives."""

    def __init__(self) -> None:
        """Create an empty log, with the hard state of a new node."""
        self._entries: list[LogEntry] = []
        self._snapshot = (0, 0)
        self._configuration: Configuration | None = None
        self._hard_state = HardState()

    @property
    def stable_index(self) -> int:
        return self._snapshot[0] + len(self._entries)

    @property
    def last_term(self) -> int:
        """The term of the log's last entry, discarded or not; 0: there never was one."""
        return self._entries[-1].term if self._entries else self._snapshot[1]

    def append(self, entries: Sequence[LogEntry]) -> None:
        if entries:
            self._extend(entries)

    def truncate(self, index: int) -> None:
        if index <= self._snapshot[0]:
            raise StorageError(f"truncate at {index}: the log begins after {self._snapshot[0]}")
        del self._entries[index - self._snapshot[0] - 1 :]

    def load_entries_after(self, index: int) -> list[LogEntry]:
        if index < self._snapshot[0]:
            raise LogCompacted(index + 1, self._snapshot[0] + 1)
        return self._entries[index - self._snapshot[0] :]

    def load_entries(self, first: int, last: int, bytes_max: int | None = None) -> list[LogEntry]:
        base = self._snapshot[0] + 1
        if first < base:
            raise LogCompacted(first, base)
        found = self._entries[first - base : last - base + 1]
        if bytes_max is None:
            return found
        return found[: count_within(found, bytes_max)]

    def compact(self, index: int, term: int, configuration: Configuration | None = None) -> None:
        if index <= self._snapshot[0]:
            return
        del self._entries[: index - self._snapshot[0]]
        self._snapshot, self._configuration = (index, term), configuration

    def snapshot_configuration(self) -> Configuration | None:
        return self._configuration

    def snapshot_metadata(self) -> tuple[int, int]:
        return self._snapshot

    def save_hard_state(self, state: HardState) -> None:
        self._hard_state = state

    def load_hard_state(self) -> HardState:
        return self._hard_state

    def _extend(self, entries: Sequence[LogEntry]) -> None:
        last = self._snapshot[0] + len(self._entries)
        if entries[0].index != last + 1:
            raise StorageError(f"append at {entries[0].index}: the log ends at {last}")
        self._entries.extend(entries)

    def _show(self, other: MemStorage) -> None:
        """Become a copy of `other`."""
        self._entries, self._snapshot, self._hard_state = other._entries[:], other._snapshot, other._hard_state
        self._configuration = other._configuration


def data_bytes(entries: Iterable[LogEntry]) -> int:
    """Return how many bytes of data the entries have."""
    return sum(map(len, map(_data_of, entries)))


def count_within(entries: Sequence[LogEntry], bytes_max: int) -> int:
    """Return how many leading entries fit in `bytes_max` bytes of data: at least one if there is one."""
    if data_bytes(entries) <= bytes_max:
        return len(entries)
    return max(1, bisect_right(data_ends(entries), bytes_max))


def data_ends(entries: Iterable[LogEntry], initial: int | None = None) -> list[int]:
    """Return for each entry how many bytes of data there are up to its end.

    With `initial`, count from that number on, and return it first.
    """
    return list(accumulate(map(len, map(_data_of, entries)), initial=initial))


_data_of = attrgetter("data")
