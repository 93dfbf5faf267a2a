"""`raftnode run --cluster-file`: runs a node that has data at once, and lets a node without data wait for it."""

from functools import partial
from pathlib import Path

from raftnode.cli_common.errors import ConflictError
from raftnode.cli_common.streams import occupy_standard_descriptors
from raftnode.config import data_files
from raftnode.daemon.boot.file_address import MOVE, other_address
from raftnode.daemon.boot.member import BootedDaemon, removed_error
from raftnode.daemon.boot.outline import listed_data_dir, other_cluster
from raftnode.daemon.boot.waiting import BootLine, WaitingNode
from raftnode.daemon.network.connection_limit import prepare_open_files
from raftnode.daemon.run import node_log, run_node
from raftnode.provisioning.format import existing_identity, has_data
from raftnode.provisioning.ownership import denials_explained
from raftnode.provisioning.peer_records import has_recorded_removal
from raftnode.storage.address_overrides import own_address, read_overrides


def boot_node(
    cluster_file: Path,
    name: str,
    data_dir: Path | None = None,
    config: Path | None = None,
    credentials: Path | None = None,
    *,
    rejoin: bool = False,
) -> int:
    """Run the node `name` until a signal ends it; return the process's exit code. Raises CommandError."""
    occupy_standard_descriptors()
    is_listed = data_dir is None
    data_dir = data_dir or listed_data_dir(cluster_file, name)
    config = config or data_dir / data_files.SETTINGS
    line = BootLine(cluster_file, name, data_dir, config, credentials and credentials.absolute(), rejoin)
    with denials_explained(str(data_dir)):
        line.check_credentials()
        if not has_data(data_dir):
            prepare_open_files()
            with node_log(name, line.read_settings()) as log:
                WaitingNode(line, log).get_data()
        _check_identity(line)
    daemon = partial(BootedDaemon, cluster_file=cluster_file, credentials=line.credentials, is_listed=is_listed)
    try:
        return run_node(data_dir, config, daemon)
    except ConflictError as error:
        if error.code in ("E_LISTEN", "E_ADDRESS_IN_USE"):
            error.details = (*error.details, *_ignored_address(line))
        raise


def _ignored_address(line: BootLine) -> list[str]:
    """Return a line for a node that cannot listen at the cluster's address, if the file has another one for it."""
    identity = existing_identity(line.data_dir)
    if identity is None or line.read_settings().listen:
        return []
    address = own_address(identity, read_overrides(str(line.data_dir)))
    if not (listed := other_address(line.cluster_file, identity, address)):
        return []
    both = f"{line.cluster_file} gives {line.name} the address {listed}, but the cluster has {address}"
    return [f"{both}; if the node has moved, {MOVE}"]


def _check_identity(line: BootLine) -> None:
    """Refuse the data of another node or cluster, or of a removed member. Nothing else in the file stops a node."""
    identity = existing_identity(line.data_dir)
    if identity is None:
        # The directory has just vanished, which the start explains.
        return
    found = other_cluster(line.cluster_file, identity) if identity.node_name == line.name else f"--name is {line.name}"
    if found:
        raise ConflictError(
            f"{line.data_dir} has the data of another node or cluster",
            f"it belongs to {identity.node_name} of the cluster {identity.cluster_name} with the id "
            f"{identity.cluster_id}, but {found}",
            "correct the file or the options, or mount the right volume; this command never moves or deletes data",
            code="E_DATA_DIR",
        )
    if has_recorded_removal(str(line.data_dir)):
        raise removed_error(identity, line.data_dir)
