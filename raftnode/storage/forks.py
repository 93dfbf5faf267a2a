"""Keeps a node's files and sockets from the forked children of its program, such as workers of `multiprocessing`.

A child that outlives the node would otherwise keep the directory locked and the port in use. Peers would not see their
connections end, and removed files would keep their space.
"""

import functools
import os
from contextlib import suppress
from typing import Final

_private: Final[dict[int, tuple[int, int]]] = {}
"""The device and inode of each descriptor, because the program may get its number after it is closed."""

_is_guarded = False


def keep_from_children(descriptor: int) -> None:
    """Let this descriptor lead to /dev/null in each forked child. This does nothing before `guard_forks()`."""
    if not _is_guarded:
        return
    with suppress(OSError):  # It is closed already, or its disk has failed, which its next use reports.
        _private[descriptor] = _identity(descriptor)


def forget(descriptor: int) -> None:
    """Call this before a file is closed, because another file may get its inode too. A socket needs no call."""
    _private.pop(descriptor, None)


def _identity(descriptor: int) -> tuple[int, int]:
    found = os.fstat(descriptor)
    return found.st_dev, found.st_ino


def _drop_in_child() -> None:
    if not _private:
        return
    # The numbers stay in use, because the child has copies of the objects that close them.
    null = os.open(os.devnull, os.O_RDONLY)
    for descriptor, identity in _private.items():
        with suppress(OSError):  # It was closed.
            if _identity(descriptor) == identity:
                os.dup2(null, descriptor, inheritable=False)
    os.close(null)
    _private.clear()


@functools.cache
def guard_forks() -> None:
    """Switch this on for the whole process. Only an embedded node does: other programs may fork to become a daemon."""
    global _is_guarded
    os.register_at_fork(after_in_child=_drop_in_child)
    _is_guarded = True
