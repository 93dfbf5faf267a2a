"""Decides whether a node on a network may run without TLS because it was upgraded from 0.1.0, which had no TLS.

Later versions refuse such a start, unless node.toml allows it: a certificate may be missing because a mount failed. But
an upgrade must not stop a node whose data directory only 0.1.0 has used. The first start after the upgrade leaves a
mark in the directory, and later starts look for it. The first use of TLS removes the mark.
"""

from os import PathLike, fspath
from os.path import join
from typing import Final

from raftnode.config import data_files
from raftnode.storage.filesystem import Filesystem, RealFilesystem, write_atomically
from raftnode.storage.watermark import FILE_NAME as WATERMARK

_LATER: Final = (join(data_files.WAL, WATERMARK), data_files.EVENTS)
"""Names that every version after 0.1.0 leaves in a data directory, but 0.1.0 does not."""


class LegacyPlaintext:
    """Finds out whether a data directory's node has ever used TLS. Each call reads the directory again."""

    def __init__(self, data_dir: str | PathLike[str], fs: Filesystem | None = None) -> None:
        self._path = fspath(data_dir)
        self._mark = join(self._path, data_files.NEVER_TLS)
        self._fs = fs or RealFilesystem()

    @property
    def lasts(self) -> bool:
        """Whether the node comes from 0.1.0 and has never used TLS."""
        if self._fs.exists(self._mark):
            return True
        return self._has(data_files.IDENTITY) and not any(map(self._has, _LATER))

    def keep(self) -> None:
        """Leave the mark for later starts. Call this before the log is opened. Raises StorageError."""
        if not self._fs.exists(self._mark):
            write_atomically(self._fs, self._mark, b"")

    def end(self) -> None:
        """Remove the mark: the node uses TLS, and needs its certificates from now on. Raises StorageError."""
        if self._fs.exists(self._mark):
            self._fs.remove(self._mark)
            self._fs.sync_directory(self._path)

    def _has(self, name: str) -> bool:
        return self._fs.exists(join(self._path, name))
