"""Lets a check read a file from the disk. The page cache may hold a good copy of a file that is damaged there."""

import errno
import mmap
import os
from contextlib import suppress
from typing import Final

from raftnode.storage.sync import sync_data

UNCACHE_BYTES: Final = max(16 << 20, mmap.PAGESIZE**2 // 8)
"""Drop a large file in aligned parts of this size. Linux keeps every folio that a range does not cover completely, and
a folio can be as large as a huge page: 2 MiB with pages of 4 KiB, and 512 MiB with pages of 64 KiB."""


def drop_cached(descriptor: int) -> None:
    """Make the next reads of an open file come from the disk. Raises OSError if its last writes cannot be stored."""
    try:
        # Linux keeps pages that are not written yet, as after a copy.
        sync_data(descriptor)
    except OSError as error:
        # Pipes and read-only file systems have nothing to write.
        if error.errno in (errno.EIO, errno.ENOSPC, errno.EDQUOT):
            raise
    uncache(descriptor, 0, 0)


def uncache(descriptor: int, offset: int, size: int) -> None:
    """Drop the stored pages of a range from the cache, if this system can. A size of 0 means up to the file's end."""
    if can_uncache():
        # This is only advice, which a pipe refuses.
        with suppress(OSError):
            os.posix_fadvise(descriptor, offset, size, os.POSIX_FADV_DONTNEED)


def can_uncache() -> bool:
    """Return whether this system lets a program drop a file from the cache. macOS does not."""
    return hasattr(os, "posix_fadvise")
