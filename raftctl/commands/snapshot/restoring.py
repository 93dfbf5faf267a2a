"""Makes a data directory from a snapshot file, with the feature level and the machine of the snapshot."""

from typing import Any

from raftctl.cli.context import CommandContext
from raftctl.inspect.data_dir import of_later_version, storage_errors
from raftctl.inspect.snapshot_contents import read_level, read_machine
from raftctl.output.progress import ProgressDisplay
from raftnode.config.cluster_file import ClusterFile, ClusterNode
from raftnode.config.interrupts import interruptible
from raftnode.wire.calls import MachineHeader
from raftnode.wire.entries import FEATURE_LEVEL


def level_of(stored: Any) -> int:
    """Return the feature level of a StoredSnapshot. Raises CommandError if this version does not know it."""
    from raftnode.storage.filesystem import RealFilesystem
    from raftnode.storage.snapshot_file import read_chunks

    with storage_errors():
        level = read_level(read_chunks(stored, RealFilesystem()))
    if level > FEATURE_LEVEL:
        raise of_later_version(stored.path, f"it has feature level {level}, and this program knows {FEATURE_LEVEL}")
    return level


def machine_of(stored: Any) -> MachineHeader | None:
    """Return the embedded machine of a StoredSnapshot; None: it has keys. Raises CommandError."""
    from raftnode.storage.filesystem import RealFilesystem
    from raftnode.storage.snapshot_file import read_chunks

    with storage_errors():
        return read_machine(read_chunks(stored, RealFilesystem()))


def restore_node(
    ctx: CommandContext, stored: Any, cluster: ClusterFile, node: ClusterNode, path: str, skip_indexes: int = 0
) -> None:
    """Make the data directory `path` of a node from a StoredSnapshot. Raises CommandError, and then leaves nothing."""
    from raftnode.storage.restore import restore_data_dir
    from raftnode.wire.peer import encode_member_context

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
            progress=progress.at,
        )
