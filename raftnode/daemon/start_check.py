"""Finds out what keeps a node from starting: its address, its ports, its files for TLS, or lost data."""

import asyncio
from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import TYPE_CHECKING

from raftnode.cli_common.errors import CommandError, InternalError, NotFound
from raftnode.client.connections.guard import load_tls_config
from raftnode.client.deadline import Deadline
from raftnode.client.dispatch.fanout import ask_all
from raftnode.config.cluster_file import ClusterFile, ClusterNode
from raftnode.config.settings import NodeSettings
from raftnode.config.tls_path import recorded_tls_dir, tls_dir_of
from raftnode.daemon.network.listener import check_free, check_ports, listen_addresses, listen_problem
from raftnode.daemon.tls.files import TlsFiles, is_inherited
from raftnode.daemon.tls.security import OFF, Security
from raftnode.provisioning.format import data_dir_problem
from raftnode.provisioning.lost_data import (
    AS_NEW_MEMBER,
    PEER_QUERY_TIMEOUT_S,
    LostData,
    PeerRecord,
    check_never_ran,
    lost_data,
    no_data_advice,
)
from raftnode.provisioning.peer_records import cluster_beside, cluster_of, is_without_data, local_peer_records
from raftnode.storage.address_overrides import own_address, read_overrides
from raftnode.storage.data_dir import DataDirError, NodeIdentity, read_identity
from raftnode.storage.data_dir_check import DataDirLost
from raftnode.wire.client import GetStatus
from raftnode.wire.tls import CredentialsError

if TYPE_CHECKING:
    from raftnode.client.connections.tls import TlsConfig


def check_security(data_path: Path, settings: NodeSettings) -> None:
    """Raise the same CommandError as `run_node()` if the node could not start because of its address or TLS."""
    asyncio.run(_check_security(data_path, settings))


def check_start(data_path: Path, settings: NodeSettings) -> None:
    """Do the same as `check_security()`, and also raise the error if another process has a port of the node.

    Call this only if the node does not run. Nothing is changed, and no connection is accepted.
    """

    async def check() -> None:
        await check_free(await _check_security(data_path, settings), settings.http_listen)

    asyncio.run(check())


async def _check_security(data_path: Path, settings: NodeSettings) -> str:
    """Return where the node listens. Raises CommandError."""
    try:
        identity, overrides = read_identity(data_path), read_overrides(str(data_path))
    except DataDirError as error:
        raise data_dir_problem(error) from error
    listen = settings.listen or own_address(identity, overrides)
    recorded = recorded_tls_dir(data_path)
    files = TlsFiles(data_path, identity.cluster_name, identity.node_name, directory=recorded)
    if identity.machine is None:
        check_ports(listen, settings.http_listen)
        await open_security(files, settings, listen)
    elif recorded is not None:
        # The program may give other settings than node.toml. The record shows that its node uses TLS.
        files.load_credentials()
        files.load_access()
    return listen


async def open_security(files: TlsFiles, settings: NodeSettings, listen: str | None) -> Security:
    """Return the security of a node that listens at `listen`, or nowhere. Raises CommandError if it must not start."""
    addresses: list[str] = []
    if listen is not None and not settings.tls_mode and not files.exist:
        try:
            addresses = await listen_addresses(listen)
        except OSError as error:
            raise listen_problem(listen, error) from error
    security = Security(files.cluster)
    security.peer_grace = settings.tls_peer_grace
    mode = files.choose_mode(settings.tls_mode, addresses)
    security.inherited = is_inherited(mode, settings.tls_mode, addresses)
    if mode != OFF:
        security.credentials, security.access = files.load_credentials(), files.load_access()
        security.mode = mode
    return security


def find_lost_data(cluster: ClusterFile, node: ClusterNode, path: Path, tls: Sequence[Path] | None = None) -> LostData:
    """Return what remains of the cluster of `node` if its data directory `path` is missing or empty.

    `tls` has the directories with credentials for asking the other nodes; None: those of the data directories.
    """
    others = [voter for voter in cluster.voters if voter.id != node.id]
    if tls is None:
        tls = [tls_dir_of(directory) for directory in (path, *_directories(others))]
    asked = ask_all(
        [other.address for other in others], GetStatus(0), Deadline(PEER_QUERY_TIMEOUT_S), trust=_find_trust(tls)
    )
    return lost_data(cluster, node, path, local_peer_records(cluster, node), asked.answers.values())


def check_first_start(cluster: ClusterFile, node: ClusterNode, path: Path, tls: Sequence[Path] | None = None) -> None:
    """Raise RefusedError if the node had data, because the other nodes would refuse it with a new directory."""
    check_never_ran(find_lost_data(cluster, node, path, tls), "formatting")


def ask_peers(cluster: ClusterFile, node: ClusterNode, path: Path) -> Iterable[PeerRecord]:
    """Return what the other voters than `node` have, as far as they answer or are on this machine."""
    return find_lost_data(cluster, node, path).peer_records.values()


def lost_while_running(lost: DataDirLost, identity: NodeIdentity) -> CommandError:
    """Return the error with which a node ends whose data directory was emptied or replaced under it."""
    path = Path(lost.path)
    what = f"the data directory {path} was {{}} while {identity.node_name} ran"
    if is_without_data(path):
        found = cluster_beside(path) or cluster_of(identity, path)
        reason, advice = no_data_advice(path, None if found is None else find_lost_data(*found, path), ran=True)
        return NotFound(
            what.format("emptied" if path.exists() else "moved or deleted"), reason, advice, code="E_DATA_DIR"
        )
    return InternalError(
        what.format("changed"),
        f"{lost.reason}; the node stopped, because its data may be lost",
        f"put the original files back, and start the node again; if that is impossible, {AS_NEW_MEMBER}",
        code="E_DATA_DIR",
    )


def no_data(path: Path, what: str, code: str) -> NotFound:
    """Return the error for a node that cannot start because its data directory `path` is missing or empty."""
    found = cluster_beside(path)
    reason, advice = no_data_advice(path, None if found is None else find_lost_data(*found, path))
    return NotFound(what, reason, advice, code=code)


def _directories(nodes: list[ClusterNode]) -> list[Path]:
    return [node.data_dir for node in nodes if node.data_dir is not None]


def _find_trust(directories: Sequence[Path]) -> "TlsConfig | None":
    """Return the first usable credentials in these directories; None: nodes with TLS will not answer."""
    for tls in directories:
        try:
            if tls.exists():
                return load_tls_config(tls)
        except (CredentialsError, OSError):
            # Another node's files may belong to another user.
            continue
    return None
