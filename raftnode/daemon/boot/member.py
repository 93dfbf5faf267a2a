"""A node that runs from the boot line. Unlike a bare `raftnode run`, it finishes its own join, and exits if removed."""

import asyncio
import time
from collections.abc import Callable, Set
from pathlib import Path
from typing import Final

from raftnode.cli_common.errors import RefusedError
from raftnode.client.async_client import AsyncClient
from raftnode.client.errors import ClientError, Refused
from raftnode.config.cluster_file import ClusterFile, move_away
from raftnode.config.settings import NodeSettings, SettingsError
from raftnode.core.errors import StorageError
from raftnode.daemon.boot.file_address import Contacts, FileAddress
from raftnode.daemon.boot.joining import Join
from raftnode.daemon.boot.outline import start_problem
from raftnode.daemon.host import SettingsSource
from raftnode.daemon.log import LogWriter
from raftnode.daemon.loop import Runtime
from raftnode.daemon.pause_monitor import PauseMonitor
from raftnode.daemon.run import Daemon
from raftnode.replica.replica import Replica
from raftnode.storage.data_dir import DataDir, NodeIdentity
from raftnode.storage.filesystem import NoSpaceError
from raftnode.wire.client import GetStatus, Joining
from raftnode.wire.tls import CredentialsError

CHECK_SECONDS: Final = 0.25
"""How often the node checks whether it was removed, or may ask for its vote."""

RETRY_SECONDS: Final = 2.0
"""The pause after a failed request for the vote, because the leader records each attempt."""

FILE_SECONDS: Final = 2.0
"""How often the node compares its address with that in the cluster file. The members connect before the first time."""


def removed_error(identity: NodeIdentity, path: Path) -> RefusedError:
    """Return the error with which a removed member exits."""
    return RefusedError(
        f"{identity.node_name} was removed from the cluster, and {path} holds its old data",
        f"node {identity.node_id} cannot rejoin; without that data, the node joins as a new member",
        "disable its service; or, to join again, delete its volume (in Kubernetes: its claim, then its pod), "
        f"or move the data away: {move_away(path)}",
        code="E_MEMBER_REMOVED",
    )


class BootedDaemon(Daemon):
    """The `Host` of a node that runs from the boot line."""

    _runtime: Runtime
    _replica: Replica
    _join: Join

    def __init__(
        self,
        data_dir: DataDir,
        config: Path,
        settings: NodeSettings,
        log: LogWriter,
        pause_monitor: PauseMonitor,
        *,
        cluster_file: Path,
        credentials: Path | None,
        is_listed: bool = False,
    ) -> None:
        """`is_listed`: the line has no --data-dir, so the node has taken its directory from the file."""
        super().__init__(data_dir, config, settings, log, pause_monitor)
        self.tls_directory = credentials or self.tls_directory
        self._directory, self._cluster_file = data_dir, cluster_file
        self._listed_dir = Path(data_dir.path) if is_listed else None
        self._last_failure: tuple[type[Exception], str] | None = None
        try:
            ClusterFile.load_for_boot(cluster_file)
        except SettingsError as error:
            advice = "the node has data, and runs; correct the file, because a node without data needs it"
            log.line("warn", "cluster.file_unusable", reason=str(error), advice=advice)

    def listed_voters(self) -> Set[str] | None:
        identity = self._directory.identity
        try:
            file = ClusterFile.load_for_boot(self._cluster_file)
        except SettingsError:
            # The file may be half written. The start has logged a lasting error.
            return None
        if not file.describes(identity.cluster_name, identity.cluster_id):
            return None
        return {voter.name for voter in file.voters}

    def unfinished_join(self) -> Joining | None:
        return self._join.unfinished

    def cluster_file_problem(self) -> str:
        return start_problem(self._cluster_file, self._directory.identity, self._listed_dir)

    def attach(self, runtime: Runtime, replica: Replica, on_settings: Callable[[NodeSettings], None]) -> SettingsSource:
        self._runtime, self._replica, self._join = runtime, replica, Join(replica)
        if self._directory.identity.wants_vote:
            # The probes must be right before the first check.
            self._read_file()
        return super().attach(runtime, replica, on_settings)

    async def serving(self, replica: Replica) -> None:
        await asyncio.gather(
            super().serving(replica), self._finish_join(), self._stop_if_removed(), self._watch_address()
        )

    def stopped(self) -> None:
        if self._replica.is_removed:
            raise removed_error(self._directory.identity, Path(self._directory.path))

    async def _stop_if_removed(self) -> None:
        while not self._replica.is_removed:
            await asyncio.sleep(CHECK_SECONDS)
        if not self._replica.is_stopping:
            self._runtime.stop()

    async def _watch_address(self) -> None:
        """Log if the file has another address for this node. Both the file and the members can change at any time."""
        book, runtime = self._replica.address_book, self._runtime
        file_address = FileAddress(self._cluster_file, book.identity, self._log)
        while True:
            await asyncio.sleep(FILE_SECONDS)
            reached = [address for peer, address in book.others().items() if self._replica.is_connected_to(peer)]
            contacts = Contacts(book.address_of(book.identity.node_id), runtime.is_dialed(), reached)
            own = runtime.security.credentials
            file_address.check(contacts, time.monotonic(), None if own is None else Path(own.directory).absolute())

    def _read_file(self) -> None:
        try:
            self._join.note_file(ClusterFile.load_for_boot(self._cluster_file))
        except SettingsError as error:
            self._join.note_unusable_file(str(error))

    async def _finish_join(self) -> None:
        """Ask for a vote until the node has had one. Its identity remembers that this remains to be done."""
        while self._directory.identity.wants_vote:
            await asyncio.sleep(CHECK_SECONDS)
            self._read_file()
            try:
                if self._replica.members.has_had_vote:
                    self._directory.finish_join()
                elif self._join.may_ask:
                    await self._ask_for_vote()
            except (ClientError, CredentialsError, NoSpaceError) as error:
                self._note_failure(error)
                await asyncio.sleep(RETRY_SECONDS)
            except StorageError as error:
                self._runtime.on_fatal(error)
                return

    def _note_failure(self, error: Exception) -> None:
        """Log each kind of failure once in a row, because its text has changing numbers."""
        refusal = error.reason_code if isinstance(error, Refused) else ""
        self._join.note_failure(str(error), refusal)
        if (type(error), refusal) != self._last_failure:
            self._last_failure = type(error), refusal
            self._log.line("warn", "node.vote_pending", reason=str(error), advice="the node keeps trying")

    async def _ask_for_vote(self) -> None:
        book = self._replica.address_book
        if not (address := book.address_of(book.leader_id)):
            return
        own = self._runtime.security.credentials
        credentials = None if own is None else own.directory
        async with AsyncClient([address], cluster_id=book.identity.cluster_id, credentials=credentials) as client:
            leader = (await client.call(GetStatus(0))).status
            if request := self._join.vote_request(leader):
                await client.call(request)
