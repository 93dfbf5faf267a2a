"""Finds the nodes on this machine that are no longer members of their cluster.

Without a leader, the data directories here tell: a removed node gets no more entries, so its log rarely has the
removal, but its events do once a member has refused it. The logs of the others have it too.
"""

import os
from collections.abc import Sequence
from pathlib import Path

from raftctl.launcher.processes import locked_by
from raftctl.launcher.roster import Roster, directories_beside, own_directories
from raftctl.local.cluster_files import cluster_id_here
from raftnode.config import data_files
from raftnode.config.cluster_file import ClusterFile, ClusterNode
from raftnode.provisioning.peer_records import has_recorded_removal, recorded_events


def non_members(file: ClusterFile, nodes: Sequence[ClusterNode], roster: Roster | None) -> list[ClusterNode]:
    """Return those of these local nodes that were removed, and those without data that are not members."""
    own = own_directories(nodes, cluster_id_here(file))

    def is_removed(node: ClusterNode) -> bool:
        if roster is not None and roster.lacks(node, own.get(node.data_path)):
            return True
        return (roster is None or not roster.is_current) and has_recorded_removal(node.data_path)

    return list(filter(is_removed, identifiable(file, nodes)))


def identifiable(file: ClusterFile, nodes: Sequence[ClusterNode]) -> list[ClusterNode]:
    """Return these nodes, except those whose directory is damaged or of another cluster. Their start reports that."""
    own = own_directories(nodes, cluster_id_here(file))
    return [n for n in nodes if n.data_path in own or not os.path.exists(Path(n.data_path, data_files.IDENTITY))]


def former_member(file: ClusterFile, name: str) -> ClusterNode | None:
    """Return the last node that had this name, which no member has now; None if the directories here show none.

    Its own directory shows it, also after it was renamed. If that is lost, the events of the others do.
    """
    listed = [node for node in file.nodes if node.data_dir is not None]
    beside = [ClusterNode(0, "", "", path) for path in directories_beside(file)]
    own = own_directories([*listed, *beside], cluster_id_here(file))
    found = {identity.node_id: identity.address for identity in own.values() if identity.node_name == name}
    for directory in own:
        for event in recorded_events(directory, "member.removed"):
            if event.data.get("member") == name and isinstance(node_id := event.data.get("id"), int):
                found[node_id] = str(event.data.get("address") or found.get(node_id, ""))
    return ClusterNode(max(found), name, found[max(found)], None) if found else None


def outlives_removal(node: ClusterNode) -> bool:
    """Return whether a local node is known to keep running if it is removed. A node of the boot line exits."""
    if (pid := locked_by(node.data_path)) is None:
        return False
    try:
        arguments = Path(f"/proc/{pid}/cmdline").read_bytes()
    except FileNotFoundError, ProcessLookupError:
        return False
    # A process that has just exited has no arguments.
    return bool(arguments) and b"\0--cluster-file" not in arguments
