"""A running node whose data directory no longer has what it stored."""

import errno
import posixpath
from contextlib import closing
from pathlib import Path

import pytest

from raftnode.core.membership import make_configuration
from raftnode.core.types import EntryKind, LogEntry
from raftnode.storage.data_dir import DataDir
from raftnode.storage.data_dir_check import DataDirCheck
from raftnode.storage.filesystem import RealFilesystem, write_atomically
from raftnode.storage.guard import DataDirLost
from raftnode.storage.snapshots import SnapshotStore
from raftnode.storage.wal import Wal
from tests.storage.directories import DIRECTORY, make
from tests.support.filesystem import Fault, SimulatedFilesystem


class Running:
    """What a node has open that has stored three entries, and taken a snapshot of the first two."""

    def __init__(self) -> None:
        self.fs = SimulatedFilesystem()
        make(DIRECTORY, self.fs)
        data_dir = DataDir.open(DIRECTORY, self.fs)
        self.wal = Wal.open(data_dir.wal_path, self.fs)
        snapshots = SnapshotStore(data_dir.snapshots_path, self.fs)
        self.wal.append([LogEntry(1, index, b"", EntryKind.NOOP) for index in (1, 2, 3)])
        snapshots.writer(2, 1, make_configuration([1])).finish()
        self.wal.compact(2, 1)
        self.wal.sync()
        self.presence = DataDirCheck(data_dir, self.wal)
        self.presence.check()

    def remove(self, part: str) -> None:
        """Remove the files whose path has `part` in it."""
        for path in self.fs.files():
            if part in path:
                self.fs.remove(path)


@pytest.mark.parametrize(
    ("part", "reason"),
    [
        ("/", "it has no identity.json"),
        ("identity.json", "it has no identity.json"),
        ("/wal/segment-", "is not the file that the node writes to"),
    ],
)
def test_a_node_notices_that_its_next_start_would_not_find_its_data(part: str, reason: str) -> None:
    """The open files go on, and prove nothing."""
    node = Running()
    node.remove(part)
    with pytest.raises(DataDirLost, match=reason) as caught:
        node.presence.check()
    assert DIRECTORY in str(caught.value)


def test_deleted_snapshots_are_no_loss_but_their_directory_is(tmp_path: Path) -> None:
    """The node takes another snapshot, and its next start needs the directory."""
    make(tmp_path / "n1", RealFilesystem())
    with closing(DataDir.open(tmp_path / "n1")) as data_dir, closing(Wal.open(data_dir.wal_path)) as wal:
        wal.compact(2, 1)
        wal.sync()
        presence = DataDirCheck(data_dir, wal)
        presence.check()
        (tmp_path / "n1" / "snapshots").rmdir()
        with pytest.raises(DataDirLost, match="its directory snapshots is missing"):
            presence.check()


def test_a_log_that_was_replaced_by_a_copy_is_noticed() -> None:
    """A backup that is put back under a running node has not what was written since."""
    node = Running()
    (segment,) = (path for path in node.fs.files() if "/wal/segment-" in path)
    write_atomically(node.fs, segment, node.fs.contents(segment))
    with pytest.raises(DataDirLost, match=posixpath.basename(segment)):
        node.presence.check()


def test_new_segments_and_a_disk_that_cannot_be_read_now_are_no_loss() -> None:
    """Only what is certain stops a node: a failed disk ends it by its next write."""
    node = Running()
    node.fs.faults = [Fault("open", errno.EIO), Fault("is_directory", errno.EACCES)]
    for _ in range(3):
        node.presence.check()
    assert not any(fault.count for fault in node.fs.faults)
    node.wal.close()
    with closing(Wal.open(posixpath.join(DIRECTORY, "wal"), node.fs, segment_bytes=1)) as wal:
        wal.append([LogEntry(1, 4, b"", EntryKind.NOOP)])
        wal.sync()
        assert wal.lost_file() == ""
