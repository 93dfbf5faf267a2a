"""Judges a data directory whose disk may have failed. Such a node must not keep a command from the other nodes."""

import os
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import NamedTuple

from raftctl.launcher.file_advice import FileAdvice
from raftctl.launcher.processes import O_PATH, lock_held
from raftctl.local.cluster_files import is_taken
from raftnode.cli_common.advice import advise_shell
from raftnode.cli_common.errors import ConflictError, UsageError
from raftnode.cli_common.text import quote
from raftnode.config import data_files
from raftnode.config.cluster_file import ClusterFile, ClusterNode


class Obstacle(NamedTuple):
    """Why the directory of a removed node is not renamed."""

    why: str
    way_out: str
    """How to free the path for a new node."""


def rename_obstacle(file: ClusterFile, node: ClusterNode) -> Obstacle | None:
    """Return what keeps a node's directory in its place, as far as that is known before a try."""
    path = Path(node.data_path)
    if not os.path.lexists(path) and not why_unreadable(node.data_path):
        return None
    others = [file.path.absolute(), *(Path(other.data_path) for other in file.nodes if other.name != node.name)]
    if any(other.is_relative_to(path) for other in others):
        return Obstacle("it also has other files of the cluster", f"move the files of {node.name} out of {path}")
    if why := why_unreadable(node.data_path):
        return Obstacle(f"it cannot be read: {why}", f"unmount {path}, or move it away")
    if _is_mount_point(node.data_path):
        unmount = advise_shell(f"move all files out of {path}, or unmount it", f"umount {quote(path)}")
        return Obstacle("it is a mount point", unmount)
    if why := _why_unwritable(str(path.parent)):
        way_out = f"make {path.parent} writable, and move {path.name} out of it"
        return Obstacle(f"{path.parent} cannot be changed: {why}", way_out)
    return None


def why_unreadable(data_dir: str) -> str:
    """Return why a directory cannot be read; "" if it can, or is missing."""
    try:
        os.listdir(data_dir)
        Path(data_dir, data_files.IDENTITY).read_bytes()
    except FileNotFoundError:
        return ""
    except OSError as error:
        return error.strerror or str(error)
    return ""


def _why_unwritable(directory: str) -> str:
    """Return why a directory that exists cannot be changed; "" if it can."""
    if os.access(directory, os.W_OK | os.X_OK):
        return ""
    return "its disk is read-only" if os.statvfs(directory).f_flag & os.ST_RDONLY else "this user may not write to it"


def _is_mount_point(path: str) -> bool:
    """Return whether something is mounted at a path. `os.path.ismount()` misses a bind mount within one file system."""
    return os.path.ismount(path) or _mount_id(path) != _mount_id(os.path.realpath(os.path.dirname(path)))


def _mount_id(path: str) -> list[str]:
    descriptor = os.open(path, O_PATH | os.O_NOFOLLOW | os.O_CLOEXEC)
    try:
        with open(f"/proc/self/fdinfo/{descriptor}", encoding="ascii") as file:
            return [line for line in file if line.startswith("mnt_id:")]
    except FileNotFoundError:
        # This system has no /proc.
        return []
    finally:
        os.close(descriptor)


def is_running(node: ClusterNode) -> bool:
    """Return whether a node runs on its directory. If its lock cannot be read, a free address shows that it does not.

    Raises UsageError if neither shows it.
    """
    try:
        return lock_held(node.data_path)
    except UsageError as error:
        if node.address and not is_taken(node.address):
            return False
        error.next_step += f"; or stop the program at {node.address}, which may be {node.name}, and repeat the command"
        raise


def without_failed_disks(
    file: ClusterFile, nodes: Sequence[ClusterNode], advice: FileAdvice, warn: Callable[[str], None]
) -> tuple[ClusterNode, ...]:
    """Return those of these nodes that can use their directories, and `warn` of the others.

    The replacement of such a node needs a leader, so the rest must start. Raises ConflictError if none is left.
    """
    problems = {node.name: why_unusable(node.data_path) for node in file.nodes}
    if all(problems.values()):
        # The cause is not one disk, and the start reports it.
        return tuple(nodes)
    failed = [node for node in nodes if problems[node.name] and not is_running(node)]
    for node in failed:
        what, why = f"{node.name} cannot start on {node.data_path}", problems[node.name]
        next_step = repair_advice(node, advice)
        if len(failed) == len(nodes):
            raise ConflictError(what, why, next_step, code="E_DATA_DIR")
        warn(f"warning: {what}: {why}; " + next_step)
    return tuple(node for node in nodes if node not in failed)


def repair_advice(node: ClusterNode, advice: FileAdvice) -> str:
    """Return what to do about a node that cannot use its directory."""
    way = advice.for_lost_data(node)
    return "repair its disk or its permissions, and repeat the command" + ("; or " + way if way else "")


def why_unusable(data_dir: str) -> str:
    """Return why a node cannot start on its directory; "" if it can, or the directory is missing."""
    return why_unreadable(data_dir) or (_why_unwritable(data_dir) if os.path.isdir(data_dir) else "")
