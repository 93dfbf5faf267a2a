"""Chooses the node for `cluster add`, and checks that it may use its data directory. Nothing here changes anything.

A name may be known from a table of the file, from the members, and from a directory. An interrupted command, or a join
by hand, leaves any combination of these.
"""

import os
from collections.abc import Iterable, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Final, NamedTuple

from raftctl.cluster.view import View
from raftctl.launcher.disks import is_running, rename_obstacle
from raftctl.launcher.file_advice import FileAdvice, file_word, is_local
from raftctl.launcher.removed_nodes import non_members
from raftctl.launcher.roster import Roster, directories_beside, own_directories
from raftctl.local.cluster_files import cluster_id_here, is_taken
from raftnode.cli_common.advice import advise, advise_shell, join
from raftnode.cli_common.errors import ConflictError, RefusedError
from raftnode.cli_common.text import quote_path
from raftnode.config.cluster_file import ClusterFile, ClusterNode
from raftnode.config.data_files import LOCAL_DATA
from raftnode.provisioning.format import data_dir_problem, existing_identity, has_data
from raftnode.provisioning.join import has_had_data
from raftnode.provisioning.peer_records import readable_identity
from raftnode.storage.data_dir import MOUNT, DataDirError, NodeIdentity, read_instances
from raftnode.wire.address import parse_address

PORT_MAX: Final = 65535


class Newcomer(NamedTuple):
    """The node to add, as it is now."""

    node: ClusterNode
    """Its id and kind are those of the member. If there is none, they are the table's, or placeholders."""
    is_member: bool
    has_data: bool


def free_name(file: ClusterFile, roster: Roster | None) -> str:
    """Return a name such as n4 that no member, table or directory has."""
    known = [*file.nodes, *(roster.members if roster else ())]
    directories = [*directories_beside(file), *(file.path.parent / "pki").glob("*")]
    directories += [Path(node.data_path) for node in file.nodes]
    names = [*(node.name for node in known), *(path.name for path in directories)]
    names += [identity.node_name for identity in _identities(file)]
    # Counting on from the number of nodes gives n4 after n1 to n3, and also after a, b and c.
    numbers = [int(name[1:]) for name in map(str.casefold, names) if name[0] == "n" and name[1:].isdecimal()]
    return f"n{max([len({node.name for node in known}), *numbers]) + 1}"


def free_address(file: ClusterFile, roster: Roster | None) -> str:
    """Return an address after those of the file, whose port no member, table, directory or program has."""
    addresses = [member.address for member in roster.members if member.address] if roster else []
    addresses += [identity.address for identity in _identities(file)]
    taken = {parse_address(address)[1] for address in addresses}
    host = file.nodes[0].address.rpartition(":")[0]
    highest = max(parse_address(node.address)[1] for node in file.nodes)
    for port in range(highest + 1, PORT_MAX + 1):
        if port not in taken and not is_taken(f"{host}:{port}"):
            return f"{host}:{port}"
    raise RefusedError(
        f"there is no free port above {highest}",
        f"a new node gets a higher port than the nodes of {file.path}",
        "write a [[node]] with a free port into the file, and repeat the command with its name",
    )


def _identities(file: ClusterFile) -> list[NodeIdentity]:
    """Return the identities in the file's directories and beside them, of any cluster."""
    paths = [*(Path(node.data_path) for node in file.nodes), *directories_beside(file)]
    return list(filter(None, map(readable_identity, paths)))


def directory_of(file: ClusterFile, name: str) -> Path:
    """Return the data directory of a node's table, or else data/NAME."""
    table = file.node(name)
    path = file.path.parent / LOCAL_DATA / name if table is None else table.data_dir
    assert path is not None, "the file was read with its data directories"
    return path


def check_case(file: ClusterFile, name: str, roster: Roster | None) -> None:
    """Raise ConflictError if a table or a member has this name in another case."""
    for other in (*file.nodes, *(roster.members if roster else ())):
        if other.name != name and other.name.casefold() == name.casefold():
            advice = f"write {other.name} both in the command and in {file.path}, or choose another name"
            raise ConflictError(f"the cluster has {other.name}", f"{name} differs from it only by case", advice)


def find_newcomer(file: ClusterFile, name: str, roster: Roster | None) -> Newcomer:
    """Return the node with this name. Raises CommandError if it cannot run in its directory on this machine."""
    check_case(file, name, roster)
    table, member, path = file.node(name), roster.named(name) if roster else None, directory_of(file, name)
    identity = existing_identity(path) if has_data(path) else None
    if identity is not None:
        stored = ClusterNode(identity.node_id, name, identity.address, path, identity.capacity)
        check_owner(file, stored, identity)
        _check_not_removed(file, stored, roster)
        # A roster from the directories may be older than this node, and have an earlier member with its name.
        node = member if member is not None and member.id == stored.id else stored
    elif member is not None:
        node = member if table is None else replace(member, address=table.address)
    else:
        known = [*file.nodes, *(roster.members if roster else ())]
        node = table or ClusterNode(max(other.id for other in known) + 1, name, free_address(file, roster), path)
    if not is_local(file, node.address):
        advice = "start it on its own machine; or choose another name for a new node"
        raise ConflictError(f"{name} is not on this machine", f"that member is at {node.address}", advice)
    return Newcomer(replace(node, data_dir=path), bool(identity or member), identity is not None)


def is_owner(file: ClusterFile, name: str, identity: NodeIdentity) -> bool:
    """Return whether a directory's identity has the file's cluster and this node's name."""
    return (identity.cluster_id, identity.node_name) == (cluster_id_here(file), name)


def check_owner(file: ClusterFile, node: ClusterNode, identity: NodeIdentity) -> None:
    """Raise ConflictError if a node's directory belongs to another node."""
    if not is_owner(file, node.name, identity):
        raise ConflictError(
            f"{node.data_dir} is the data directory of another node",
            f"it belongs to {identity.node_name} of cluster {identity.cluster_name} ({identity.cluster_id})",
            "move it away, or choose another name; never start a copy of a data directory",
            code="E_DATA_DIR",
        )


def _check_not_removed(file: ClusterFile, node: ClusterNode, roster: Roster | None) -> None:
    if not non_members(file, [node], roster):
        return
    why, obstacle = f"node {node.id} cannot rejoin", rename_obstacle(file, node)
    steps: list[str] = []
    if obstacle is None or file.node(node.name) is not None or is_running(node):
        steps.append(f"clean up after {node.name}: " + FileAdvice(file).remove(node.name))
    if obstacle is not None:
        why += f", and its directory cannot be renamed, because {obstacle.why}"
        steps.append(obstacle.way_out)
    raise RefusedError(
        f"{node.name} was removed from the cluster, and {node.data_dir} holds its old data",
        why,
        advise("add a node with a new name", "cluster add", file_word(file))
        + "; or "
        + join("; then ", [*steps, "repeat this command"]),
        code="E_MEMBER_REMOVED",
    )


def check_no_other_directory(file: ClusterFile, newcomer: Newcomer, directories: Iterable[str], again: str) -> None:
    """Raise ConflictError if another of these directories has the member's identity. `again` repeats the command."""
    node = newcomer.node
    for path in directories:
        identity = readable_identity(Path(path))
        if identity is None or (identity.cluster_id, identity.node_id) != (cluster_id_here(file), node.id):
            continue
        if os.path.realpath(path) == os.path.realpath(node.data_path):
            continue
        if newcomer.has_data:
            raise copy_error(node, path)
        move = f"mv -T {quote_path(path)} {quote_path(node.data_dir)}"
        raise ConflictError(
            f"{node.name} is a member already, and has its data in {path}",
            f"an empty {node.data_dir} cannot get its id",
            advise_shell(f"stop {node.name} if it runs, and move its data", move) + "; then: " + again,
            code="E_DATA_DIR",
        )


def copy_error(node: ClusterNode, original: str) -> ConflictError:
    """Return the error for a node whose directory is not the one on which it runs, or last ran."""
    return ConflictError(
        f"{node.data_dir} is a copy: {node.name} uses {original}",
        "both have the same identity, and starting a copy can lose writes",
        f"work with the directory that {node.name} uses, and move the copy away",
        code="E_ADDRESS_TAKEN",
    )


def check_never_had_data(node: ClusterNode, view: View, neighbors: Sequence[ClusterNode], advice: FileAdvice) -> None:
    """Raise CommandError unless an empty directory may get the id of the member `node`, as after an interrupted join.

    The directories of the `neighbors` also show what the stopped members know.
    """
    assert view.leader is not None, "only a leader admits a node"
    if any(member.id == node.id and member.up for member in view.members):
        raise ConflictError(
            f"{node.name} is a member already, and runs without {node.data_dir}",
            "an empty directory cannot get its id",
            f"choose another name; or stop {node.name}, put its data there, and repeat the command",
            code="E_DATA_DIR",
        )
    try:
        was_met = any(node.id in read_instances(path) for path in own_directories(neighbors, view.cluster_id))
    except DataDirError as error:
        raise data_dir_problem(error) from error
    (listed,) = (member for member in view.leader.members if member.id == node.id)
    statuses = [member.status for member in view.members if member.status is not None]
    if was_met or node.kind == "voter" or has_had_data(listed, statuses):
        raise RefusedError(
            f"{node.name} is a member, and {node.data_dir} has no data",
            "a member that has lost its data directory cannot rejoin under its old id",
            f"if its data is elsewhere, move it there; {MOUNT}; if the data is lost, " + advice.rebuild(node),
            code="E_MEMBER_WIPED",
        )
