"""Keeps a node from writing onto another data directory, such as a volume that is mounted after the node has started.

An open file stays the node's own, whatever is mounted over its name, so appends need no check. A path may lead
elsewhere at any time. So each change by path first reads the identity there. Inode numbers would not do, because some
file systems change them.
"""

from collections.abc import Callable
from typing import Final

from raftnode.core.errors import StorageError
from raftnode.storage.filesystem import File, FileLock, Filesystem

LATE_VOLUME: Final = (
    "if a volume was mounted there late, its data is intact: start the node again on it, and let the service wait for "
    "the mount; otherwise put the original directory back"
)
"""The advice for `DataDirTaken`."""


class DataDirLost(StorageError):
    """The next start of a running node would not find what it has stored. `reason` says what is missing."""

    def __init__(self, path: str, reason: str) -> None:
        self.path = path
        self.reason = reason
        super().__init__(f"the data directory {path} was emptied or replaced while the node ran: {reason}")


class DataDirTaken(DataDirLost):
    """The path of a node's data directory leads to another data directory now. `reason` names its owner."""


class GuardedFilesystem:
    """The `Filesystem` for all writes into one data directory. Each change by path may raise DataDirTaken."""

    def __init__(self, fs: Filesystem, path: str, describe_other: Callable[[], str]) -> None:
        """`describe_other` reads the identity at `path`, and says whose it is; empty: not known to be another's."""
        self._fs, self._path, self._describe_other = fs, path, describe_other
        self._other = ""
        """Once set, it stays: a refused write is missing from the node's own directory, even if that returns."""
        self.on_taken: Callable[[DataDirTaken], object] = lambda error: None
        """Called at the first refusal. It must stop the node, because the writers of optional files ignore errors."""

    def check(self) -> None:
        """Raise DataDirTaken if the path leads to another data directory, or has done so before."""
        if not self._other:
            self._other = self._describe_other()
            if not self._other:
                return
            self.on_taken(DataDirTaken(self._path, self._other))
        raise DataDirTaken(self._path, self._other)

    # Changes.

    def create(self, path: str) -> File:
        self.check()
        return self._fs.create(path)

    def open(self, path: str, *, writable: bool = False) -> File:
        file = self._fs.open(path, writable=writable)
        if writable:
            # Opening changes nothing, and a check after it also covers a mount in between.
            try:
                self.check()
            except DataDirTaken:
                file.close()
                raise
        return file

    def make_directory(self, path: str) -> None:
        self.check()
        self._fs.make_directory(path)

    def rename(self, source: str, target: str) -> None:
        self.check()
        self._fs.rename(source, target)

    def remove(self, path: str) -> None:
        self.check()
        self._fs.remove(path)

    def lock(self, path: str, holder: str) -> FileLock:
        self.check()
        return self._fs.lock(path, holder)

    # The rest changes nothing.

    def exists(self, path: str) -> bool:
        return self._fs.exists(path)

    def is_directory(self, path: str) -> bool:
        return self._fs.is_directory(path)

    def list_directory(self, path: str) -> list[str]:
        return self._fs.list_directory(path)

    def sync_directory(self, path: str) -> None:
        self._fs.sync_directory(path)

    def free_bytes(self, path: str) -> int | None:
        return self._fs.free_bytes(path)

    def disk_bytes(self, path: str) -> int | None:
        return self._fs.disk_bytes(path)

    def entropy(self, size: int) -> bytes:
        return self._fs.entropy(size)
