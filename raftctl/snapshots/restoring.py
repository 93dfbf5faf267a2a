"""Makes the data directory of a new cluster's node from a snapshot."""

from raftctl.cli.context import CommandContext
from raftctl.offline.data_dir import storage_errors
from raftctl.output.progress import ProgressDisplay
from raftctl.recovery.revision_bump import bumped_chunks
from raftctl.snapshots.files import level_of, machine_of
from raftnode.cli_common.interrupts import interruptible
from raftnode.config.cluster_file import ClusterFile, ClusterNode
from raftnode.storage.restore import restore_data_dir
from raftnode.storage.snapshot_file import (
    StoredSnapshot,
)
from raftnode.wire.peer import encode_member_context


def restore_node(
    ctx: CommandContext,
    stored: StoredSnapshot,
    cluster: ClusterFile,
    node: ClusterNode,
    path: str,
    skip_indexes: int = 0,
) -> None:
    """Make the data directory `path` of a node from a snapshot. Raises CommandError, and then leaves nothing."""
    machine = machine_of(stored)
    with (
        interruptible(),
        storage_errors(),
        ProgressDisplay("restoring", stored.size_bytes, quiet=ctx.output.structured) as progress,
    ):
        restore_data_dir(
            path,
            stored,
            cluster_id=cluster.id,
            cluster_name=cluster.name,
            node_id=node.id,
            node_name=node.name,
            address=node.address,
            voters={n.id: encode_member_context(n.name, n.address) for n in cluster.voters},
            skip_indexes=skip_indexes,
            level=level_of(stored),
            machine=None if machine is None else (machine.name, machine.version, (machine.shape,)),
            bumped=bumped_chunks(stored, stored.index + skip_indexes) if skip_indexes else None,
            progress=progress.at,
        )
