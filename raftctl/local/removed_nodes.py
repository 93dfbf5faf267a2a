"""Finds the nodes on this machine that are no longer members of their cluster.

A leader knows best. Without one, the data directories here tell: a removed node gets no more entries, so its log rarely
has the removal, but its events do once a member has refused it. The logs of the others have it too.
"""

import os
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path
from typing import NamedTuple

from raftctl.local.cluster_files import cluster_id_here
from raftctl.local.processes import locked_by, locked_directories
from raftctl.offline.data_dir import committed_to, members_record
from raftnode.client.connections.tls import TlsConfig
from raftnode.client.dispatch.leader_search import ask_up_to_leader, settled_leader
from raftnode.config import data_files
from raftnode.config.cluster_file import NODE_ID_MAX, ClusterFile, ClusterNode
from raftnode.provisioning.lost_data import PEER_QUERY_TIMEOUT_S
from raftnode.provisioning.peer_records import has_recorded_removal, readable_identity
from raftnode.storage.data_dir import NodeIdentity
from raftnode.storage.inspect import DataDirError, DataDirReader, SerializationError, StorageError


class _Members(NamedTuple):
    """A committed list of members."""

    committed: int
    """The index up to which its source has the committed entries."""
    names: Mapping[int, str]
    highest_id: int
    """A node with a higher id has joined later."""

    def lacks(self, node: ClusterNode, identity: NodeIdentity | None) -> bool:
        if identity is None:
            return node.name not in self.names.values()
        return identity.node_id <= self.highest_id and identity.node_id not in self.names


def unlisted_nodes(file: ClusterFile) -> list[ClusterNode]:
    """Return the daemons of the file's cluster that run on this machine, in directories that the file does not have."""
    listed = {os.path.realpath(node.data_path) for node in file.nodes if node.data_dir is not None}
    cluster_id = cluster_id_here(file)
    found = ((Path(path), readable_identity(Path(path))) for path in locked_directories() if path not in listed)
    return [
        ClusterNode(identity.node_id, identity.node_name, identity.address, path)
        for path, identity in found
        if identity is not None and identity.machine is None and identity.cluster_id == cluster_id
    ]


def non_members(file: ClusterFile, nodes: Sequence[ClusterNode], trust: TlsConfig | None) -> list[ClusterNode]:
    """Return those of these local nodes that were removed, and those without data that are not members."""
    identities = {node: readable_identity(Path(node.data_path)) for node in (*file.nodes, *nodes)}
    cluster_id = cluster_id_here(file)
    own = {node.data_path for node, i in identities.items() if i and i.cluster_id == cluster_id}
    # Starting a node whose directory is damaged, or of another cluster, reports that.
    judged = [n for n in nodes if n.data_path in own or not os.path.exists(Path(n.data_path, data_files.IDENTITY))]
    statuses = ask_up_to_leader([node.address for node in file.nodes], PEER_QUERY_TIMEOUT_S, trust)
    if leader := settled_leader(statuses.values(), cluster_id):
        members = _Members(leader.commit_index, {m.id: m.name for m in leader.members}, NODE_ID_MAX)
        return [node for node in judged if members.lacks(node, identities[node])]
    newest = _newest_members(own)
    return [n for n in judged if (newest and newest.lacks(n, identities[n])) or has_recorded_removal(n.data_path)]


def outlives_removal(node: ClusterNode) -> bool:
    """Return whether a local node is known to keep running if it is removed. A node of the boot line exits."""
    if (pid := locked_by(node.data_path)) is None:
        return False
    try:
        arguments = Path(f"/proc/{pid}/cmdline").read_bytes()
    except (FileNotFoundError, ProcessLookupError):
        return False
    # A process that has just exited has no arguments.
    return bool(arguments) and b"\0--cluster-file" not in arguments


def _newest_members(data_dirs: Iterable[str]) -> _Members | None:
    return max(filter(None, map(_committed_members, data_dirs)), key=lambda found: found.committed, default=None)


def _committed_members(data_dir: str) -> _Members | None:
    """Return the last committed members in a directory; None if they have never changed, or cannot be read."""
    try:
        with DataDirReader(data_dir) as reader:
            committed = committed_to(reader)
            found = reader.members_before(committed + 1)
    except (DataDirError, SerializationError, StorageError):
        # The node reports the damage when it starts.
        return None
    if found is None:
        return None
    names = {member["id"]: member["name"] for group in members_record(found).values() for member in group}
    return _Members(committed, names, found.highest_id)
