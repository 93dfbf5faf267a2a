"""Assembles a node from its files, its port and its replica, and runs it: in the daemon, and embedded in a program.

    checks -> TLS -> log and snapshots -> port -> replica -> HTTP -> background tasks -> the replica's turns

Checks that need no change on disk come first, so that a node that cannot run leaves its directory as it was.
"""

import asyncio
import os
import random
import time
from collections.abc import Awaitable, Callable, Hashable, Set
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from typing import Final

from msgspec.structs import replace

import raftnode.daemon.preload  # noqa: F401
from raftnode.cli_common.errors import ConflictError
from raftnode.config.settings import NodeSettings
from raftnode.core.clock import BOOT_CLOCK
from raftnode.core.errors import StorageError
from raftnode.core.types import FEATURE_LEVEL
from raftnode.daemon.controls import Controls
from raftnode.daemon.details import SelfDescription, encodable
from raftnode.daemon.host import Host, SettingsSource
from raftnode.daemon.http.probes import Probes
from raftnode.daemon.http.server import HttpServer
from raftnode.daemon.log import LogWriter, failure_cause
from raftnode.daemon.loop import Runtime
from raftnode.daemon.network.listener import check_free, check_own_address, check_ports, listen_problem
from raftnode.daemon.network.new_address import NewAddress
from raftnode.daemon.quota_file import read_quotas, save_quotas
from raftnode.daemon.reload import Reloaded, serve_reloads
from raftnode.daemon.start_check import check_revocations, open_security
from raftnode.daemon.startup import check_machine, keep_legacy_plaintext, log_start, open_events, open_storage
from raftnode.daemon.tls.files import TlsFiles
from raftnode.daemon.tls.security import OFF
from raftnode.daemon.tls.watch import TlsWatch
from raftnode.provisioning.format import data_dir_problem
from raftnode.replica.process import Process
from raftnode.replica.replica import Replica
from raftnode.replica.reporting.events import EventValue
from raftnode.storage.address_overrides import own_address, read_overrides
from raftnode.storage.data_dir import DataDir, DataDirError
from raftnode.storage.data_dir_check import DataDirCheck
from raftnode.storage.guard import DataDirLost
from raftnode.storage.wal import Wal
from raftnode.wire.address import parse_address
from raftnode.wire.client import Joining, TlsStatus
from raftnode.wire.details import NodeDetails
from raftnode.wire.frame import HELLO_BYTES_MAX
from raftnode.wire.hello import PROTOCOL_VERSION, Hello
from raftnode.wire.traffic import Traffic, TrafficPage

DATA_CHECK_SECONDS: Final = 1.0
"""How often a node checks that its data is still in its data directory."""


async def serve(
    data_dir: DataDir, config: Path, settings: NodeSettings, log: LogWriter, host: Host
) -> Exception | None:
    """Run a node in this event loop, which nothing else may use. Return why it failed; None: it was stopped.

    Raises CommandError if it cannot start, and DataDirLost.
    """
    try:
        server = Server(data_dir, config, settings, log, host)
        with ExitStack() as cleanup:
            await server.open(cleanup)
            return await server.run()
    finally:
        # If another directory has taken the path, any other error is only a symptom, and its advice is wrong.
        data_dir.fs.check()


class Server(Process):
    """One run of a node. It is the `Process` of its replica and the `TlsListener` of its `TlsWatch`."""

    # `open()` sets these.
    _runtime: Runtime
    _wal: Wal
    _replica: Replica
    _tls_watch: TlsWatch
    _controls: SettingsSource
    _describe: SelfDescription
    _http: HttpServer

    def __init__(self, data_dir: DataDir, config: Path, settings: NodeSettings, log: LogWriter, host: Host) -> None:
        """Check the directory and the addresses. Raises CommandError."""
        check_machine(data_dir, host.machine_id)
        self._data_dir, self._config, self._log, self._host = data_dir, config, log, host
        self._settings = settings
        """The settings at the start. `_controls` has those that were reloaded."""
        identity = data_dir.identity
        if (own := host.machine_id) is not None:
            identity = replace(identity, machine=own.as_tuple(), declarations=own.declarations)
        self._identity = identity
        try:
            self._overrides = read_overrides(data_dir.path)
        except DataDirError as error:
            raise data_dir_problem(error) from error
        check_revocations(data_dir.path)
        self._listen = settings.listen or own_address(identity, self._overrides)
        check_ports(self._listen, settings.http_listen)
        self._tls_files = TlsFiles(
            data_dir.path, identity.cluster_name, identity.node_name, config, host.tls_directory, data_dir.fs
        )
        self._tls_dir = encodable(os.path.abspath(self._tls_files.directory))

    # Start and stop.

    async def open(self, cleanup: ExitStack) -> None:
        """Open the files and the ports. `cleanup` closes the files if the node fails. Raises CommandError."""
        data_dir, settings, log, listen = self._data_dir, self._settings, self._log, self._listen
        security = await open_security(self._tls_files, settings, listen)
        rng = random.Random()
        self._runtime = self._host.runtime_type(
            hello=self._hello(),
            listen=listen,
            settings=settings,
            log=log,
            rng=rng,
            security=security,
            memory_bytes=self.memory_limit(),
        )
        if security.inherited:
            keep_legacy_plaintext(self._tls_files.legacy_plaintext, listen, log)
        # Check before this start is counted: a node that cannot listen has not run.
        await check_free(listen, settings.http_listen)
        self._wal, snapshots, boot = open_storage(data_dir, settings)
        cleanup.callback(self._wal.abandon)
        is_chosen = self._host.machine_id is not None or self._host.tls_directory is not None
        self._tls_files.record_directory(in_use=is_chosen and security.mode != OFF)
        log_start(log, data_dir, settings, boot, security.mode)
        events = open_events(data_dir, settings, boot, log)
        if (cut := self._wal.recovery.cut) is not None:
            log.line("warn", "log.torn_tail_cut", file=cut.file, offset=cut.offset, bytes=cut.size_bytes)
        try:
            await self._runtime.listen()
        except OSError as error:
            self._wal.close()
            raise listen_problem(listen, error) from error
        self._replica = Replica(
            identity=self._identity,
            settings=settings,
            data_dir=data_dir,
            storage=self._wal,
            snapshot_store=snapshots,
            machine=self._host.machine,
            transport=self._runtime,
            events=events,
            process=self,
            clock=BOOT_CLOCK,
            wall_clock=time.time,
            rng=rng,
            overrides=self._overrides,
        )
        cleanup.callback(self._replica.snapshots.abandon)
        await self._open_for_operators()

    async def _open_for_operators(self) -> None:
        """Set up reloading, the node's description, and the HTTP endpoint."""
        self._tls_watch = TlsWatch(self._runtime.security, self._tls_files, self, clock=time.time)
        self._controls = self._host.attach(self._runtime, self._replica, self._configure)
        self._describe = SelfDescription(
            data_dir=self._data_dir.path,
            tls_dir=self._tls_dir,
            config=self._config,
            controls=self._controls,
            log=self._log,
            replica=self._replica,
            runtime=self._runtime,
            host=self._host,
        )
        self._http = HttpServer(Probes(self._replica, self._describe), self._log)
        await self._http.open(self._settings.http_listen)

    def _hello(self) -> Hello:
        """Return the first frame that this node sends to other members, without `target_id`."""
        identity, own_dir = self._identity, encodable(os.path.abspath(self._data_dir.path))
        # The other members would refuse a Hello that is too long.
        both_fit = len((own_dir + self._tls_dir).encode()) <= HELLO_BYTES_MAX // 2
        return Hello(
            PROTOCOL_VERSION,
            identity.cluster_id,
            identity.node_id,
            identity.instance_id,
            version=self._settings.version,
            data_dir=own_dir,
            run=os.urandom(8).hex(),
            level=FEATURE_LEVEL,
            machine=identity.machine,
            wants_receiving=True,
            tls_dir=self._tls_dir if both_fit else "",
            cluster_name=identity.cluster_name,
        )

    async def run(self) -> Exception | None:
        """Load the data and serve. Return why the node failed; None: it was stopped.

        Raises DataDirLost, and ConflictError if another program has taken the port during the loading.
        """
        runtime, replica = self._runtime, self._replica
        self._host.before_loading()
        data_dir_check = DataDirCheck(self._data_dir, self._wal)
        runtime.cause_of = data_dir_check.cause_of
        loop = asyncio.get_running_loop()
        # Not at once, because a write may be refused in the middle of a turn.
        self._data_dir.fs.on_taken = lambda error: loop.call_soon(runtime.on_fatal, error)
        tasks = [
            self._start_task(self._follow_address),
            address_check := self._start_task(self._check_address),
            self._start_task(self._tls_watch.run),
            self._start_task(partial(self._watch_data, data_dir_check)),
            self._start_task(self._answer_reloads),
            self._start_task(partial(self._host.serving, replica)),
        ]
        runtime.on_stopping = address_check.cancel
        try:
            await runtime.run(replica, on_started=self._host.loaded)
        except Exception as error:
            # The runtime has logged the reason. Do not close the log, because no staged data may reach the disk now.
            replica.events.keep(
                "node.failed", replica.node.current_term, cause=failure_cause(error), error=str(error) or repr(error)
            )
            if isinstance(error, DataDirLost | ConflictError):
                raise
            return error
        finally:
            for task in tasks:
                task.cancel()
            self._http.close()
        self._wal.close()
        self.emit("node.stopped")
        return None

    # Background tasks.

    def _start_task(self, work: Callable[[], Awaitable[None]]) -> asyncio.Task[None]:
        """Run `work` as soon as the node accepts connections."""

        async def when_serving() -> None:
            await self._runtime.serving.wait()
            await work()

        return asyncio.create_task(when_serving())

    async def _follow_address(self) -> None:
        if not self._settings.listen:
            new_address = NewAddress(
                self._runtime, self._replica.address_book, self._tls_files, self._listen, self._log
            )
            await new_address.follow(lambda: self._controls.settings)

    async def _check_address(self) -> None:
        if self._settings.listen:
            # If an operator changed the address while the node was stopped, the leader sends it the new one.
            await asyncio.sleep(self._settings.election_timeout_max)
        address_book = self._replica.address_book
        await check_own_address(
            address_book.address_of(self._identity.node_id),
            address_book.others().values(),
            self._log,
            self._runtime.bound,
            self._runtime.is_dialed,
        )

    async def _watch_data(self, data_dir_check: DataDirCheck) -> None:
        while True:
            try:
                data_dir_check.check()
                self._replica.snapshots.replace_missing()
            except StorageError as error:
                self._runtime.on_fatal(error)
                return
            await asyncio.sleep(DATA_CHECK_SECONDS)

    async def _answer_reloads(self) -> None:
        # An embedded node gets its settings from its program.
        if isinstance(self._controls, Controls):
            await serve_reloads(self._data_dir.path, partial(self._reload, self._controls), self._log)

    # Reloading.

    async def _reload(self, controls: Controls) -> Reloaded:
        result = controls.reload()
        await self._http.configured()
        return replace(result, failures=self.reload_failures())

    def _configure(self, settings: NodeSettings) -> None:
        """Apply the settings that need no restart."""
        self._tls_watch.configure(settings, [parse_address(bound)[0] for bound in self._runtime.bound])
        self._replica.configure(settings)
        self._http.configure(settings.http_listen)

    # The TlsListener.

    def emit(self, type: str, **data: EventValue) -> None:
        self._replica.events.emit(type, self._replica.node.current_term, **data)

    def security_changed(self) -> None:
        if (own := self._runtime.security.credentials) is not None:
            self._replica.revocations.note_node(self._identity.node_id, own.certificate.serial, is_present=True)
        self._runtime.security_changed()

    # The replica's Process.

    def paused_seconds(self, since: float) -> float:
        return self._host.paused_seconds(since)

    def memory_limit(self) -> int:
        return self._host.memory_bytes

    def is_temporary(self) -> bool:
        return self._host.is_temporary

    def saved_quotas(self) -> dict[int, int]:
        return read_quotas(self._data_dir.path, self._log)

    def save_quotas(self, quotas: dict[int, int]) -> None:
        save_quotas(self._data_dir, quotas, self._log)

    def listed_voters(self) -> Set[str] | None:
        return self._host.listed_voters()

    def unfinished_join(self) -> Joining | None:
        return self._host.unfinished_join()

    def tls_status(self) -> TlsStatus:
        status = self._runtime.tls_status()
        if status.revocations is not None and (unsaved := self._replica.revocations.unsaved):
            return replace(status, revocations=replace(status.revocations, unsaved=unsaved))
        return status

    def enforce_revocations(self, shared: frozenset[str]) -> None:
        self._runtime.security.shared = shared
        self.security_changed()

    def enforce_members(self, names: frozenset[str]) -> None:
        before, self._runtime.security.members = self._runtime.security.members, names
        if before is not None and not before <= names:
            self._runtime.security_changed()

    def revocations_in_file(self) -> frozenset[str]:
        return self._runtime.security.access.revocations

    def gateways(self) -> dict[str, str]:
        return self._runtime.gateways()

    def reload_failures(self) -> list[str]:
        return [*self._controls.failures, *self._tls_watch.failures, *self._http.failures]

    def duplicate_nodes(self) -> dict[int, list[str]]:
        return self._runtime.duplicate_nodes.hosts()

    def details(self, log_lines: int) -> NodeDetails:
        return self._describe(log_lines)

    def traffic_of(self, client: Hashable) -> Traffic:
        return self._runtime.traffic_of(client)

    def clients(self, after: int, asker: Hashable) -> TrafficPage:
        identity, own = self._identity, self._runtime.traffic_of(asker)
        return self._runtime.traffic.page(identity.cluster_id, identity.node_id, after, own)
