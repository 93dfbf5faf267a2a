"""Finds the members of a local cluster, and its nodes in directories that the cluster file does not have.

A leader knows the members best. Without one, the newest committed list in the data directories here counts.
"""

import os
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path
from typing import Final, NamedTuple

from raftctl.launcher.processes import locked_by, locked_directories, other_start
from raftctl.local.cluster_files import cluster_id_here, listening_address
from raftctl.local.deployment import local_cluster_of
from raftctl.offline.data_dir import committed_to, members_record
from raftnode.client.connections.tls import TlsConfig
from raftnode.client.dispatch.leader_search import ask_up_to_leader, settled_leader
from raftnode.config.cluster_file import NODE_ID_MAX, ClusterFile, ClusterNode
from raftnode.config.data_files import LOCAL_DATA
from raftnode.provisioning.lost_data import PEER_QUERY_TIMEOUT_S
from raftnode.provisioning.peer_records import readable_identity
from raftnode.storage.data_dir import NodeIdentity
from raftnode.storage.inspect import DataDirError, DataDirReader, SerializationError, StorageError
from raftnode.wire.address import same_address
from raftnode.wire.client import NodeStatus

_KINDS: Final = {"voters_outgoing": "voter", "voters": "voter", "learners": "learner", "observers": "observer"}


class Roster(NamedTuple):
    """A committed list of members. They have no data directories."""

    committed: int
    """The index up to which its source has the committed entries."""
    members: Sequence[ClusterNode]
    highest_id: int
    """A node with a higher id has joined later."""
    is_current: bool = False
    """Whether it is the leader's. A list from a data directory may be out of date."""

    def named(self, name: str) -> ClusterNode | None:
        return next((member for member in self.members if member.name == name), None)

    def lacks(self, node: ClusterNode, identity: NodeIdentity | None) -> bool:
        """Return whether a node with this identity was removed. Without an identity, its name decides."""
        if identity is None:
            return self.named(node.name) is None
        return identity.node_id <= self.highest_id and all(member.id != identity.node_id for member in self.members)


def find_roster(file: ClusterFile, others: Sequence[ClusterNode], trust: TlsConfig | None) -> Roster | None:
    """Ask the file's nodes and these `others` for the members. For None, see `stored_roster()`."""
    nodes, cluster_id = [*file.nodes, *others], cluster_id_here(file)
    statuses = ask_up_to_leader(list(dict.fromkeys(node.address for node in nodes)), PEER_QUERY_TIMEOUT_S, trust)
    leader = settled_leader(statuses.values(), cluster_id)
    if leader is None or (file.is_on_one_machine and _runs_elsewhere(leader, own_directories(nodes, cluster_id))):
        return stored_roster(nodes, cluster_id)
    return leaders_roster(leader)


def _runs_elsewhere(node: NodeStatus, directories: Mapping[str, NodeIdentity]) -> bool:
    """Return whether a node that answers has an unused directory among these, which is then a copy."""
    paths = [path for path, identity in directories.items() if identity.node_id == node.node_id]
    return bool(paths) and not any(map(locked_by, paths))


def leaders_roster(leader: NodeStatus) -> Roster:
    """Return a leader's members. One that a joint change removes or demotes is still a voter."""
    members = [
        ClusterNode(m.id, m.name, m.address, None, "voter" if m.kind == "outgoing" else m.kind) for m in leader.members
    ]
    return Roster(leader.commit_index, members, NODE_ID_MAX, is_current=True)


def stored_roster(nodes: Iterable[ClusterNode], cluster_id: str) -> Roster | None:
    """Return the newest members in these nodes' directories; None if they have never changed, or cannot be read."""
    rosters = map(_committed_roster, own_directories(nodes, cluster_id))
    return max(filter(None, rosters), key=lambda roster: roster.committed, default=None)


def own_directories(nodes: Iterable[ClusterNode], cluster_id: str) -> dict[str, NodeIdentity]:
    """Return the readable directories of these nodes that belong to the cluster, each with its identity."""
    found = {node.data_path: readable_identity(Path(node.data_path)) for node in nodes}
    return {path: identity for path, identity in found.items() if identity and identity.cluster_id == cluster_id}


def _committed_roster(data_dir: str) -> Roster | None:
    try:
        with DataDirReader(data_dir) as reader:
            committed = committed_to(reader)
            found = reader.members_before(committed + 1)
    except DataDirError, SerializationError, StorageError:
        # The node reports the damage when it starts.
        return None
    if found is None:
        return None
    groups = members_record(found)
    members = {}
    for group, kind in _KINDS.items():
        for member in groups[group]:
            members[member["id"]] = ClusterNode(member["id"], member["name"], member["address"], None, kind)
    return Roster(committed, list(members.values()), found.highest_id)


def unlisted_nodes(file: ClusterFile) -> list[ClusterNode]:
    """Return the daemons of the file's cluster that run on this machine, in directories that the file does not have."""
    return without_other_copies(file, _unlisted(file, map(Path, locked_directories())))


def without_other_copies(file: ClusterFile, nodes: Sequence[ClusterNode]) -> list[ClusterNode]:
    """Return these nodes without those of another copy of the cluster, which has the same id.

    A directory outside the file and its data/ is another copy's if another cluster file has it. If one such directory
    has the same node as a directory inside, there are two copies, and no directory outside counts.
    """
    inside = [*(Path(node.data_path) for node in file.nodes if node.data_dir is not None), *directories_beside(file)]
    places, cluster_id = set(map(os.path.realpath, inside)), cluster_id_here(file)
    ids = {each.node_id for each in map(readable_identity, inside) if each and each.cluster_id == cluster_id}
    outside = [node for node in nodes if os.path.realpath(node.data_path) not in places]
    has_twin = any(node.id in ids for node in outside)
    others = [node for node in outside if has_twin or local_cluster_of([node.data_path])]
    return [node for node in nodes if node not in others]


def launched_at(addresses: Sequence[str]) -> list[str]:
    """Return the directories of the nodes that `cluster up` runs at these addresses."""
    found = []
    for path in locked_directories():
        identity = readable_identity(Path(path))
        if identity is not None and not other_start(path):
            own = listening_address(ClusterNode(identity.node_id, identity.node_name, identity.address, Path(path)))
            if any(same_address(own, address) for address in addresses):
                found.append(path)
    return found


def nodes_beside(file: ClusterFile) -> list[ClusterNode]:
    """Return the cluster's nodes in data/NAME that the file does not have. They were joined by hand."""
    found = _unlisted(file, directories_beside(file))
    return [node for node in found if Path(node.data_path).name == node.name and file.node(node.name) is None]


def directories_beside(file: ClusterFile) -> list[Path]:
    """Return everything in data/ beside the file."""
    return sorted((file.path.parent / LOCAL_DATA).glob("*"))


def _unlisted(file: ClusterFile, directories: Iterable[Path]) -> list[ClusterNode]:
    listed = {os.path.realpath(node.data_path) for node in file.nodes if node.data_dir is not None}
    cluster_id = cluster_id_here(file)
    found = ((path, readable_identity(path)) for path in directories if os.path.realpath(path) not in listed)
    return [
        ClusterNode(identity.node_id, identity.node_name, identity.address, path, identity.capacity)
        for path, identity in found
        if identity is not None and identity.machine is None and identity.cluster_id == cluster_id
    ]
