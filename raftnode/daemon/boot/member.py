"""A node that runs from the boot line. Unlike a bare `raftnode run`, it finishes its own join, and exits if removed."""

import asyncio
from collections.abc import Callable, Set
from pathlib import Path
from typing import Final

from raftnode.cli_common.errors import RefusedError
from raftnode.client.async_client import AsyncClient
from raftnode.client.errors import ClientError
from raftnode.config.cluster_file import ClusterFile, move_away
from raftnode.config.settings import NodeSettings, SettingsError
from raftnode.core.errors import StorageError
from raftnode.daemon.host import SettingsSource
from raftnode.daemon.log import LogWriter
from raftnode.daemon.loop import Runtime
from raftnode.daemon.pause_monitor import PauseMonitor
from raftnode.daemon.run import Daemon
from raftnode.replica.replica import Replica
from raftnode.storage.data_dir import DataDir, NodeIdentity
from raftnode.storage.filesystem import NoSpaceError
from raftnode.wire.client import ChangeMembers, GetStatus, MemberAction, MemberOperation, NodeStatus
from raftnode.wire.tls import CredentialsError

CHECK_SECONDS: Final = 0.25
"""How often the node checks whether it was removed, or may ask for its vote."""

RETRY_SECONDS: Final = 2.0
"""The pause after a failed request for the vote, because the leader records each attempt."""

CATCH_UP_MS: Final = 2000
"""How long the leader holds that request for a learner that is still behind."""


def vote_request(replica: Replica, leader: NodeStatus) -> ChangeMembers | None:
    """Return the request that finishes a node's join; None: it must not ask now. `leader` is a fresh status.

    A learner in the leader's members may have been promoted and demoted since it last heard from the leader. It knows
    that only after it has applied the leader's last change. The condition in the request covers a demotion while the
    request is under way, but a leader before 0.7.0 ignores it.
    """
    is_current = leader.role == "leader" and replica.node.last_applied >= leader.configuration_index
    if not is_current or replica.members.has_had_vote:
        return None
    promotion = MemberOperation(MemberAction.PROMOTE, replica.node.node_id, unless_demoted=True)
    return ChangeMembers(0, [promotion], wait_ms=CATCH_UP_MS)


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
    ) -> None:
        super().__init__(data_dir, config, settings, log, pause_monitor)
        self.tls_directory = credentials or self.tls_directory
        self._directory, self._cluster_file = data_dir, cluster_file
        self._last_failure: type[Exception] | None = None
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

    def attach(self, runtime: Runtime, replica: Replica, on_settings: Callable[[NodeSettings], None]) -> SettingsSource:
        self._runtime, self._replica = runtime, replica
        return super().attach(runtime, replica, on_settings)

    async def serving(self, replica: Replica) -> None:
        await asyncio.gather(super().serving(replica), self._finish_join(), self._stop_if_removed())

    def stopped(self) -> None:
        if self._replica.is_removed:
            raise removed_error(self._directory.identity, Path(self._directory.path))

    async def _stop_if_removed(self) -> None:
        while not self._replica.is_removed:
            await asyncio.sleep(CHECK_SECONDS)
        if not self._replica.is_stopping:
            self._runtime.stop()

    async def _finish_join(self) -> None:
        """Ask for a vote until the node has had one. Its identity remembers that this remains to be done."""
        while self._directory.identity.wants_vote:
            await asyncio.sleep(CHECK_SECONDS)
            try:
                if self._replica.members.has_had_vote:
                    self._directory.finish_join()
                else:
                    await self._ask_for_vote()
            except (ClientError, CredentialsError, NoSpaceError) as error:
                if type(error) is not self._last_failure:
                    self._last_failure = type(error)
                    self._log.line("warn", "node.vote_pending", reason=str(error), advice="the node keeps trying")
                await asyncio.sleep(RETRY_SECONDS)
            except StorageError as error:
                self._runtime.on_fatal(error)
                return

    async def _ask_for_vote(self) -> None:
        identity, book = self._directory.identity, self._replica.address_book
        address = book.address_of(book.leader_id)
        # A node that has not applied its own addition is still catching up.
        if not address or identity.node_id not in self._replica.members.configuration.learners:
            return
        if identity.node_name not in (self.listed_voters() or ()):
            return
        own = self._runtime.security.credentials
        credentials = None if own is None else own.directory
        async with AsyncClient([address], cluster_id=identity.cluster_id, credentials=credentials) as client:
            leader = (await client.call(GetStatus(0))).status
            if request := vote_request(self._replica, leader):
                await client.call(request)
