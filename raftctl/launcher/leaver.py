"""Finds the node for `cluster remove` and `cluster add --replace`, and its directories. Nothing here changes anything.

The node may be a member, or may have left. An interrupted command, or a removal by hand, leaves any of its table, its
directory and its process.
"""

import os
from collections.abc import Iterable, Iterator
from dataclasses import replace
from itertools import count, takewhile
from pathlib import Path
from typing import NamedTuple

from raftctl.launcher.disks import Obstacle, is_running, rename_obstacle, why_unreadable
from raftctl.launcher.file_advice import FileAdvice, file_word, is_local
from raftctl.launcher.gateways import gateway_of
from raftctl.launcher.newcomer import check_case, check_owner, copy_error, directory_of, is_owner
from raftctl.launcher.removed_nodes import former_member
from raftctl.launcher.roster import Roster, directories_beside, without_other_copies
from raftctl.local.cluster_files import cluster_id_here
from raftnode.cli_common.advice import advise
from raftnode.cli_common.errors import ConflictError, NotFound
from raftnode.config.cluster_file import ClusterFile, ClusterNode
from raftnode.provisioning.peer_records import is_without_data, readable_identity


class Leaver(NamedTuple):
    """The node to remove, as it is now."""

    node: ClusterNode
    """It has the directory of its table, or else data/NAME."""
    elsewhere: list[ClusterNode]
    """The same node in other directories, in which it was started by hand. They are not renamed."""

    def running(self, file: ClusterFile) -> list[ClusterNode]:
        """Return its gateway and its nodes, as far as they run."""
        return list(filter(is_running, (gateway_of(file, self.node), self.node, *self.elsewhere)))

    def obstacle(self, file: ClusterFile) -> Obstacle | None:
        """Return why its directory keeps its name; None if it can be renamed, or has no data."""
        return rename_obstacle(file, self.node) if _may_have_data(Path(self.node.data_path)) else None

    def new_place(self, file: ClusterFile) -> str:
        """Return the name that its directory gets; "" if it has no data, or there is an `obstacle()`."""
        if not _may_have_data(Path(self.node.data_path)) or self.obstacle(file):
            return ""
        return next(name for name in self._new_names() if not os.path.lexists(name))

    def _new_names(self) -> Iterator[str]:
        yield (first := f"{self.node.data_path}.removed-{self.node.id}")
        yield from (f"{first}.{number}" for number in count(2))

    def find_data(self, file: ClusterFile) -> str | None:
        """Return the directory that has its data, also after the removal; None if there is none on this machine."""
        node, own = self.node, Path(self.node.data_path)
        renamed = list(takewhile(os.path.lexists, self._new_names()))
        named = [own, *map(Path, reversed(renamed))]
        for path in (*named, *directories_beside(file), *(Path(other.data_path) for other in self.elsewhere)):
            identity = readable_identity(path)
            if identity is not None and (identity.cluster_id, identity.node_id) == (cluster_id_here(file), node.id):
                return os.path.abspath(path)
        # A damaged directory is known only by its name.
        return next((str(path) for path in named if readable_identity(path) is None and _may_have_data(path)), None)


def _may_have_data(path: Path) -> bool:
    return bool(why_unreadable(str(path))) or not is_without_data(path)


def find_leaver(file: ClusterFile, name: str, roster: Roster, used: Iterable[str]) -> Leaver:
    """Return the present or former member with this name. Raises CommandError unless it is a node of this machine.

    `used` has the directories in which nodes of the cluster run, or last ran.
    """
    path, member = directory_of(file, name), roster.named(name)
    others = [each for each in dict.fromkeys(map(os.path.realpath, used)) if each != os.path.realpath(path)]
    found = ((Path(other), readable_identity(Path(other))) for other in others)
    elsewhere = [
        ClusterNode(identity.node_id, name, identity.address, other)
        for other, identity in found
        if identity is not None and is_owner(file, name, identity)
    ]
    node = member or former_member(file, name) or next(iter(elsewhere), None)
    if node is None:
        raise _never_a_member(file, name, roster)
    check_case(file, name, roster)
    node = replace(node, data_dir=path)
    if member is not None and not is_local(file, member.address):
        advice = advise("remove it, and then stop it on its own machine", "member remove", name)
        raise ConflictError(f"{name} is not on this machine", f"that member is at {member.address}", advice)
    # A damaged directory has no readable identity, and its node must be removable.
    if (identity := readable_identity(path)) is not None:
        check_owner(file, node, identity)
        if member is not None and (original := next((n for n in elsewhere if n.id == identity.node_id), None)):
            raise copy_error(node, original.data_path)
    return Leaver(node, without_other_copies(file, elsewhere))


def _never_a_member(file: ClusterFile, name: str, roster: Roster) -> NotFound:
    table = file.node(name)
    return NotFound(
        f"there is no member {name!r}",
        f"the cluster has {', '.join(member.name for member in roster.members)}; "
        "no data directory or event on this machine shows a former member with that name",
        advise("see the nodes", "cluster list", file_word(file))
        if not table
        else FileAdvice(file).for_non_member(table),
    )
