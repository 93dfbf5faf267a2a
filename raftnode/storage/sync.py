"""Waits until what was written is on the disk, also on macOS, where raftctl saves an operator's files."""

import errno
import fcntl
import os
from typing import Final

_NO_FULL_SYNC: Final = (errno.EINVAL, errno.ENODEV, errno.ENOTSUP, errno.ENOTTY, errno.EOPNOTSUPP)
"""How network file systems and devices refuse F_FULLFSYNC. After any other error, a retry could hide lost data."""


def sync_file(descriptor: int) -> None:
    """Make an open file or directory durable. Raises OSError."""
    # On macOS, fsync() leaves the data in the drive's cache.
    if (full_sync := getattr(fcntl, "F_FULLFSYNC", None)) is None:
        os.fsync(descriptor)
        return
    try:
        fcntl.fcntl(descriptor, full_sync)
    except OSError as error:
        if error.errno not in _NO_FULL_SYNC:
            raise
        os.fsync(descriptor)


def sync_data(descriptor: int) -> None:
    """Like `sync_file()`, but the file's times need not be durable."""
    getattr(os, "fdatasync", sync_file)(descriptor)
