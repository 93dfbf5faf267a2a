"""Describes this process and its machine, to help operators find the cause of a problem."""

import asyncio
import os
import platform
import resource
import socket
import time
from pathlib import Path

from raftnode.cli_common.text import printable
from raftnode.config import data_files
from raftnode.config.deployed import backup_status, deployed_from, deployment_note
from raftnode.config.settings import SETTINGS, NodeSettings, SettingsError, defaults_beside
from raftnode.config.system import machine_id
from raftnode.daemon.host import Host, SettingsSource
from raftnode.daemon.log import LogWriter
from raftnode.daemon.loop import Runtime
from raftnode.replica.replica import Replica
from raftnode.wire.address import parse_address
from raftnode.wire.details import NodeDetails


class SelfDescription:
    """Describes this process each time that it is called."""

    def __init__(
        self,
        *,
        data_dir: str,
        tls_dir: str,
        config: Path,
        controls: SettingsSource,
        log: LogWriter,
        replica: Replica,
        runtime: Runtime,
        host: Host,
    ) -> None:
        self._data_dir = os.path.abspath(data_dir)
        self._tls_dir = tls_dir
        self._config = config
        self._controls = controls
        self._log = log
        self._replica, self._runtime = replica, runtime
        self._host = host
        self._machine = machine_id()

    def __call__(self, log_lines: int) -> NodeDetails:
        """Return the details as they are now, with at most this many lines of the log."""
        free, size = _disk(self._data_dir)
        settings = self._controls.settings
        in_force = {setting.key: setting.show(setting.value_in(settings)) for setting in SETTINGS}
        newest = self._replica.snapshots.newest
        backup = self._replica.events.newest(("snapshot.saved",))
        in_file, chosen, problem = self._file()
        waiting = {key: value for key, value in in_file.items() if value != in_force[key]}
        # These settings came from the file when it was read. The file may have changed later.
        unusual = [s for s in SETTINGS if in_force[s.key] != s.show(s.default)]
        defaults = defaults_beside([*chosen, *(s.key for s in unusual)])
        changed = [s.key for s in unusual if in_force[s.key] != s.show(defaults[s.key])]
        return NodeDetails(
            clock_ms=round(time.time() * 1000),
            host=socket.gethostname(),
            machine=self._machine,
            process=os.getpid(),
            python=platform.python_version(),
            event_loop=type(asyncio.get_running_loop()).__module__.partition(".")[0],
            data_dir=encodable(self._data_dir),
            memory_bytes=_memory(),
            disk_free_bytes=free,
            disk_bytes=size,
            log_bytes=_bytes_in(f"{self._data_dir}/wal"),
            snapshot_bytes=_bytes_in(f"{self._data_dir}/snapshots"),
            settings_file=encodable(str(self._config.absolute())),
            settings=in_force,
            set_in_file=sorted({*changed, *chosen} - (waiting.keys() - changed)),
            waiting_settings=waiting,
            settings_problem=printable(problem),
            sync=self._replica.durability.sync_times,
            turn=self._runtime.turn_times,
            round_trip_us=self._runtime.round_trips(),
            log_lines=self._log.newest(log_lines),
            cpu_ms=round(time.process_time() * 1000),
            waiting={**self._replica.requests.waiting, "handshake": len(self._runtime.handshakes)},
            snapshot_at="" if newest is None else newest.created_at,
            peer_data_dirs=self._runtime.peer_directories(),
            recent_sync=self._replica.durability.recent_sync_times.total(),
            copies=self._runtime.duplicate_nodes.places(),
            tls_dir=self._tls_dir,
            peer_tls_dirs=self._runtime.peer_tls_directories(),
            backup_at="" if backup is None else backup.ts,
            machine_warnings=self._host.machine_warnings(),
            unstopped=_unstopped(self._data_dir),
            deployed_from=encodable(deployed_from(self._data_dir)),
            scheduled_backup=backup_status(self._data_dir),
            past_bytes=self._replica.snapshots.retention.size_bytes,
            cluster_file_problem=printable(self._host.cluster_file_problem()),
            refusals=self._runtime.refusals.report(),
            previous_end=self._replica.events.previous_end,
            recent_writes=self._replica.requests.writes.times.recent.total(),
        )

    def _file(self) -> tuple[dict[str, str], list[str], str]:
        """Return the values according to the settings file, the keys in it, and why it is unusable ("": it is not)."""
        try:
            values = self._controls.read_file()
            wanted = NodeSettings.from_values(self._config, values)
        except SettingsError as error:
            return {}, [], str(error)
        return {setting.key: setting.show(setting.value_in(wanted)) for setting in SETTINGS}, sorted(values), ""


def encodable(path: str) -> str:
    """Return `path`; empty if it is not valid UTF-8, because a message cannot contain it."""
    return "" if any("\ud800" <= character <= "\udfff" for character in path) else path


def _unstopped(data_dir: str) -> list[str]:
    """Return the addresses that a deployment has left for `doctor`; none if they cannot be read."""
    try:
        addresses = encodable(deployment_note(data_dir, data_files.UNSTOPPED)).split()
        return [address for address in addresses if parse_address(address)]
    except ValueError:
        return []


def _memory() -> int | None:
    try:
        return int(Path("/proc/self/statm").read_text().split()[1]) * resource.getpagesize()
    except OSError:
        return None


def _disk(path: str) -> tuple[int | None, int | None]:
    """Return the free bytes and the size of the disk that holds `path`."""
    try:
        found = os.statvfs(path)
    except OSError:
        return None, None
    return found.f_bavail * found.f_frsize, found.f_blocks * found.f_frsize


def _bytes_in(directory: str) -> int | None:
    try:
        with os.scandir(directory) as entries:
            return sum(entry.stat().st_size for entry in entries)
    except OSError:
        # A file may disappear during the scan, because a snapshot has replaced old entries.
        return None
