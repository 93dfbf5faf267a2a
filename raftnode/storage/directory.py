"""Makes new names in a directory durable, and gives new files to the directory's owner."""

import errno
import os
import stat
from contextlib import suppress
from typing import Final

from raftnode.storage.sync import sync_file

_NO_DIRECTORY_SYNC: Final = (errno.EINVAL, errno.ENOTSUP)


def sync_names(descriptor: int) -> None:
    """Make the names in an open directory durable, as far as its file system can.

    Some file systems, such as the shared folders of VirtualBox, have no fsync for directories. There a new name is
    durable when the host writes it, and that cannot be forced. Raises OSError.
    """
    try:
        sync_file(descriptor)
    except OSError as error:
        if error.errno not in _NO_DIRECTORY_SYNC:
            raise


def pass_to_owner(path: str, descriptor: int | None = None) -> None:
    """Give what root has just made at `path` to the owner of its directory. Does nothing for other users.

    `descriptor` is the open file. If the system forbids it, root keeps the file: some containers have a root user
    without this right, and their node runs as root too.
    """
    if os.geteuid() != 0:
        return
    with suppress(OSError):
        owner = os.stat(os.path.dirname(os.path.abspath(path)))
        made = os.lstat(path) if descriptor is None else os.fstat(descriptor)
        # Skip a file with several names, because the directory's owner may have put a hard link to it here.
        if made.st_uid == 0 != owner.st_uid and (stat.S_ISDIR(made.st_mode) or made.st_nlink == 1):
            if descriptor is None:
                os.lchown(path, owner.st_uid, owner.st_gid)
            else:
                os.fchown(descriptor, owner.st_uid, owner.st_gid)
