"""Starts and finds the raftnode processes on this machine, and waits until they answer.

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
from raftctl.cluster.connection import Cluster, command_error
from raftctl.cluster.fetch import ROUND_S
from raftctl.cluster.health import count_up, view_of
from raftctl.cluster.status_report import status_report
from raftctl.cluster.view import REJECTED
from raftctl.output.output import note
from raftctl.output.progress import ProgressReporter
from raftctl.output.report import Report
from raftnode.cli_common.advice import Arguments, advise, join
from raftnode.cli_common.errors import (
    EXIT_INTERNAL,
    EXIT_OK,
    EXIT_STATUS,
    ConflictError,
    InternalError,
    NotAllowedError,
    UnknownOutcomeError,
    Unreachable,
    UsageError,
)
from raftnode.cli_common.text import quote
from raftnode.client.connections.tls import TlsConfig
from raftnode.client.deadline import Deadline
from raftnode.client.dispatch.fanout import ask_all
from raftnode.client.errors import ConnectionDenied, denied_error
from raftnode.config import data_files
from raftnode.config.cluster_file import ClusterNode
from raftnode.provisioning.ownership import denials_explained
from raftnode.storage.data_dir import IF_REPLACED
from raftnode.storage.directory import pass_to_owner
from raftnode.wire.client import GetStatus, NodeStatus

LOG_TAIL_LINES: Final = 8
LOG_TAIL_BYTES: Final = 64 * 1024
"""Enough for the last lines of a log."""
POLL_S: Final = 0.05
HOW_TO_MOVE: Final = "see MOVE A NODE TO ANOTHER ADDRESS in raft-operations(7)"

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
    except (FileNotFoundError, ProcessLookupError):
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


SETTLE_S: Final = 3.0
"""How long a node may take to end if another program listens at its address. That program may answer us first."""


LOADED_BYTES_PER_S: Final = 2 * 1024 * 1024
"""Even a slow and busy machine loads data at this rate."""
LOADING_S_MAX: Final = 900.0


def loading_s(nodes: Sequence[ClusterNode]) -> float:
    """Return a generous time for these nodes to load their data. A node reports no progress until it has done so."""
    size = 0
    for node in nodes:
        for directory, _, names in os.walk(node.data_path):
            for name in names:
                # A running node may have removed the file since.
                with suppress(FileNotFoundError):
                    size += os.lstat(os.path.join(directory, name)).st_size
    return min(size / LOADED_BYTES_PER_S, LOADING_S_MAX)


def wait_for_answers(
    nodes: Sequence[ClusterNode],
    cluster_id: str,
    children: Sequence[Child],
    deadline: Deadline,
    trust: TlsConfig | None,
    report: ProgressReporter | None = None,
) -> None:
    """Wait until every node answers at its address. Raises CommandError if one ended, or another node answers there."""
    settled = Deadline(SETTLE_S if children else 0.0)
    while True:
        if is_launching := _is_launching(children):
            settled = Deadline(SETTLE_S)
        check_alive(children)
        found = ask_all([n.address for n in nodes], GetStatus(0), deadline.capped(1.0), trust=trust)
        for failure in found.failures.values():
            if isinstance(failure, ConnectionDenied) and settled.passed and not is_launching:
                raise command_error(denied_error(failure))
        answering = {address: a.status for address, a in found.answers.items()}
        for node in nodes:
            if node.address in answering:
                check_identity(node, cluster_id, answering[node.address])
        if len(answering) == len(nodes):
            return
        silent = [n for n in nodes if n.address not in answering]
        if report is not None:
            report(f"waiting for {', '.join(n.name for n in silent)} to load the data and answer")
        if not deadline.pause(POLL_S):
            raise _no_answer(silent, children, deadline)


def _no_answer(silent: Sequence[ClusterNode], children: Sequence[Child], deadline: Deadline) -> UnknownOutcomeError:
    """Return the error for nodes that have not answered. A node that was already running may have ended since."""
    started = {child.name for child in children if child.poll() is None}
    ended = [n for n in silent if n.name not in started and not lock_held(n.data_path)]
    why, then = "the processes still run", "keep waiting"
    if ended:
        why, then = f"{', '.join(n.name for n in ended)} started, but then exited", "restart the stopped nodes"
    return UnknownOutcomeError(
        f"{', '.join(f'{n.name} at {n.address}' for n in silent)} did not answer within {deadline.seconds:.4g} s",
        why,
        f"see {quote(os.path.join((ended or silent)[0].data_path, data_files.LOG))}; repeat the command to {then}",
        code="E_TIMEOUT",
    )


def wait_for_start(
    nodes: Sequence[ClusterNode],
    cluster_id: str,
    children: Sequence[Child],
    deadline: Deadline,
    trust: TlsConfig | None,
) -> None:
    """Wait until every node answers, or after SETTLE_S has locked its data directory: it may have a long log to read.

    Raises CommandError if a node ended, or another node answers at its address.
    """
    try:
        wait_for_answers(nodes, cluster_id, children, deadline.capped(SETTLE_S), trust)
    except (NotAllowedError, UnknownOutcomeError):
        # A node may refuse this command's credentials. On a busy machine, it may still be loading.
        _wait_for_launch(children, deadline)
        check_alive(children)


def _wait_for_launch(children: Sequence[Child], deadline: Deadline) -> None:
    while _is_launching(children):
        if not deadline.pause(POLL_S):
            break


def _is_launching(children: Sequence[Child]) -> bool:
    """Return whether a child has not locked its directory yet. If many start at once, that takes seconds."""
    # `lock_held()` would take the lock for a moment, and a node exits if it finds it taken.
    return any(c.poll() is None and not locked_by(os.path.dirname(c.log_path)) for c in children)


def check_identity(node: ClusterNode, cluster_id: str, status: NodeStatus) -> None:
    """Raise ConflictError if another node, or a node of another cluster, answers at the node's address."""
    if not _is_node(node, cluster_id, status):
        raise ConflictError(
            f"{node.address} is not {node.name}",
            f"node {status.node_id} of cluster {status.cluster_name} ({status.cluster_id}) listens there",
            f"{IF_REPLACED}; otherwise stop it, or {HOW_TO_MOVE}",
            code="E_ADDRESS_TAKEN",
        )


def _is_node(node: ClusterNode, cluster_id: str, status: NodeStatus) -> bool:
    # A node that was removed and has joined again has a new id, but its old name.
    return status.node_name == node.name and cluster_id in ("", status.cluster_id)


def still_running(
    nodes: Sequence[ClusterNode],
    cluster_id: str,
    children: Sequence[Child],
    deadline: Deadline,
    trust: TlsConfig | None,
) -> list[Child]:
    """Return the children that keep running after a failure. Waits until each started node has ended or answers."""
    _wait_for_launch(children, deadline)
    settled = Deadline(SETTLE_S)
    while True:
        running = {child.name for child in children if child.poll() is None}
        awaited = [node for node in nodes if node.name in running]
        found = ask_all([n.address for n in awaited], GetStatus(0), deadline.capped(1.0), trust=trust)
        is_settled = all(
            _is_node(n, cluster_id, found.answers[n.address].status)
            if n.address in found.answers
            else settled.passed and isinstance(found.failures.get(n.address), ConnectionDenied)
            for n in awaited
        )
        if is_settled or not deadline.pause(POLL_S):
            return [child for child in children if child.poll() is None]


def wait_for_leader(
    cluster: Cluster, children: Sequence[Child], reach: Arguments, *, required: bool, missing_voters: Sequence[str] = ()
) -> Report:
    """Wait for a leader, and return the status report. Unless `required`, also return if there is no quorum.

    `reach` has the options that other commands need to ask these nodes. Raises UnknownOutcomeError at the deadline. The
    nodes then keep running, and may still elect a leader. `missing_voters` is the advice if too few are up for that.
    """
    wait: str = advise("wait for a leader", "wait --leader", *reach)
    start = join("; ", [*missing_voters, advise("see how to start the other voters", "doctor", *reach)])
    known, next_step = "", wait
    while True:
        check_alive(children)
        try:
            statuses, asked = cluster.statuses(ROUND_S)
        except Unreachable:
            # The nodes answered before, so they were stopped since, or the timeout cut this round short.
            if not cluster.deadline.passed:
                known, next_step = "", start
            _pause(cluster.deadline, known or "no node answers", next_step)
            continue
        view = view_of(statuses, asked)
        report = status_report(view, asked.reasons)
        members = {m.id for m in view.members if m.state != REJECTED}
        if view.leader is not None and all(
            s.leader_id == view.leader.node_id for s in statuses if s.node_id in members
        ):
            for refused in (s for s in statuses if s.node_id not in members):
                note(
                    advise(
                        f"{refused.node_name} is running, but the others refuse it; see what to do", "doctor", *reach
                    )
                )
            return report
        if not required and view.voters_up < view.quorum:
            note(f"no leader can be elected: {count_up(view.voters_up)}, {view.quorum} are needed")
            return report
        # If the timeout has cut this round short, voters that are up may not have answered.
        if not known or not cluster.deadline.passed:
            known = join("; ", view.reasons) or "the members do not agree on a leader yet"
            next_step = start if view.voters_up < view.quorum else wait
        _pause(cluster.deadline, known, next_step)


def _pause(deadline: Deadline, known: str, next_step: str) -> None:
    if not deadline.pause(POLL_S):
        raise UnknownOutcomeError(
            f"no leader was found within {deadline.seconds:.4g} s",
            "last known: " + known,
            next_step,
            code="E_TIMEOUT",
        )


def check_alive(children: Sequence[Child]) -> None:
    """Raise CommandError if a started node has ended, with the reason from its log.

    It is fine if it ended because the same node was already running.
    """
    for child in children:
        code = child.poll()
        if code is not None and not lock_held(os.path.dirname(child.log_path)):
            first, *more = child.log_tail() or ["it logged nothing"]
            error = InternalError(
                f"{child.name} exited with code {code} during startup",
                first,
                f"its log: {quote(child.log_path)}",
                code="E_NODE_EXITED",
            )
            error.details = more
            # Exit codes have the same meaning in both programs. A node that was ended by a signal has none of them.
            error.exit_code = code if code in EXIT_STATUS and code != EXIT_OK else EXIT_INTERNAL
            raise error
