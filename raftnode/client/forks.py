"""Notices that the process was forked. A child must not use the connections, session or locks of its parent."""

import os
from threading import get_ident

_count = 0
_forking_threads: set[tuple[int, int]] = set()


def _count_fork() -> None:
    global _count
    _forking_threads.add(this_thread())
    _count += 1


os.register_at_fork(after_in_child=_count_fork)


def forks() -> int:
    """Return how many forks led to this process: a child's number is higher than its parent's."""
    return _count


def this_process() -> tuple[int, int]:
    """Return what identifies this process. Some servers fork without telling Python, so both numbers are needed."""
    return _count, os.getpid()


def this_thread() -> tuple[int, int]:
    """Return what identifies this thread among the threads of this process and its ancestors."""
    return _count, get_ident()


def was_forked_by(thread: tuple[int, int]) -> bool:
    """Return whether a thread of an ancestor made one of the forks that led to this process."""
    return thread in _forking_threads
