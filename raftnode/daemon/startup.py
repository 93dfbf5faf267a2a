"""Opens the files of a node when it starts, and explains what is wrong with them."""

import time
from pathlib import Path

from raftnode.cli_common.errors import ConflictError, InternalError
from raftnode.config import data_files
from raftnode.config.settings import NodeSettings
from raftnode.core.errors import StorageError
from raftnode.daemon.deferred_unlink import DeferredUnlinkFilesystem
from raftnode.daemon.log import LogWriter, explain_failed_start
from raftnode.daemon.start_check import no_data
from raftnode.provisioning.format import data_dir_problem, taken_problem
from raftnode.provisioning.peer_records import is_without_data
from raftnode.replica.reporting.events import EventLog
from raftnode.replica.snapshots.compaction import archived_at_start
from raftnode.storage.damage import damage_advice
from raftnode.storage.data_dir import DataDir, DataDirError
from raftnode.storage.event_files import EVENTS_PER_BOOT, EventFiles
from raftnode.storage.filesystem import RealFilesystem
from raftnode.storage.guard import DataDirTaken
from raftnode.storage.legacy_plaintext import LegacyPlaintext
from raftnode.storage.mount_options import unsafe_options
from raftnode.storage.snapshots import SnapshotStore
from raftnode.storage.wal import Wal
from raftnode.wire.calls import MachineId, conflict


def open_data_dir(path: Path) -> DataDir:
    """Open and lock the data directory. Raises CommandError."""
    try:
        if not RealFilesystem().exists(str(path)):
            raise no_data(path, f"there is no data directory {path}", "E_NO_DATA_DIR")
        if path.is_dir() and is_without_data(path):
            raise no_data(path, f"the data directory {path} is empty: it has no {data_files.IDENTITY}", "E_DATA_DIR")
        return DataDir.open(path, DeferredUnlinkFilesystem())
    except DataDirError as error:
        raise data_dir_problem(error) from error
    except DataDirTaken as error:
        raise taken_problem(error) from error
    except (StorageError, OSError) as error:
        advice = damage_advice(error) or "check its permissions and the disk"
        raise ConflictError(f"cannot use the data directory {path}", str(error), advice, code="E_DATA_DIR") from error


def check_machine(data_dir: DataDir, own: MachineId | None) -> None:
    """Raise CommandError if the directory is of another machine than this program's."""
    found = MachineId.of(data_dir.identity.machine, data_dir.identity.declarations)
    if reason := conflict(own, found, "it"):
        daemon = "run its node (raftnode run --data-dir DIR)"
        start = daemon if found is None else "start the program that has its machine"
        advice = f"{start}, or use another directory"
        raise ConflictError(f"cannot use the data directory {data_dir.path}", reason, advice, code="E_MACHINE")


def keep_legacy_plaintext(legacy_plaintext: LegacyPlaintext, listen: str, log: LogWriter) -> None:
    """Let the node start without TLS next time as well, and warn."""
    log.line(
        "warn",
        "tls.missing",
        listen=listen,
        reason="anyone who can connect can read and change all data; TLS is off because it was off in version 0.1.0",
        advice="see MOVE A RUNNING CLUSTER TO TLS in raft-operations(7); on a network that you trust, "
        'write mode = "off" under [tls] in node.toml',
    )
    try:
        legacy_plaintext.keep()
    except StorageError as error:
        advice = 'write mode = "off" under [tls] in node.toml: the next start needs that, or certificates'
        log.line("warn", "tls.past_not_kept", reason=str(error), advice=advice)


def open_storage(data_dir: DataDir, settings: NodeSettings) -> tuple[Wal, SnapshotStore, int]:
    """Open the log and the snapshots, and count this start. Raises CommandError."""
    try:
        fs = data_dir.fs
        snapshots = SnapshotStore(
            data_dir.snapshots_path, fs, keep=settings.snapshot_keep, cluster_id=data_dir.identity.cluster_id
        )
        archived = 0
        if data_dir.identity.machine is None:
            # Raft needs only the trailing entries of a snapshot. Earlier ones are a daemon's retained past.
            archived = archived_at_start(data_dir.wal_path, fs, snapshots.newest_index(), settings)
        wal = Wal.open(
            data_dir.wal_path, fs, settings.segment_bytes, covered=snapshots.verified_index, archived=archived
        )
        try:
            data_dir.admit_snapshot(wal, snapshots)
            return wal, snapshots, data_dir.next_boot()
        except BaseException:
            wal.abandon()
            raise
    except StorageError as error:
        what = f"cannot open the log and the snapshots in {data_dir.path}"
        reason, advice = explain_failed_start(error, data_dir.path)
        raise InternalError(what, reason, f"the node did not start; {advice}", code="E_STORAGE") from error


def log_start(log: LogWriter, data_dir: DataDir, settings: NodeSettings, boot: int, tls_mode: str) -> None:
    """Log the first line of a run, and warnings about the data directory."""
    identity = data_dir.identity
    log.line(
        "info",
        "node.starting",
        cluster=identity.cluster_name,
        cluster_id=identity.cluster_id,
        node_id=identity.node_id,
        version=settings.version,
        data_dir=data_dir.path,
        boot=boot,
        tls=tls_mode,
    )
    if data_dir.uncounted:
        log.line("warn", "boot.not_counted", reason=data_dir.uncounted)
    if options := unsafe_options(data_dir.path):
        advice = "a power failure may lose data, or keep the node from starting: see FILE SYSTEMS in raft-operations(7)"
        log.line("warn", "disk.mount_options", options=options, advice=advice)


def open_events(data_dir: DataDir, settings: NodeSettings, boot: int, log: LogWriter) -> EventLog:
    """Open the event log. Each event also becomes a line of `log`."""
    identity = data_dir.identity
    files = EventFiles(
        data_dir.events_path, data_dir.fs, file_bytes=settings.event_file_bytes, files_max=settings.event_files
    )
    events = EventLog(identity.node_name, identity.node_id, boot, time.time, files, log.record)
    if data_dir.older_version_ran and files.last_sequence < (boot - 1) * EVENTS_PER_BOOT:
        # The previous run left no events: the newest event is of an earlier run.
        events.previous_end = "unknown"
    return events
