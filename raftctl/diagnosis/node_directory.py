"""Reads a node's data directory without the node: damage, process, settings, certificate and last run."""

import os
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final

from raftctl.diagnosis.past import PastCheck
from raftctl.recovery.survivors import UNUSABLE, Survivor, read_survivor
from raftnode.cli_common.errors import CommandError, ConflictError, UsageError
from raftnode.config import data_files
from raftnode.config.paths import exists, is_directory
from raftnode.config.settings import NodeSettings, SettingsError, read_values
from raftnode.config.tls_path import tls_dir_of
from raftnode.provisioning.ownership import chown_command, denials_explained, describe_foreign, foreign_file
from raftnode.storage.data_dir import read_identity
from raftnode.storage.filesystem import RealFilesystem
from raftnode.storage.revocation_file import read_revocations
from raftnode.wire.files import open_regular
from raftnode.wire.revocations import by_serial
from raftnode.wire.tls import Certificate, Credentials, CredentialsError
lazy from raftctl.launcher.file_advice import explain_missing_data
lazy from raftctl.launcher.processes import lock_held, locked_by
lazy from raftctl.offline.data_dir import storage_errors, with_progress
lazy from raftnode.config.access_file import ACCESS_FILE, AccessList
lazy from raftnode.daemon.reload import request_reload
lazy from raftnode.daemon.start_check import check_security, check_start
lazy from raftnode.provisioning.lost_data import PEER_QUERY_TIMEOUT_S
lazy from raftnode.storage.event_files import EventFiles
lazy from raftnode.storage.inspect import DataDirError, DataDirReader, StorageError


@dataclass(frozen=True)
class NodeProcess:
    """A data directory on this machine, and the process that runs on it."""

    data_dir: str
    node_id: int
    cluster_id: str
    address: str
    """Its address when it was formatted."""
    process: int | None
    """None: no process uses the directory."""
    is_stopped: bool
    """Whether the process is stopped by SIGSTOP, Ctrl-Z or a debugger."""
    listen: str = ""
    """The listen address in its node.toml; empty: the address that the members know."""
    damage: str = ""
    """Why the node would refuse to start on its data. Only checked on request, if no process uses the directory."""
    is_embedded: bool = False
    """Whether a program runs the node. It may give settings and credentials that are not in the directory."""
    wants_vote: bool = False


def find_process(data_dir: str, *, checks_data: bool = True) -> NodeProcess | None:
    """Return the process on a data directory; None if it is not a data directory, or is unreadable. Locks nothing."""
    try:
        identity = read_identity(data_dir)
    except DataDirError, StorageError:
        return None
    process = locked_by(data_dir)
    try:
        listen = read_settings(data_dir).listen or ""
    except SettingsError:
        listen = ""
    return NodeProcess(
        data_dir=os.path.abspath(data_dir),
        node_id=identity.node_id,
        cluster_id=identity.cluster_id,
        address=identity.address,
        process=process,
        is_stopped=process is not None and is_stopped(process),
        listen=listen,
        damage=_find_damage(data_dir) if process is None and checks_data else "",
        is_embedded=identity.machine is not None,
        wants_vote=identity.wants_vote,
    )


def read_settings(data_dir: str) -> NodeSettings:
    """Return the settings in a data directory. Raises SettingsError."""
    path = Path(data_dir, data_files.SETTINGS)
    return NodeSettings.from_values(path, read_values(path, opener=open_regular))


def _find_damage(data_dir: str) -> str:
    try:
        with DataDirReader(data_dir, with_progress(data_dir)) as reader:
            return "; ".join(map(str, reader.damage))
    except (DataDirError, StorageError) as error:
        return str(error)


def is_stopped(process: int) -> bool:
    """Return whether a process is stopped."""
    try:
        with open(f"/proc/{process}/stat", encoding="utf-8", errors="replace") as file:
            # The file has "4711 (name) T 1 ...", and the name may contain anything.
            return file.read().rpartition(")")[2].split()[0] in ("T", "t")
    except OSError:
        return False


@dataclass(frozen=True)
class NodeDirectory:
    """A data directory."""

    content: Survivor
    process: NodeProcess | None
    """None: the directory does not name its node."""
    settings_problem: str = ""
    """Why the node would refuse its node.toml or access.toml."""
    certificate_problem: str = ""
    """Why its certificate cannot be used."""
    certificate: Certificate | None = None
    """None: it has none, or a broken one."""
    failure: str = ""
    """Why the last run of the node failed, with the time; empty: it did not fail."""
    foreign: tuple[str, str] | None = None
    """The owner of a file that the node cannot use, and the command that corrects it; None: there is no such file."""
    removed: str = ""
    """Why and when the node was removed from the cluster, according to its last run; empty if it was not removed."""
    missing: tuple[str, str] | None = None
    """If the directory is missing or empty: why no node can start there, and what to do."""
    obstacle: CommandError | None = None
    """The error that `raftnode run` would give because of the lock, an address or the TLS files.

    If the node runs, this is about its next start, without the lock and ports that it holds itself. None: the node was
    removed, has refused settings, or could start as far as this shows.
    """
    is_access_refused: bool = False
    """Whether `settings_problem` is about access.toml."""
    past: PastCheck = field(default_factory=PastCheck)
    waiting: tuple[str, str, bool] | None = None
    """If a node waits on the empty directory: why, what to do, and whether the reason names a fault to correct."""


def read_node_directory(data_dir: str) -> NodeDirectory:
    """Read a data directory, even if it is damaged.

    Raises CommandError or PermissionError if this user may not read it.
    """
    foreign, missing, waiting, past = _find_foreign(data_dir), None, None, PastCheck()
    try:
        with storage_errors():
            content = read_survivor(data_dir, with_progress(data_dir, is_uncached=True), past.run, reads_ttls=False)
            if content.state == UNUSABLE:
                missing = explain_missing_data(Path(data_dir))
                waiting = None if missing is None else _ask_waiting_node(data_dir)
    except UsageError as error:
        if foreign is None:
            raise
        content = Survivor(data_dir, UNUSABLE, (error.what,))
    if foreign is None:
        _check_readable(data_dir)
    settings_problem, access, tls = "", AccessList(), tls_dir_of(data_dir)
    has_settings = False
    try:
        read_settings(data_dir)
        has_settings = True
        access = AccessList.load(tls / ACCESS_FILE)
    except (SettingsError, OSError) as error:
        settings_problem = str(error)
    certificate, certificate_problem = _read_certificate(tls, access.revocations | _read_shared(data_dir))
    failure, removed = _read_last_run(data_dir)
    process = find_process(data_dir, checks_data=False)
    obstacle = None
    if process is not None and not settings_problem and not removed:
        # A program may give its node other ports than node.toml has.
        obstacle = _find_obstacle(data_dir, with_ports=process.process is None and not process.is_embedded)
    return NodeDirectory(
        content,
        process,
        settings_problem,
        certificate_problem,
        certificate,
        failure,
        foreign,
        removed,
        missing,
        obstacle,
        is_access_refused=has_settings and bool(settings_problem),
        past=past,
        waiting=waiting,
    )


def _ask_waiting_node(data_dir: str) -> tuple[str, str, bool] | None:
    try:
        answer = request_reload(Path(data_dir), PEER_QUERY_TIMEOUT_S)
    except CommandError:
        # No node waits there, or this user may not ask it. The finding is then about the empty directory.
        return None
    return None if answer.waiting is None else (*answer.waiting, answer.is_cause_known)


def _check_readable(data_dir: str) -> None:
    """Raise PermissionError if this user may not read a file of another user's node. The node itself may be fine."""
    if not is_directory(data_dir) or os.stat(data_dir).st_uid == os.geteuid():
        return
    own = (data_files.SETTINGS, data_files.LOCK, data_files.EVENTS, data_files.TLS_PATH)
    tls_files = (os.path.join(tls_dir_of(data_dir), name) for name in ("node.key", "node.crt", "ca.crt", ACCESS_FILE))
    for path in (*(os.path.join(data_dir, name) for name in own), *tls_files):
        if exists(path):
            os.close(os.open(path, os.O_RDONLY | os.O_NONBLOCK))


def _find_obstacle(data_dir: str, *, with_ports: bool) -> CommandError | None:
    """Return why a node could not start, in the words of `raftnode run`. `with_ports`: try its ports and lock."""
    try:
        with denials_explained(data_dir):
            if not with_ports:
                check_security(Path(data_dir), read_settings(data_dir))
                return None
            if lock_held(data_dir):
                raise ConflictError(
                    f"cannot use the data directory {data_dir}",
                    "it is in use by a process that this command cannot see, such as one in a container",
                    "stop that process first, or use another directory",
                    code="E_DATA_DIR",
                )
            check_start(Path(data_dir), read_settings(data_dir))
    except CommandError as error:
        return error
    return None


def _find_foreign(data_dir: str) -> tuple[str, str] | None:
    try:
        found = foreign_file(data_dir)
        return (describe_foreign(data_dir, found), chown_command(data_dir)) if found else None
    except OSError:
        # The directory is missing or unreadable, which is reported when its data is read.
        return None


REVOKED: Final = "it was revoked"
"""The problem of a certificate that the node's own access.toml or revoked.json lists."""


def _read_shared(data_dir: str) -> frozenset[str]:
    try:
        return frozenset(read_revocations(RealFilesystem(), data_dir).revocations)
    except StorageError:
        # The check of the node's start reports this.
        return frozenset()


def _read_certificate(directory: Path, revocations: frozenset[str]) -> tuple[Certificate | None, str]:
    """Return a node's certificate, and why it cannot be used."""
    if not os.path.exists(directory / "node.crt"):
        # If the directory may not be entered, the check of the node's start says so.
        return None, ""
    try:
        certificate = Credentials(directory).certificate
    except CredentialsError as error:
        return None, str(error)
    return certificate, REVOKED if by_serial(certificate.serial) in revocations else ""


def _read_last_run(data_dir: str) -> tuple[str, str]:
    """Return why the node's last run failed, and why the node was removed. Each is empty if it did not happen."""
    directory = os.path.join(data_dir, data_files.EVENTS)
    if not os.path.isdir(directory):
        return "", ""
    failure = removed = ""
    for kept in EventFiles(directory, RealFilesystem()).newest_first():
        if kept.type == "node.failed":
            failure = f"{kept.event.data.get('error')} ({kept.event.ts})"
        elif kept.type == "node.removed":
            removed = f"{kept.event.data.get('reason')} (noticed at {kept.event.ts})"
        elif kept.type == "node.started":
            break
    return failure, removed
