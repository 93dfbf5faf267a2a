"""Starts and finds the raftnode processes on this machine.

A node holds an exclusive flock on `LOCK` in its data directory while it runs. Only the kernel's list of locks has the
right process id. The id in the file may be old, or from a container, where ids are different.
"""

import fcntl
import glob
import os
import re
import shlex
import signal
import sys
from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Final

import raftnode
from raftnode.cli_common.errors import UsageError
from raftnode.config import data_files
from raftnode.config.cluster_file import ClusterNode
from raftnode.provisioning.ownership import denials_explained
from raftnode.storage.directory import pass_to_owner

LOG_TAIL_LINES: Final = 8
LOG_TAIL_BYTES: Final = 64 * 1024
"""Enough for the last lines of a log."""

O_PATH: Final = getattr(os, "O_PATH", 0o10000000)
"""Opens a directory that this user may not read. Some builds of Python lack the name."""

_BEGIN_SESSION: Final = "import os, sys; os.setsid(); os.execv(sys.argv[1], sys.argv[1:])"
"""A program that begins a session and then becomes the command in its arguments."""

_FileAction = tuple[int, ...] | tuple[int, int, str, int, int]


def lock_held(data_dir: str) -> bool:
    """Return whether a process holds the data directory's lock, here or in a container. Raises UsageError."""
    path = os.path.join(data_dir, data_files.LOCK)
    try:
        descriptor = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
    except FileNotFoundError:
        return False
    except OSError as error:
        with denials_explained():
            raise UsageError(
                f"cannot open {path}", error.strerror or str(error), "check the path and its permissions"
            ) from error
    try:
        fcntl.flock(descriptor, fcntl.LOCK_SH | fcntl.LOCK_NB)
    except BlockingIOError:
        return not _is_locked_through_link(data_dir, os.fstat(descriptor))
    finally:
        os.close(descriptor)
    return False


def locked_by(data_dir: str) -> int | None:
    """Return the process that holds the data directory's lock, without opening anything there.

    The result is also None if the process is on another machine, or in another container.
    """
    try:
        lock = os.stat(os.path.join(data_dir, data_files.LOCK))
    except OSError:
        return None
    return None if _is_locked_through_link(data_dir, lock) else _holder_of(lock)


def _is_locked_through_link(data_dir: str, lock: os.stat_result) -> bool:
    """Return whether the lock's holder runs in another directory. A copy by `cp -al` shares the original's file."""
    if lock.st_nlink == 1 or (pid := _holder_of(lock)) is None:
        return False
    for path in _open_files(pid):
        # An open file may be a socket, or in a container.
        with suppress(OSError):
            if os.path.samestat(os.stat(path), lock):
                return not os.path.samefile(os.path.dirname(path), data_dir)
    return False


def _holder_of(lock: os.stat_result) -> int | None:
    holders = _lock_holders()
    place = f"{os.major(lock.st_dev):02x}:{os.minor(lock.st_dev):02x}:{lock.st_ino}"
    if place in holders:
        return holders[place]
    # On btrfs and overlayfs, stat() gives another device number than the list of locks.
    return next((pid for pid in holders.values() if _has_locked(pid, lock)), None)


def locked_directories() -> list[str]:
    """Return the directories whose `LOCK` is held by a process that this user may look into."""
    paths = {path for pid in set(_lock_holders().values()) for path in _open_files(pid)}
    directories = (os.path.dirname(path) for path in paths if os.path.basename(path) == data_files.LOCK)
    # The path of a process in a container may mean another directory here.
    return sorted(directory for directory in directories if locked_by(directory) is not None)


def _lock_holders() -> dict[str, int]:
    """Return the processes that hold exclusive locks, by the device and inode of the file."""
    try:
        with open("/proc/locks", encoding="ascii") as file:
            held = [line.split() for line in file]
    except OSError:
        return {}
    # "1: FLOCK ADVISORY WRITE 4711 fe:00:2146741 0 EOF"; a process that waits for a lock has "->" as the second word. A
    # command that only checks whether a node runs has a READ lock for a moment.
    return {w[5]: int(w[4]) for w in held if w[1] == "FLOCK" and w[3] == "WRITE" and int(w[4]) > 0}


def _open_files(pid: int) -> Iterator[str]:
    """Yield the paths of a process's open files, as far as this process may see them."""
    for link in glob.glob(f"/proc/{pid}/fd/*"):
        # The process may have closed the file since.
        with suppress(OSError):
            yield os.readlink(link)


def _has_locked(pid: int, lock: os.stat_result) -> bool:
    """Return whether a process has this file open and locked, as far as this process may see that."""
    try:
        for number in os.listdir(f"/proc/{pid}/fd"):
            if os.path.samestat(os.stat(f"/proc/{pid}/fd/{number}"), lock):
                with open(f"/proc/{pid}/fdinfo/{number}", encoding="ascii") as file:
                    if re.search(r" FLOCK .* WRITE ", file.read()):
                        return True
    except OSError:
        pass
    return False


def send_signal(data_dir: str, number: signal.Signals) -> None:
    """Signal the process that holds the data directory's lock, if `locked_by()` finds it."""
    pid = locked_by(data_dir)
    if pid is None:
        return
    open_process, send = getattr(os, "pidfd_open", None), getattr(signal, "pidfd_send_signal", None)
    # If the kernel is old, or Python was built for an old one, only the process id can be used.
    try:
        process = open_process(pid) if open_process and send else -1
    except OSError:
        process = -1
    try:
        # Before it was opened, the process may have ended and its id been reused.
        if locked_by(data_dir) != pid:
            return
        if send and process >= 0:
            send(process, number)
        else:
            os.kill(pid, number)
    except ProcessLookupError:
        return
    except PermissionError as error:
        raise UsageError(
            f"process {pid} in {data_dir} belongs to another user",
            str(error),
            "repeat the command as that user, or as root",
        ) from error
    finally:
        if process >= 0:
            os.close(process)


@dataclass
class Child:
    """A node that this command started. It keeps running when the command ends."""

    name: str
    pid: int
    log_path: str
    log_offset: int
    exit_code: int | None = None

    def poll(self) -> int | None:
        """Return the exit code if the process has ended."""
        if self.exit_code is None:
            pid, status = os.waitpid(self.pid, os.WNOHANG)
            if pid:
                self.exit_code = os.waitstatus_to_exitcode(status)
        return self.exit_code

    def log_tail(self) -> list[str]:
        """Return the last lines that this process logged."""
        try:
            with open(self.log_path, "rb") as file:
                end = file.seek(0, os.SEEK_END)
                file.seek(max(self.log_offset, end - LOG_TAIL_BYTES))
                text = file.read().decode("utf-8", "replace")
        except OSError as error:
            # `cluster remove` may have renamed the directory.
            return [f"its log cannot be read: {error.strerror}"]
        return text.splitlines()[-LOG_TAIL_LINES:]


def raftnode_command(*arguments: str) -> list[str]:
    """Return the command line that runs raftnode with this Python, and imports nothing from the current directory."""
    return [sys.executable, "-P", "-m", "raftnode", *arguments]


def start_node(node: ClusterNode) -> Child:
    """Start a node on its data directory. Raises UsageError."""
    return launch(node.name, node.data_path, raftnode_command("run", "--data-dir", node.data_path))


def other_start(data_dir: str) -> str:
    """Return how a running node differs from one of `start_node()`, or "" if it does not, or if no node is seen.

    Its Python may be another, because a restart is the way to upgrade.
    """
    if (pid := locked_by(data_dir)) is None:
        return ""
    process = Path("/proc", str(pid))
    try:
        if (user := process.stat().st_uid) != os.geteuid():
            return f"its process {pid} belongs to the user with the id {user}"
        words = os.fsdecode((process / "cmdline").read_bytes()).split("\0")[:-1]
        is_ours = words[1:-1] == raftnode_command("run", "--data-dir")[1:] and (process / "cwd").samefile(data_dir)
    except FileNotFoundError, ProcessLookupError:
        return ""  # It has just ended.
    return "" if is_ours else f"cluster up has not started its process {pid}: {shlex.join(words)}"


def launch(name: str, data_dir: str, command: Sequence[str]) -> Child:
    """Start a node or a gateway in a new session, its output appended to `raftnode.log` in its directory.

    It inherits nothing else from this command: it runs in its data directory, without other open files, and without
    blocked or ignored signals.
    """
    log_path = os.path.join(data_dir, data_files.LOG)
    flags = os.O_WRONLY | os.O_CREAT | os.O_APPEND
    try:
        log = os.open(log_path, flags | os.O_CLOEXEC, 0o644)
    except OSError as error:
        raise UsageError(
            f"cannot write {log_path}",
            error.strerror or str(error),
            "check the path, its permissions, and whether its disk is mounted",
        ) from error
    pass_to_owner(log_path, log)
    offset = os.fstat(log).st_size
    os.close(log)
    # The child opens the log itself. Opened here, the log could get the descriptor of a closed standard stream.
    files: list[_FileAction] = [
        (os.POSIX_SPAWN_OPEN, 0, os.devnull, os.O_RDONLY, 0),
        (os.POSIX_SPAWN_OPEN, 1, os.path.abspath(log_path), flags, 0o644),
        (os.POSIX_SPAWN_DUP2, 1, 2),
    ]
    here = os.open(".", O_PATH | os.O_CLOEXEC)
    try:
        files += [(os.POSIX_SPAWN_CLOSE, int(fd)) for fd in os.listdir("/proc/self/fd") if int(fd) > 2]
        os.chdir(data_dir)
        try:
            pid = _spawn(command, files, setsid=True)
        except NotImplementedError:
            # Python was built for a C library before 2.26, as conda-forge's is.
            pid = _spawn([sys.executable, "-ISc", _BEGIN_SESSION, *command], files, setsid=False)
    except OSError as error:
        # `cluster remove` may have renamed the directory.
        raise UsageError(f"cannot start {name}", str(error), "check the path and its permissions") from error
    finally:
        os.chdir(here)
        os.close(here)
    return Child(name, pid, log_path, offset)


def _spawn(command: Sequence[str], files: Sequence[_FileAction], *, setsid: bool) -> int:
    return os.posix_spawn(
        command[0],
        list(command),
        _environment(),
        setsid=setsid,
        setsigmask=(),
        setsigdef=signal.valid_signals() - {signal.SIGKILL, signal.SIGSTOP},
        file_actions=files,
    )


def _environment() -> dict[str, str]:
    """Return this command's environment, changed so that Python finds the same packages from another directory."""
    path = [os.path.abspath(entry) for entry in os.environ.get("PYTHONPATH", "").split(os.pathsep) if entry]
    packages = os.path.dirname(os.path.dirname(raftnode.__file__))
    if packages not in sys.path[1:]:
        # This command runs in a checkout that is not installed.
        path.append(packages)
    return {**os.environ, "PYTHONPATH": os.pathsep.join(path)} if path else dict(os.environ)
