"""The rules by which a cluster file stops a node that has data: at its start, and in advance for a running node."""

import os
from pathlib import Path

from raftnode.cli_common.errors import UsageError
from raftnode.config.cluster_file import read_outline
from raftnode.config.settings import SettingsError
from raftnode.storage.data_dir import NodeIdentity


def listed_data_dir(cluster_file: Path, name: str) -> Path:
    """Return the data directory of a line without --data-dir. Raises UsageError."""
    if (found := read_outline(cluster_file).data_dirs.get(name)) is None:
        why = f"{cluster_file} has no [[node]] with this name and a data_dir"
        raise UsageError(f"there is no data directory for {name}", why, "give --data-dir, or correct --name")
    return found


def other_cluster(cluster_file: Path, identity: NodeIdentity) -> str:
    """Return how the file names another cluster than the node's; empty: it does not."""
    try:
        outline = read_outline(cluster_file)
    except SettingsError:
        # An unreadable file names no cluster. The node logs it when it starts.
        return ""
    if outline.name not in ("", identity.cluster_name):
        return f"{cluster_file} has the name {outline.name}"
    if outline.given_id not in ("", identity.cluster_id):
        return f"{cluster_file} has the id {outline.given_id}"
    return ""


def start_problem(cluster_file: Path, identity: NodeIdentity, listed: Path | None) -> str:
    """Return why the file would keep a running node from starting on its data again; empty: it would not.

    `listed` is the data directory that the node has taken from the file; None: its line has --data-dir.
    """
    if found := other_cluster(cluster_file, identity):
        return f"{found}, but the data is of the cluster {identity.cluster_name} with the id {identity.cluster_id}"
    if listed is None:
        return ""
    try:
        wanted = listed_data_dir(cluster_file, identity.node_name)
    except UsageError as error:
        return f"{error.what}: {error.why}"
    if os.path.realpath(wanted) != os.path.realpath(listed):
        return f"{cluster_file} gives it the data directory {wanted}, but its data is in {listed}"
    return ""
