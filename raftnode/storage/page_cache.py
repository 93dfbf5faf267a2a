"""Lets a check read a file from the disk. The page cache may hold a good copy of a file that is damaged there."""

import errno
import mmap
import os
from contextlib import suppress
from typing import Final

UNCACHE_BYTES: Final = max(16 << 20, mmap.PAGESIZE**2 // 8)
"""Drop a large file in aligned parts of this size. Linux keeps every folio that a range does not cover completely, and
a folio can be as large as a huge page: 2 MiB with pages of 4 KiB, and 512 MiB with pages of 64 KiB."""


def drop_cached(descriptor: int) -> None:
    """Make the next reads of an open file come from the disk. Raises OSError if its last writes cannot be stored."""
    try:
        # Linux keeps pages that are not written yet, as after a copy.
        os.fdatasync(descriptor)
    except OSError as error:
        # Pipes and read-only file systems have nothing to write.
        if error.errno in (errno.EIO, errno.ENOSPC, errno.EDQUOT):
            raise
    # This is only advice, which a pipe refuses.
    with suppress(OSError):
        os.posix_fadvise(descriptor, 0, 0, os.POSIX_FADV_DONTNEED)
