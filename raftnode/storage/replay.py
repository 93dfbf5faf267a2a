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
from raftnode.core.types import EntryKind, SnapshotPoint
from raftnode.storage.filesystem import RealFilesystem
from raftnode.storage.inspect import DataDirReader, Verification
from raftnode.storage.snapshot_file import StoredSnapshot, read_chunks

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
    point = SnapshotPoint(*reader.wal.snapshot_metadata())
    end = SnapshotPoint(found.terms[-1].last_index, found.terms[-1].term) if found.terms else point
    if not found.snapshots:
        if point.index or (found.terms and found.terms[0].first_index > 1):
            return None
        return Extent(None, members, end, min(reader.wal.commit_index, end.index))
    base = found.snapshots[0]
    if not _continues(base, point, found):
        return Extent(base, base.configuration, SnapshotPoint(base.index, base.term), base.index)
    return Extent(base, base.configuration, end, max(base.index, min(reader.wal.commit_index, end.index)))


def _continues(base: StoredSnapshot, point: SnapshotPoint, found: Verification) -> bool:
    """Return whether the log holds the snapshot's last entry, or begins right after it."""
    if base.index == point.index:
        return base.term == point.term
    if found.terms and found.terms[0].first_index == base.index + 1:
        # The segment before is lost, and the snapshot covers it.
        return base.term <= found.terms[0].term
    return any(run.first_index <= base.index <= run.last_index and run.term == base.term for run in found.terms)


def replay(
    reader: DataDirReader,
    extent: Extent,
    to: int,
    machine: Machine | None = None,
    progress: Callable[[int], None] = lambda index: None,
) -> SnapshotMeta:
    """Bring `machine` to the state after entry `to`, which is not before the base; return its SnapshotMeta.

    Without a machine only the members are followed. `progress` is called with each applied index. Raises StorageError.
    """
    index, term, members = 0, 0, extent.members
    if extent.base is not None:
        index, term = extent.base.index, extent.base.term
        if machine is not None:
            _load(machine, extent.base)
    for entry in reader.entries(index + 1, to):
        if entry.kind is EntryKind.CONFIGURATION:
            members = decode_configuration(entry.data)
        elif entry.kind is EntryKind.COMMAND and machine is not None:
            machine.apply(entry.index, entry.data)
        elif entry.kind is EntryKind.LEVEL and machine is not None:
            machine.apply_level(entry.index, entry.data)
        index, term = entry.index, entry.term
        progress(index)
    if index != to:
        raise StorageError(f"the log in {reader.path} ends at entry {index}, before {to}")
    return SnapshotMeta(index, term, members)


def _load(machine: Machine, base: StoredSnapshot) -> None:
    try:
        machine.restore(read_chunks(base, RealFilesystem()))
    except SerializationError as error:
        raise StorageError(f"{base.path} does not fit this program's machine: {error}") from error
