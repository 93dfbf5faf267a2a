"""Removes old segments and snapshots without holding up the node.

A file system may need 100 ms to free 64 MiB, and all nodes remove their files after the same entry. The work begins
when a file has neither a name nor a descriptor. So the name is removed at once, and a thread closes the descriptor.
"""

import posixpath
import threading
from typing import Final

from raftnode.core.errors import StorageError
from raftnode.storage.filesystem import PART_SUFFIX, File, RealFilesystem

FREE_BYTES_MIN: Final = 256 << 20
"""With less free space than this, the node waits until a file's space is free."""


class DeferredUnlinkFilesystem(RealFilesystem):
    """The operating system's files. A removed file's space becomes free a moment after `remove()` has returned."""

    def remove(self, path: str) -> None:
        file = self._keep_open(path)
        try:
            super().remove(path)
        except StorageError:
            if file is not None:
                file.close()
            raise
        if file is not None:
            _close_beside(file)

    def _keep_open(self, path: str) -> File | None:
        """Open a file that is about to be removed. None: its space must be freed at once."""
        free = self.free_bytes(posixpath.dirname(path))
        if path.endswith(PART_SUFFIX) or free is None or free < FREE_BYTES_MIN:
            # The next write may need this space. An unfinished file may have reached a quota, which `free` omits.
            return None
        try:
            return self.open(path)
        except StorageError:
            # An unreadable file can still be removed.
            return None


def _close_beside(file: File) -> None:
    try:
        threading.Thread(target=file.close, name="raftnode-freeing", daemon=True).start()
    except RuntimeError:
        # The system allows no further thread.
        file.close()
