"""Rebuilds the state at any index from a data directory: loads the newest whole snapshot, then applies the log.

    snapshot ...... base | log ......... committed_index | not known ... last |

A node starts in the same way (see `raftnode.core.recovery`). If the log does not hold the snapshot's last entry, a
crash came between the two, and the log is ignored. Nothing is changed, and damage only ends the log early.
"""

from collections.abc import Callable, Iterable
from typing import Final, Protocol

import msgspec

from raftnode.core.errors import SerializationError, StorageError
from raftnode.core.membership import Configuration, SnapshotMeta, decode_configuration, make_configuration
from raftnode.core.types import EntryKind, LogEntry, SnapshotPoint
from raftnode.storage.filesystem import RealFilesystem
from raftnode.storage.inspect import DataDirReader, Verification
from raftnode.storage.snapshot_file import StoredSnapshot, read_chunks

_COMMAND: Final = EntryKind.COMMAND

UNKNOWN_MEMBERS: Final = make_configuration([1])
"""Stands for the members if identity.json is lost and neither a snapshot nor the log names them."""


class Machine(Protocol):
    """The part of a state machine that a replay uses."""

    def apply(self, index: int, data: bytes) -> object:
        """Apply the command of log entry `index`."""

    def apply_level(self, index: int, data: bytes) -> object:
        """Apply the LEVEL entry `index`."""

    def restore(self, chunks: Iterable[bytes]) -> None:
        """Replace the state by a snapshot's."""


class Extent(msgspec.Struct, frozen=True):
    """How far a directory's state can be rebuilt.

    Attributes:
        base: The snapshot to begin with; None: the log from its first entry.
        members: The members in force there.
        last: The last entry that can be applied; index 0: there is none.
        committed_index: The last entry that the directory proves to be committed.
    """

    base: StoredSnapshot | None
    members: Configuration
    last: SnapshotPoint
    committed_index: int


def find_extent(reader: DataDirReader, found: Verification) -> Extent | None:
    """Return how far the state can be rebuilt; None if the snapshot before the log is missing."""
    members = found.identity.configuration if found.identity else UNKNOWN_MEMBERS
    point = reader.wal.archive.start
    end = SnapshotPoint(found.terms[-1].last_index, found.terms[-1].term) if found.terms else point
    if not found.snapshots:
        if point.index or (found.terms and found.terms[0].first_index > 1):
            return None
        return Extent(None, members, end, min(reader.wal.commit_index, end.index))
    base = found.snapshots[0]
    if not _continues(base, point, found):
        return Extent(base, base.configuration, SnapshotPoint(base.index, base.term), base.index)
    return Extent(base, base.configuration, end, max(base.index, min(reader.wal.commit_index, end.index)))


def last_members(extent: Extent, found: Verification) -> Configuration:
    """Return the members at the end of an extent, without reading the log again. Raises SerializationError."""
    change, base = found.last_change, extent.base.index if extent.base else 0
    if change is not None and base < change.index <= extent.last.index:
        return decode_configuration(change.data)
    return extent.members


def _continues(base: StoredSnapshot, point: SnapshotPoint, found: Verification) -> bool:
    """Return whether the log holds the snapshot's last entry, or begins right after it."""
    if base.index == point.index:
        return base.term == point.term
    if found.terms and found.terms[0].first_index == base.index + 1:
        # The segment before is lost, and the snapshot covers it.
        return base.term <= found.terms[0].term
    return any(run.first_index <= base.index <= run.last_index and run.term == base.term for run in found.terms)


class Replayer:
    """Applies consecutive entries to a machine that has the state of `base`. Without a base, `members` are in force."""

    def __init__(self, machine: Machine, base: StoredSnapshot | None, members: Configuration) -> None:
        self._machine = machine
        self.index, self.term, self.members = (base.index, base.term, base.configuration) if base else (0, 0, members)

    def apply(self, entry: LogEntry) -> object:
        """Apply the next entry, and return the outcome of a command. Raises StorageError."""
        self.index, self.term = entry.index, entry.term
        if entry.kind is _COMMAND:
            return self._machine.apply(entry.index, entry.data)
        if entry.kind is EntryKind.CONFIGURATION:
            self.members = decode_configuration(entry.data)
        elif entry.kind is EntryKind.LEVEL:
            self._machine.apply_level(entry.index, entry.data)
        return None


def voters(contexts: dict[int, bytes]) -> Configuration:
    """Return the configuration of the voters with these member contexts."""
    return make_configuration(contexts, contexts=contexts)


def replay(
    reader: DataDirReader,
    extent: Extent,
    to: int,
    machine: Machine,
    progress: Callable[[int], None] = lambda index: None,
) -> SnapshotMeta:
    """Bring `machine` to the state after entry `to`, which is not before the base; return its SnapshotMeta.

    `progress` is called with each applied index. Raises StorageError.
    """
    replayer = Replayer(machine, extent.base, extent.members)
    if extent.base is not None:
        _load(machine, extent.base)
    for entry in reader.entries(replayer.index + 1, to):
        replayer.apply(entry)
        progress(entry.index)
    if replayer.index != to:
        raise StorageError(f"the log in {reader.path} ends at entry {replayer.index}, before {to}")
    return SnapshotMeta(replayer.index, replayer.term, replayer.members)


def _load(machine: Machine, base: StoredSnapshot) -> None:
    try:
        machine.restore(read_chunks(base, RealFilesystem()))
    except SerializationError as error:
        raise StorageError(f"{base.path} does not fit this program's machine: {error}") from error
