"""Gathers the revocations that a backup carries. They are the present ones, even for an earlier state."""

import os
from collections.abc import Callable, Sequence

from raftctl.cluster.connection import Cluster
from raftctl.cluster.revocations import survey
from raftctl.cluster.view import Member, View
from raftctl.offline.revocations import Gathered, revocations_in_directory, tls_mode_of
from raftctl.output.text import escape_text
from raftctl.snapshots.nodes import ask_member
from raftnode.cli_common.errors import UsageError
from raftnode.client.dispatch.discovery import SILENT_S
from raftnode.config.data_files import REVOKED
from raftnode.config.paths import exists
from raftnode.wire.client import GetRevocations
lazy from raftctl.offline.data_dir import storage_errors
lazy from raftnode.storage.data_dir import DataDirError, read_identity
lazy from raftnode.storage.filesystem import RealFilesystem
lazy from raftnode.storage.inspect import check_place


def from_cluster(cluster: Cluster, view: View) -> Gathered:
    """Return the list of all members that answer, and whether any of them has TLS."""
    return Gathered(survey(cluster, view).shared, has_tls=view.has_certificates)


def from_member(cluster: Cluster, source: Member, shared: Gathered) -> Gathered:
    """Return the revocations of the member that gives the backup, also those in its access.toml, and `shared`.

    `shared` is from `from_cluster()`, because the source may have been cut off from a later revocation.

    Raises MemberLost, SnapshotUnavailable or CommandError if that member does not give them.
    """
    answer = ask_member(cluster, source, GetRevocations(0), SILENT_S)
    return shared._replace(revocations=shared.revocations.union(answer.shared, answer.unshared))


def from_directories(data_dirs: Sequence[str]) -> Gathered:
    """Return the revocations of all these data directories. Raises CommandError unless they are one cluster's."""
    cluster_ids: dict[str, str] = {}
    for data_dir in data_dirs:
        with storage_errors():
            if not exists(os.path.join(data_dir, REVOKED)):
                check_place(data_dir, RealFilesystem())
            if cluster_id := _cluster_id(data_dir):
                cluster_ids[data_dir] = cluster_id
    if len(set(cluster_ids.values())) > 1:
        why = "; ".join(f"{data_dir}: {cluster_id}" for data_dir, cluster_id in cluster_ids.items())
        raise UsageError("the directories belong to different clusters", why, "pass only those of one cluster")
    found = [revocations_in_directory(data_dir) for data_dir in data_dirs]
    revocations = frozenset(each for one in found for each in one.revocations)
    has_tls = any(tls_mode_of(data_dir) != "off" for data_dir in data_dirs)
    return Gathered(revocations, tuple(gap for one in found for gap in one.gaps), has_tls)


def _cluster_id(data_dir: str) -> str:
    """Return the cluster of a data directory; "" if its identity is damaged."""
    try:
        return read_identity(data_dir).cluster_id
    except DataDirError:
        return ""


def warn_of_gaps(warn: Callable[[str], None], gathered: Gathered) -> None:
    """Say which revocations a backup may lack."""
    for gap in gathered.gaps:
        warn(
            f"warning: the backup may lack revocations: {escape_text(gap)}; give each restored node the access.toml "
            "of the CA's directory"
        )
