"""Opens a data directory and runs its node: for `raftnode run`, and for a program with an embedded node."""

import asyncio
import gc
import os
import random
import time
from collections.abc import Callable
from contextlib import ExitStack, suppress
from functools import partial
from pathlib import Path
from typing import Final, TextIO, cast

from msgspec.structs import replace

from raftnode.config import data_files
from raftnode.config.errors import EXIT_INTERNAL, EXIT_REFUSED, ConflictError, InternalError
from raftnode.config.journal import is_journal
from raftnode.config.settings import NodeSettings
from raftnode.config.streams import occupy_standard_descriptors
from raftnode.config.text import quote
from raftnode.core.clock import BOOT_CLOCK
from raftnode.core.errors import StorageError
from raftnode.core.types import FEATURE_LEVEL
from raftnode.daemon.controls import Controls
from raftnode.daemon.details import SelfDescription, encodable
from raftnode.daemon.freeing import FreeingFilesystem
from raftnode.daemon.host import Host, SettingsSource
from raftnode.daemon.http import HttpServer
from raftnode.daemon.listener import check_free, check_own_address, check_ports, listen_problem
from raftnode.daemon.log import LogWriter, background_stderr, failure_cause
from raftnode.daemon.loop import Runtime, new_event_loop
from raftnode.daemon.new_address import NewAddress
from raftnode.daemon.notify import Supervisor
from raftnode.daemon.places import prepare_open_files
from raftnode.daemon.probes import Probes
from raftnode.daemon.reload import Reloaded, serve_reloads
from raftnode.daemon.security import OFF
from raftnode.daemon.standstill import StandstillWatch
from raftnode.daemon.start_check import lost_while_running, no_data, open_security, own_address
from raftnode.daemon.tls_files import TlsFiles
from raftnode.daemon.tls_watch import TlsWatch
from raftnode.machine.kv.machine import KvMachine
from raftnode.machine.sessions.machine import SessionMachine
from raftnode.replica.events import EVENTS_PER_BOOT, EventLog
from raftnode.replica.replica import Replica
from raftnode.storage.data_dir import DataDir, DataDirError
from raftnode.storage.event_files import EventFiles
from raftnode.storage.filesystem import NoSpaceError, RealFilesystem
from raftnode.storage.format import data_dir_problem
from raftnode.storage.mount_options import unsafe_options
from raftnode.storage.moves import Moves, read_moves, save_moves
from raftnode.storage.ownership import denials_explained
from raftnode.storage.plain_past import PlainPast
from raftnode.storage.presence import DataDirLost, Presence
from raftnode.storage.snapshots import SnapshotStore
from raftnode.storage.wal import Wal
from raftnode.storage.witnesses import is_without_data
from raftnode.wire.address import parse_address
from raftnode.wire.calls import MachineId, conflict
from raftnode.wire.frame import HELLO_BYTES_MAX
from raftnode.wire.hello import PROTOCOL_VERSION, Hello

LOOK_SECONDS: Final = 1.0
"""How often a node looks whether its data is still in its data directory."""


def run_node(data_path: Path, config: Path | None = None) -> int:
    """Run the node of the data directory until a signal ends it; return the process's exit code.

    Raises SettingsError or CommandError if the node cannot start.
    """
    with denials_explained(str(data_path)):
        return _run_node(data_path, config)


def _run_node(data_path: Path, config: Path | None) -> int:
    occupy_standard_descriptors()
    config = config or data_path / data_files.SETTINGS
    settings = NodeSettings.load(config, missing_ok=is_default(config, data_path))
    data_dir = open_data_dir(data_path)
    with background_stderr() as stderr, StandstillWatch() as standstill:
        log = LogWriter(
            data_dir.identity.node_name,
            level=settings.log_level,
            format=settings.log_format,
            wall_clock=time.time,
            stream=cast(TextIO, stderr),
            is_journal=is_journal(),
        )
        stderr.notice = lambda count: log.text("warn", "log.lines_dropped", {"lines": count})
        try:
            with asyncio.Runner(loop_factory=new_event_loop) as runner:
                daemon = Daemon(data_dir, config, settings, log, standstill)
                return _exit_code(runner.run(serve(data_dir, config, settings, log, daemon)))
        except DataDirLost as lost:
            raise lost_while_running(lost, data_dir.identity) from lost
        except SystemExit:
            log.line("info", "node.stopped", reason="it was asked to before it had started")
            raise
        finally:
            data_dir.close()


def _exit_code(failure: Exception | None) -> int:
    if failure is None:
        return 0
    # systemd restarts the node after EXIT_REFUSED, not after EXIT_INTERNAL. With free space, this succeeds.
    return EXIT_REFUSED if isinstance(failure, NoSpaceError) else EXIT_INTERNAL


class Daemon:
    """The `Host` of a key-value node that has a process to itself."""

    machine_id: MachineId | None = None
    runtime_type = Runtime
    tls_directory: Path | None = None
    _controls: Controls

    def __init__(
        self, data_dir: DataDir, config: Path, settings: NodeSettings, log: LogWriter, standstill: StandstillWatch
    ) -> None:
        self.machine = SessionMachine(KvMachine())
        self._config, self._settings, self._log, self._standstill = config, settings, log, standstill
        self._data_dir = Path(data_dir.path)
        self._missing_ok = is_default(config, self._data_dir)
        self._supervisor = Supervisor(log)
        prepare_open_files()

    def stood_still(self, since: float) -> float:
        return self._standstill.seconds_since(since)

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


def is_default(config: Path, data_path: Path) -> bool:
    """Return whether `config` is the settings file in the data directory. Only this file may be missing."""
    return config.absolute() == (data_path / data_files.SETTINGS).absolute()


def open_data_dir(path: Path) -> DataDir:
    """Open and lock the data directory. Raises CommandError."""
    try:
        if not RealFilesystem().exists(str(path)):
            raise no_data(path, f"there is no data directory {path}", "E_NO_DATA_DIR")
        if path.is_dir() and is_without_data(path):
            raise no_data(path, f"the data directory {path} is empty: it has no {data_files.IDENTITY}", "E_DATA_DIR")
        return DataDir.open(path)
    except DataDirError as error:
        raise data_dir_problem(error) from error
    except (StorageError, OSError) as error:
        raise ConflictError(
            f"cannot use the data directory {path}", str(error), "check its permissions and the disk", code="E_DATA_DIR"
        ) from error


def check_machine(data_dir: DataDir, own: MachineId | None) -> None:
    """Raise CommandError if the directory is of another machine than this program's."""
    found = MachineId.of(data_dir.identity.machine, data_dir.identity.declarations)
    if reason := conflict(own, found, "it"):
        daemon = "run its node (raftnode run --data-dir DIR)"
        start = daemon if found is None else "start the program that has its machine"
        advice = f"{start}, or use another directory"
        raise ConflictError(f"cannot use the data directory {data_dir.path}", reason, advice, code="E_MACHINE")


async def serve(
    data_dir: DataDir, config: Path, settings: NodeSettings, log: LogWriter, host: Host
) -> Exception | None:
    """Run a node in this event loop, which nothing else may use. Return why it failed; None: it was stopped.

    Raises CommandError if it cannot start, and DataDirLost.
    """
    with ExitStack() as opened:
        return await _serve(data_dir, config, settings, log, host, opened)


async def _serve(
    data_dir: DataDir, config: Path, settings: NodeSettings, log: LogWriter, host: Host, opened: ExitStack
) -> Exception | None:
    check_machine(data_dir, host.machine_id)
    identity = data_dir.identity
    if (own := host.machine_id) is not None:
        identity = replace(identity, machine=own.as_tuple(), declarations=own.declarations)
    try:
        moves = read_moves(data_dir.path)
    except DataDirError as error:
        raise data_dir_problem(error) from error
    listen = settings.listen or own_address(identity, moves)
    check_ports(listen, settings.http_listen)

    this_run = os.urandom(8).hex()
    tls_files = TlsFiles(data_dir.path, identity.cluster_name, identity.node_name, config, host.tls_directory)
    own_dir, tls_dir = (encodable(os.path.abspath(path)) for path in (data_dir.path, tls_files.directory))
    # The other members would refuse a Hello that is too long.
    has_room = len((own_dir + tls_dir).encode()) <= HELLO_BYTES_MAX // 2

    def hello(peer: int) -> Hello:
        return Hello(
            PROTOCOL_VERSION,
            identity.cluster_id,
            identity.node_id,
            identity.instance_id,
            peer,
            version=settings.version,
            data_dir=own_dir,
            run=this_run,
            level=FEATURE_LEVEL,
            machine=identity.machine,
            wants_receiving=True,
            tls_dir=tls_dir if has_room else "",
        )

    security = await open_security(tls_files, settings, listen)
    rng = random.Random()
    runtime = host.runtime_type(
        node_id=identity.node_id,
        hello=hello,
        listen=listen,
        settings=settings,
        log=log,
        rng=rng,
        security=security,
    )
    if security.inherited:
        keep_past(tls_files.past, listen, log)
    # Check before this start is counted: a node that cannot listen has not run.
    await check_free(listen, settings.http_listen)
    wal, snapshots, boot = open_storage(data_dir, settings)
    opened.callback(wal.abandon)
    if host.machine_id is not None:
        tls_files.record_directory(in_use=security.mode != OFF)
    log.line(
        "info",
        "node.starting",
        cluster=identity.cluster_name,
        cluster_id=identity.cluster_id,
        node_id=identity.node_id,
        version=settings.version,
        data_dir=data_dir.path,
        boot=boot,
        tls=security.mode,
    )
    if data_dir.uncounted:
        log.line("warn", "boot.not_counted", reason=data_dir.uncounted)
    if options := unsafe_options(data_dir.path):
        advice = "a power failure may lose data, or keep the node from starting: see File systems in raft-operations(7)"
        log.line("warn", "disk.mount_options", options=options, advice=advice)
    files = EventFiles(
        data_dir.events_path, RealFilesystem(), file_bytes=settings.event_file_bytes, files_max=settings.event_files
    )
    events = EventLog(identity.node_name, identity.node_id, boot, time.time, files, log.record)
    if data_dir.older_version_ran and files.last_sequence < (boot - 1) * EVENTS_PER_BOOT:
        # The previous run left no events: the newest event is of an earlier run.
        events.previous_end = "unknown"
    if wal.recovery.cut is not None:
        cut = wal.recovery.cut
        log.line("warn", "log.torn_tail_cut", file=cut.file, offset=cut.offset, bytes=cut.size_bytes)
    try:
        await runtime.listen()
    except OSError as error:
        wal.close()
        raise listen_problem(listen, error) from error

    def keep_moves(left: Moves) -> None:
        # If the disk is full, the next change or the next start tries again.
        with suppress(NoSpaceError):
            save_moves(data_dir, left)

    def reload_failures() -> list[str]:
        return [*controls.failures, *watch.failures, *http.failures]

    replica = Replica(
        identity=identity,
        settings=settings,
        storage=wal,
        snapshot_store=snapshots,
        machine=host.machine,
        transport=runtime,
        events=events,
        known_instances=data_dir.known_instances(),
        remember_instance=data_dir.remember_instance,
        keep_level=data_dir.raise_level,
        clock=BOOT_CLOCK,
        wall_clock=time.time,
        stood_still=host.stood_still,
        moves=moves,
        keep_moves=keep_moves,
        rng=rng,
        tls_status=runtime.tls_status,
        copies=runtime.copies.hosts,
        reload_failures=reload_failures,
        details=lambda log_lines: describe(log_lines),
    )
    opened.callback(replica.snapshots.abandon)
    watch: TlsWatch = TlsWatch(
        security,
        tls_files,
        emit=lambda type, **data: events.emit(type, replica.node.current_term, **data),
        on_change=runtime.security_changed,
        clock=time.time,
    )

    def configure(found: NodeSettings) -> None:
        watch.configure(found, [parse_address(bound)[0] for bound in runtime.bound])
        replica.configure(found)
        http.configure(found.http_listen)

    controls: SettingsSource = host.attach(runtime, replica, configure)
    describe: SelfDescription = SelfDescription(
        data_dir=data_dir.path,
        tls_dir=tls_dir,
        config=config,
        controls=controls,
        log=log,
        replica=replica,
        runtime=runtime,
    )
    http: HttpServer = HttpServer(Probes(replica, describe), log)
    await http.open(settings.http_listen)
    host.before_loading()

    async def follow_address() -> None:
        await runtime.serving.wait()
        if not settings.listen:
            await NewAddress(runtime, replica.directory, tls_files, listen, log).follow(lambda: controls.settings)

    async def check_address() -> None:
        await runtime.serving.wait()
        if settings.listen:
            # If an operator changed the address while the node was stopped, the leader tells it the new one.
            await asyncio.sleep(settings.election_timeout_max)
        await check_own_address(
            replica.directory.address_of(identity.node_id), replica.directory.others().values(), log
        )

    async def watch_tls() -> None:
        await runtime.serving.wait()
        await watch.run()

    async def watch_data() -> None:
        await runtime.serving.wait()
        while True:
            try:
                presence.check()
                replica.snapshots.replace_missing()
            except StorageError as error:
                runtime.on_fatal(error)
                return
            await asyncio.sleep(LOOK_SECONDS)

    async def reload(source: Controls) -> Reloaded:
        result = source.reload()
        await http.configured()
        return replace(result, failures=reload_failures())

    async def answer_reloads() -> None:
        await runtime.serving.wait()
        # An embedded node gets its settings from its program.
        if isinstance(controls, Controls):
            await serve_reloads(data_dir.path, partial(reload, controls), log)

    async def inform_host() -> None:
        await runtime.serving.wait()
        await host.serving(replica)

    presence: Presence = Presence(data_dir, wal)
    runtime.cause_of = presence.cause_of
    tasks = (follow_address, check_address, watch_tls, watch_data, answer_reloads, inform_host)
    beside = {work: asyncio.create_task(work()) for work in tasks}
    runtime.on_stopping = beside[check_address].cancel
    try:
        await runtime.run(replica, on_started=host.loaded)
    except Exception as error:
        # The runtime has logged the reason. Do not close the log, because no staged data may reach the disk now.
        events.keep(
            "node.failed", replica.node.current_term, cause=failure_cause(error), error=str(error) or repr(error)
        )
        if isinstance(error, DataDirLost):
            raise
        return error
    finally:
        for task in beside.values():
            task.cancel()
        http.close()
    wal.close()
    events.emit("node.stopped", replica.node.current_term)
    return None


def keep_past(past: PlainPast, listen: str, log: LogWriter) -> None:
    """Let the node start without TLS next time as well, and warn."""
    log.line(
        "warn",
        "tls.missing",
        listen=listen,
        reason="anyone who can connect can read and change all data; it runs so because version 0.1.0 did",
        advice="see MOVE A RUNNING CLUSTER TO TLS in raft-operations(7); on a network that you trust, "
        'write mode = "off" under [tls] in node.toml',
    )
    try:
        past.keep()
    except StorageError as error:
        advice = 'write mode = "off" under [tls] in node.toml: the next start needs that, or certificates'
        log.line("warn", "tls.past_not_kept", reason=str(error), advice=advice)


def open_storage(data_dir: DataDir, settings: NodeSettings) -> tuple[Wal, SnapshotStore, int]:
    """Open the log and the snapshots, and count this start. Raises CommandError."""
    try:
        fs = FreeingFilesystem()
        wal = Wal.open(data_dir.wal_path, fs, segment_bytes=settings.segment_bytes)
        try:
            snapshots = SnapshotStore(
                data_dir.snapshots_path, fs, keep=settings.snapshot_keep, cluster_id=data_dir.identity.cluster_id
            )
            data_dir.admit_snapshot(wal, snapshots)
            return wal, snapshots, data_dir.next_boot()
        except BaseException:
            wal.abandon()
            raise
    except StorageError as error:
        raise InternalError(
            f"cannot open the log and the snapshots in {data_dir.path}",
            str(error),
            f"the node did not start; look closer: raftctl log verify --data-dir {quote(data_dir.path)}",
            code="E_STORAGE",
        ) from error


def tune_collector() -> None:
    """Keep the garbage collector from scanning objects that live as long as the process.

    New objects are scanned often, and so in small parts: a hundred thousand waiting requests are millions of objects,
    and scanning them at once took longer than an election timeout.
    """
    gc.collect()
    gc.freeze()
    gc.set_threshold(50_000, 2, 500)
