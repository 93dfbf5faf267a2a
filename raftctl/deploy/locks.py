"""Keeps other runs out of a directory and off its machines."""

import fcntl
import os
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from raftctl.deploy.machines import Machines
from raftctl.local.atomic_write import cannot_write
from raftnode.cli_common.errors import ConflictError


class Locks:
    """A context manager that locks the directory of a cluster file, and the machines as they are asked."""

    def __init__(self, cluster_file: Path, machines: Machines) -> None:
        self._cluster_file, self._machines = cluster_file, machines
        self._held = ExitStack()

    def __enter__(self) -> Locks:
        # Without a directory, reading the cluster file gives the better error.
        if self._cluster_file.parent.is_dir():
            self._held.enter_context(only_run(self._cluster_file))
        self._held.enter_context(self._machines.locking())
        return self

    def __exit__(self, *_: object) -> None:
        self._held.close()

    @contextmanager
    def released(self) -> Iterator[None]:
        """Let colleagues work while this run waits for a person. All that it has read may be out of date afterward."""
        self._held.close()
        yield
        self.__enter__()


@contextmanager
def only_run(cluster_file: Path) -> Iterator[None]:
    """Keep other deployments out of the directory during the block. Raises ConflictError if one is at work."""
    path = cluster_file.parent / ".deploy.lock"
    try:
        lock = path.open("a")
    except OSError as error:
        raise cannot_write(str(path), error) from error
    with lock:
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
            # The previous holder may have deleted the file after we opened it.
            is_ours = os.fstat(lock.fileno()).st_nlink > 0
        except BlockingIOError:
            is_ours = False
        if not is_ours:
            raise ConflictError(f"another command is deploying {cluster_file}", f"it holds {path}", "wait for it")
        try:
            yield
        finally:
            path.unlink(missing_ok=True)
