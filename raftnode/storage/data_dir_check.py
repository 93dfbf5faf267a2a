"""Notices that the data directory of a running node was emptied or replaced, or that its disk was unmounted.

A process keeps writing to its open files after their names are gone. The node would acknowledge entries that its next
start cannot find, and count as a voter that has stored them.
"""

from raftnode.config import data_files
from raftnode.core.errors import StorageError
from raftnode.storage.data_dir import DataDir, DataDirError, NoDataDir, read_identity
from raftnode.storage.filesystem import MissingFileError
from raftnode.storage.guard import DataDirLost
from raftnode.storage.wal import Wal


class DataDirCheck:
    """Checks that the paths in a running node's data directory still name its files.

    A missing snapshot is not a loss, because the node can take another one: see `Snapshots.replace_missing()`.
    """

    def __init__(self, data_dir: DataDir, wal: Wal) -> None:
        self._data_dir, self._wal = data_dir, wal

    def check(self) -> None:
        """Raise DataDirLost if the data is no longer there. It takes a few system calls."""
        self._data_dir.fs.check()
        if reason := self._find_loss():
            raise DataDirLost(self._data_dir.path, reason)

    def cause_of(self, error: Exception) -> Exception:
        """Return why a running node fails: a failed write may be only a symptom of a lost directory."""
        if isinstance(error, StorageError):
            try:
                self.check()
            except DataDirLost as lost:
                return lost
        return error

    def _find_loss(self) -> str:
        """Return what is missing; empty if nothing is, or if it cannot be known now."""
        fs = self._data_dir.fs
        try:
            read_identity(self._data_dir.path, fs)
            if lost := self._wal.lost_file():
                return f"{lost} is not the file that the node writes to"
            if not fs.is_directory(self._data_dir.snapshots_path):
                return f"its directory {data_files.SNAPSHOTS} is missing"
        except NoDataDir as error:
            return error.reason
        except MissingFileError as error:
            return str(error)
        except DataDirError, StorageError:
            # The directory cannot be read now. That is not a loss, and the next write to a failed disk ends the node.
            return ""
        return ""
