"""Notices that the process was forked. A child must not use the connections, session or locks of its parent."""

import os

_count = 0


def _count_fork() -> None:
    global _count
    _count += 1


os.register_at_fork(after_in_child=_count_fork)


def forks() -> int:
    """Return how many forks led to this process: a child's number is higher than its parent's."""
    return _count


def this_process() -> tuple[int, int]:
    """Return what identifies this process. Some servers fork without telling Python, so both numbers are needed."""
    return _count, os.getpid()
