"""`raftnode run`: a key-value node that has a process to itself. The node is in `server.py`."""

import asyncio
import gc
import time
from collections.abc import Callable, Iterator, Set
from contextlib import contextmanager
from pathlib import Path
from typing import TextIO, cast

from raftnode.cli_common.dev_advice import TRY_DEV
from raftnode.cli_common.errors import EXIT_INTERNAL, EXIT_REFUSED, NotFound
from raftnode.cli_common.journal import is_journal
from raftnode.cli_common.streams import occupy_standard_descriptors
from raftnode.config import data_files
from raftnode.config.memory_budget import memory_budget
from raftnode.config.memory_limit import memory_limit
from raftnode.config.settings import NodeSettings
from raftnode.config.tls_path import inherited_tls_dir
from raftnode.daemon.controls import Controls
from raftnode.daemon.host import SettingsSource
from raftnode.daemon.log import LogWriter, background_stderr
from raftnode.daemon.loop import Runtime, new_event_loop
from raftnode.daemon.network.connection_limit import prepare_open_files
from raftnode.daemon.notify import Supervisor
from raftnode.daemon.pause_monitor import PauseMonitor
from raftnode.daemon.server import serve
from raftnode.daemon.start_check import lost_while_running
from raftnode.daemon.startup import open_data_dir
from raftnode.machine.kv.machine import KvMachine
from raftnode.machine.sessions.machine import SessionMachine
from raftnode.provisioning.ownership import denials_explained
from raftnode.provisioning.peer_records import cluster_beside
from raftnode.replica.replica import Replica
from raftnode.storage.data_dir import DataDir
from raftnode.storage.filesystem import NoSpaceError
from raftnode.storage.guard import DataDirLost
from raftnode.wire.calls import MachineId
from raftnode.wire.client import Joining

MakeDaemon = Callable[[DataDir, Path, NodeSettings, LogWriter, PauseMonitor], "Daemon"]


def run_node(data_path: Path, config: Path | None = None, make_daemon: MakeDaemon | None = None) -> int:
    """Run the node of the data directory until a signal ends it; return the process's exit code.

    Raises SettingsError or CommandError if the node cannot start.
    """
    with denials_explained(str(data_path)):
        return _run_node(data_path, config, make_daemon or Daemon)


def _run_node(data_path: Path, config: Path | None, make_daemon: MakeDaemon) -> int:
    occupy_standard_descriptors()
    config = config or data_path / data_files.SETTINGS
    settings = NodeSettings.load(config, missing_ok=is_default(config, data_path))
    try:
        data_dir = open_data_dir(data_path)
    except NotFound as error:
        # For a member of a known cluster, the advice ends with the command that brings it back.
        if cluster_beside(data_path) is None:
            error.next_step += "; " + TRY_DEV
        raise
    with node_log(data_dir.identity.node_name, settings) as log, PauseMonitor() as pause_monitor:
        try:
            with asyncio.Runner(loop_factory=new_event_loop) as runner:
                daemon = make_daemon(data_dir, config, settings, log, pause_monitor)
                failure = runner.run(serve(data_dir, config, settings, log, daemon))
        except DataDirLost as lost:
            raise lost_while_running(lost, data_dir.identity) from lost
        finally:
            data_dir.close()
    if failure is None:
        daemon.stopped()
    return _exit_code(failure)


@contextmanager
def node_log(node_name: str, settings: NodeSettings) -> Iterator[LogWriter]:
    """Give the log of a node, which a thread writes to standard error."""
    with background_stderr() as stderr:
        log = LogWriter(
            node_name,
            level=settings.log_level,
            format=settings.log_format,
            wall_clock=time.time,
            stream=cast(TextIO, stderr),
            is_journal=is_journal(),
        )
        stderr.notice = lambda count: log.text("warn", "log.lines_dropped", {"lines": count})
        try:
            yield log
        except SystemExit:
            log.line("info", "node.stopped", reason="a stop was requested during startup")
            raise


def _exit_code(failure: Exception | None) -> int:
    if failure is None:
        return 0
    # systemd restarts the node after EXIT_REFUSED, not after EXIT_INTERNAL. With free space, this succeeds.
    return EXIT_REFUSED if isinstance(failure, NoSpaceError) else EXIT_INTERNAL


class Daemon:
    """The `Host` of a key-value node that has a process to itself."""

    machine_id: MachineId | None = None
    is_temporary = False
    runtime_type = Runtime
    _controls: Controls

    def __init__(
        self, data_dir: DataDir, config: Path, settings: NodeSettings, log: LogWriter, pause_monitor: PauseMonitor
    ) -> None:
        self.memory_bytes = memory_limit()
        history_bytes = memory_budget(settings, self.memory_bytes).history_bytes
        self.machine = SessionMachine(KvMachine(changes_bytes_max=history_bytes))
        self._config, self._settings, self._log, self._pause_monitor = config, settings, log, pause_monitor
        self._data_dir = Path(data_dir.path)
        self.tls_directory = inherited_tls_dir(self._data_dir)
        self._missing_ok = is_default(config, self._data_dir)
        self._supervisor = Supervisor(log)
        prepare_open_files()

    def paused_seconds(self, since: float) -> float:
        return self._pause_monitor.seconds_since(since)

    def machine_warnings(self) -> list[str]:
        return []

    def listed_voters(self) -> Set[str] | None:
        return None

    def unfinished_join(self) -> Joining | None:
        return None

    def cluster_file_problem(self) -> str:
        return ""

    def attach(self, runtime: Runtime, replica: Replica, on_settings: Callable[[NodeSettings], None]) -> SettingsSource:
        self._controls = Controls(
            runtime,
            self._config,
            self._settings,
            self._log,
            self._supervisor,
            on_settings,
            data_dir=self._data_dir,
            missing_ok=self._missing_ok,
        )
        return self._controls

    def before_loading(self) -> None:
        tune_collector()

    def loaded(self) -> None:
        self._controls.take_signals()

    async def serving(self, replica: Replica) -> None:
        await self._supervisor.keep_informed(replica.summary)

    def stopped(self) -> None:
        """Called after an orderly stop. Raises CommandError if the process must not exit with 0."""


def is_default(config: Path, data_path: Path) -> bool:
    """Return whether `config` is the settings file in the data directory. Only this file may be missing."""
    return config.absolute() == (data_path / data_files.SETTINGS).absolute()


def tune_collector() -> None:
    """Keep the garbage collector from scanning objects that live as long as the process.

    New objects are scanned often, and so in small parts: a hundred thousand waiting requests are millions of objects,
    and scanning them at once took longer than an election timeout.
    """
    gc.collect()
    gc.freeze()
    gc.set_threshold(50_000, 2, 500)
