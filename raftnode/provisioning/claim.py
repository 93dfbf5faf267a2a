"""Decides whether a data directory is that of the member that `raftnode format` or `raftnode join` names.

Both may be repeated at any time. A member's names and ids never change, but its address, its kind and the other members
do. So these count only until its first start, when a difference is a mistake of the bootstrap.
"""

from collections.abc import Callable, Iterable, Sequence
from dataclasses import replace
from pathlib import Path
from typing import NamedTuple

from raftnode.config.cluster_file import ClusterFile, ClusterNode, founders
from raftnode.storage.address_overrides import own_address, read_overrides
from raftnode.storage.data_dir import DataDirError, NodeIdentity, read_boots
from raftnode.wire.address import normal_address, same_address


class Claim(NamedTuple):
    """What a command says of a member. An empty field says nothing."""

    name: str
    address: str
    cluster_name: str = ""
    cluster_id: str = ""
    node_id: int = 0
    founders: Sequence[ClusterNode] = ()
    """The first members of the cluster that the command would form."""


def difference(
    claim: Claim,
    identity: NodeIdentity,
    path: Path,
    listed_address: str = "",
    is_formed: Callable[[], bool] = lambda: False,
) -> str:
    """Return what the directory has instead of the claim; "" if it is this member's. Raises DataDirError.

    `listed_address` is the member's address according to the leader. `is_formed` finds out whether the other founders
    have formed the cluster without this one, so that the members may have changed before its first start.
    """
    if claim.name != identity.node_name:
        return f"the name {identity.node_name}, not {claim.name}"
    if claim.cluster_name not in ("", identity.cluster_name):
        return f"the cluster name {identity.cluster_name}, not {claim.cluster_name}"
    if claim.cluster_id not in ("", identity.cluster_id):
        return f"the cluster id {identity.cluster_id}, not {claim.cluster_id}"
    # The leader chooses the id of a node that joins.
    is_founder = identity.capacity == "voter"
    if is_founder and claim.node_id not in (0, identity.node_id):
        return f"the node id {identity.node_id}, not {claim.node_id}"
    if _has_run(path):
        return ""
    overrides = read_overrides(str(path))
    address = own_address(identity, overrides)
    if not any(same_address(claim.address, known) for known in (identity.address, address, listed_address)):
        return f"the address {address}, not {claim.address}"
    if is_founder and claim.founders:
        first = founders(identity.configuration, path)
        now = [replace(node, address=overrides[node.id].new) if node.id in overrides else node for node in first]
        if _members(claim.founders) not in (_members(first), _members(now)) and not is_formed():
            return "other first members than the file"
    return ""


def is_of_cluster(file: ClusterFile, cluster_id: str, cluster_name: str) -> bool:
    """Return whether a node is of the file's cluster. A derived id changes with the file, so then the name decides."""
    return cluster_id == file.given_id if file.given_id else cluster_name == file.name


def _members(nodes: Iterable[ClusterNode]) -> set[tuple[int, str, tuple[str, int]]]:
    return {(node.id, node.name, normal_address(node.address)) for node in nodes}


def _has_run(path: Path) -> bool:
    try:
        return read_boots(path) > 0
    except DataDirError:
        # Only a start writes that file.
        return True
