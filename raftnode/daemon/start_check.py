"""Finds out what keeps a node from starting: its address, its ports, its files for TLS, or lost data."""

import asyncio
from collections.abc import Iterable
from pathlib import Path

from raftnode.cli_common.advice import advise
from raftnode.cli_common.denials import unusable_credentials
from raftnode.cli_common.errors import CommandError, InternalError, NotFound
from raftnode.config.cluster_file import ClusterFile, ClusterNode
from raftnode.config.settings import NodeSettings
from raftnode.config.tls_path import recorded_tls_dir
from raftnode.daemon.network.listener import check_free, check_ports, listen_addresses, listen_problem
from raftnode.daemon.tls.files import TlsFiles, is_inherited
from raftnode.daemon.tls.security import OFF, Security, is_revoked
from raftnode.provisioning.format import data_dir_problem
from raftnode.provisioning.lost_data import LostData, PeerRecord, no_data_advice
from raftnode.provisioning.peer_query import ask_nodes, caller_for, check_new_directory
from raftnode.provisioning.peer_records import cluster_beside, cluster_of, is_without_data
from raftnode.storage.address_overrides import own_address, read_overrides
from raftnode.storage.damage import DAMAGE_ADVICE
from raftnode.storage.data_dir import DataDirError, NodeIdentity, read_identity
from raftnode.storage.filesystem import RealFilesystem
from raftnode.storage.guard import LATE_VOLUME, DataDirLost, DataDirTaken
from raftnode.storage.revocation_file import REPAIR_ADVICE, RevocationsDamaged, read_revocations


def check_security(data_path: Path, settings: NodeSettings) -> str:
    """Raise the same CommandError as `run_node()` if the node could not start because of its address or TLS.

    Return a warning if it would start with a revoked certificate, or "".
    """
    _, security = asyncio.run(_check_security(data_path, settings))
    if security.credentials is None:
        return ""
    own = security.credentials.certificate
    if not is_revoked(own, security.access, check_revocations(str(data_path))):
        return ""
    reason = f"the certificate {own.serial} in {security.credentials.directory} is revoked; "
    return reason + advise("replace it before the next start", "tls renew", own.identity.name)


def check_start(data_path: Path, settings: NodeSettings) -> None:
    """Do the same as `check_security()`, and also raise the error if another process has a port of the node.

    Call this only if the node does not run. Nothing is changed, and no connection is accepted.
    """

    async def check() -> None:
        listen, _ = await _check_security(data_path, settings)
        await check_free(listen, settings.http_listen)

    asyncio.run(check())


async def _check_security(data_path: Path, settings: NodeSettings) -> tuple[str, Security]:
    """Return where the node listens, and what it would load. Raises CommandError."""
    try:
        identity, overrides = read_identity(data_path), read_overrides(str(data_path))
    except DataDirError as error:
        raise data_dir_problem(error) from error
    check_revocations(str(data_path))
    listen = settings.listen or own_address(identity, overrides)
    recorded = recorded_tls_dir(data_path)
    files = TlsFiles(data_path, identity.cluster_name, identity.node_name, directory=recorded)
    security = Security(files.cluster)
    if identity.machine is None:
        check_ports(listen, settings.http_listen)
        security = await open_security(files, settings, listen)
    elif recorded is not None:
        # The program may give other settings than node.toml. The record shows that its node uses TLS.
        security.credentials, security.access = files.load_credentials(), files.load_access()
    return listen, security


def check_revocations(data_path: str) -> frozenset[str]:
    """Return the node's shared revocations. Raises CommandError if it cannot read them."""
    try:
        return frozenset(read_revocations(RealFilesystem(), data_path).revocations)
    except RevocationsDamaged as error:
        what = f"cannot use the data directory {data_path}"
        raise InternalError(what, str(error), REPAIR_ADVICE, code="E_DATA_DIR") from error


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


def check_first_start(cluster: ClusterFile, node: ClusterNode, path: Path, credentials: Path | None = None) -> None:
    """Raise CommandError if `format` must not make a new directory. `credentials` is its option."""
    caller = caller_for(cluster, path, credentials)
    if credentials is not None and caller.problem:
        raise unusable_credentials(caller.problem, f"give --credentials the directory with the files of {node.name}")
    check_new_directory(ask_nodes(cluster, node, path, caller), "formatting", "give its directory with --credentials")


def ask_peers(
    cluster: ClusterFile, node: ClusterNode, path: Path, credentials: Path | None = None
) -> Iterable[PeerRecord]:
    """Return what the other nodes than `node` have, as far as they answer or are on this machine."""
    return _remains(cluster, node, path, credentials).peer_records.values()


def _remains(cluster: ClusterFile, node: ClusterNode, path: Path, credentials: Path | None = None) -> LostData:
    return ask_nodes(cluster, node, path, caller_for(cluster, path, credentials)).lost


def lost_while_running(lost: DataDirLost, identity: NodeIdentity) -> CommandError:
    """Return the error with which a node ends whose data directory was emptied or replaced under it."""
    path = Path(lost.path)
    what = f"the data directory {path} was {{}} while {identity.node_name} ran"
    if isinstance(lost, DataDirTaken):
        why = f"{lost.reason}; the node stopped, and did not write there"
        return InternalError(what.format("replaced"), why, LATE_VOLUME, code="E_DATA_DIR")
    if is_without_data(path):
        found = cluster_beside(path) or cluster_of(identity, path)
        reason, advice = no_data_advice(path, None if found is None else _remains(*found, path), ran=True)
        return NotFound(
            what.format("emptied" if path.exists() else "moved or deleted"), reason, advice, code="E_DATA_DIR"
        )
    return InternalError(
        what.format("changed"),
        f"{lost.reason}; the node stopped, because its data may be lost",
        f"put the original files back, and start the node again; if that is impossible, {DAMAGE_ADVICE}",
        code="E_DATA_DIR",
    )


def no_data(path: Path, what: str, code: str) -> NotFound:
    """Return the error for a node that cannot start because its data directory `path` is missing or empty."""
    found = cluster_beside(path)
    reason, advice = no_data_advice(path, None if found is None else _remains(*found, path))
    return NotFound(what, reason, advice, code=code)
