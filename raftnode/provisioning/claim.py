"""Decides whether a data directory is that of the member that `raftnode format` or `raftnode join` names.

Both may run before every start. A member's names and ids never change, but its address, its kind and the other members
do. So these count only until its first start, when a difference is a mistake of the bootstrap.
"""

from pathlib import Path
from typing import NamedTuple

from raftnode.core.membership import Configuration
from raftnode.storage.data_dir import DataDirError, NodeIdentity, read_boots
from raftnode.wire.address import same_address


class Claim(NamedTuple):
    """What a command says of a member. An empty field says nothing."""

    name: str
    address: str
    cluster_name: str = ""
    cluster_id: str = ""
    node_id: int = 0
    founding: tuple[str, Configuration] | None = None
    """The id and the first configuration of the cluster that the command would form."""


def difference(claim: Claim, identity: NodeIdentity, path: Path, listed_address: str = "") -> str:
    """Return what the directory has instead of the claim; "" if it is this member's.

    `listed_address` is the member's address according to the leader.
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
    if not any(same_address(claim.address, known) for known in (identity.address, listed_address)):
        return f"the address {identity.address}, not {claim.address}"
    if is_founder and claim.founding not in (None, (identity.cluster_id, identity.configuration)):
        return "other first members than the file, and has never run"
    return ""


def _has_run(path: Path) -> bool:
    try:
        return read_boots(path) > 0
    except DataDirError:
        # Only a start writes that file.
        return True
