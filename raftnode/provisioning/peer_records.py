"""Finds traces of a node whose data directory is gone, in the other data directories on this machine."""

import os
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

from raftnode.config import data_files
from raftnode.config.cluster_file import ClusterFile, ClusterNode, founders
from raftnode.config.paths import exists
from raftnode.core.errors import StorageError
from raftnode.provisioning.claim import is_of_cluster
from raftnode.provisioning.lost_data import PeerRecord
from raftnode.storage.data_dir import (
    DataDirError,
    NodeIdentity,
    public_instance,
    read_identity,
    read_instances,
)
from raftnode.storage.event_files import EventFiles, StoredEvent
from raftnode.storage.filesystem import RealFilesystem
from raftnode.storage.inspect import DataDirReader


def local_peer_records(cluster: ClusterFile, node: ClusterNode) -> dict[int, PeerRecord]:
    """Return what the other nodes' directories show, for those that are on this machine and can be read."""
    found = {}
    for other in cluster.voters:
        if other.id != node.id and other.data_dir is not None:
            identity = readable_identity(other.data_dir)
            if identity is None or identity.node_name != other.name:
                continue
            if is_of_cluster(cluster, identity.cluster_id, identity.cluster_name):
                found[other.id] = _peer_record(other.data_dir, identity, cluster.id)
    return found


def is_without_data(path: Path) -> bool:
    """Return whether a data directory is missing, or has at most settings and certificates."""
    return not any(exists(path / name) for name in (data_files.IDENTITY, data_files.WAL))


def has_recorded_removal(data_dir: str) -> bool:
    """Return whether the node of a directory has learned that it was removed from its cluster."""
    return bool(recorded_events(data_dir, "node.removed"))


def recorded_events(data_dir: str, event_type: str) -> list[StoredEvent]:
    """Return the events of one type in a data directory, the newest first; none if they cannot be read."""
    try:
        events = EventFiles(os.path.join(data_dir, data_files.EVENTS), RealFilesystem())
    except StorageError:
        # Like a lost directory, it proves nothing. Commands for that directory say why.
        return []
    return [kept.event for kept in events.newest_first() if kept.type == event_type]


def cluster_beside(path: Path) -> tuple[ClusterFile, ClusterNode] | None:
    """Return the cluster and the node of a missing directory, from the directories beside it.

    This works if each directory has its node's name, as in a cluster on one machine.
    """
    for identity in _identities_beside(path):
        cluster = _cluster(identity, founders(identity.configuration, path.parent))
        if (node := cluster.node(path.name)) is not None:
            return cluster, node
    return None


def cluster_of(identity: NodeIdentity, path: Path) -> tuple[ClusterFile, ClusterNode] | None:
    """Return the cluster that a node with the directory `path` has formed, and the node; None if it joined later."""
    nodes = founders(identity.configuration, path.parent)
    # The others have their directories on other machines.
    own = [replace(node, data_dir=path if node.id == identity.node_id else None) for node in nodes]
    cluster = _cluster(identity, tuple(own))
    node = cluster.node(identity.node_name)
    return None if node is None else (cluster, node)


def _cluster(identity: NodeIdentity, nodes: tuple[ClusterNode, ...]) -> ClusterFile:
    return ClusterFile(Path(), identity.cluster_name, identity.cluster_id, identity.cluster_id, nodes)


def _identities_beside(path: Path) -> Iterator[NodeIdentity]:
    try:
        names = sorted(entry.name for entry in path.parent.iterdir())
    except OSError:
        # Without the parent, or the right to list it, nothing is known.
        return
    for name in names:
        identity = readable_identity(path.parent / name) if name != path.name else None
        if identity is not None and identity.node_name == name:
            yield identity


def readable_identity(path: Path) -> NodeIdentity | None:
    """Return the identity in a directory; None if it has none that can be read."""
    try:
        return read_identity(path) if (path / data_files.IDENTITY).exists() else None
    except DataDirError, StorageError, OSError:
        # Damaged, or not readable for this user: ignore it. Commands for that directory say why.
        return None


def _peer_record(path: Path, identity: NodeIdentity, cluster_id: str) -> PeerRecord:
    known = dict.fromkeys(identity.configuration.contexts, "")
    try:
        known |= {node: public_instance(instance) for node, instance in read_instances(path).items()}
        with DataDirReader(path) as reader:
            has_data = reader.wal.last_index > 0 or bool(reader.snapshots)
    except DataDirError, StorageError:
        # It was used, so some data can probably be saved.
        has_data = True
    instance, has_other_id = public_instance(identity.instance_id), identity.cluster_id != cluster_id
    first = frozenset(identity.configuration.voters if identity.capacity == "voter" else ())
    return PeerRecord(identity.node_id, instance, known, has_data, False, has_other_id, first)
