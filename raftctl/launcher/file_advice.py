"""Tells whether a cluster file is local, a deployment's or neither, and advises how its nodes join and leave.

                  local                    deployment             neither
    join          cluster add              deploy                 raftnode join
    clean up      cluster remove           deploy --remove        stop it, and edit the file
    lost data     cluster add --replace    deploy --remove        member remove, then raftnode join

A file is local if `cluster add` and `cluster remove` take it.
"""

import os
from collections.abc import Iterable, Sequence
from dataclasses import replace
from functools import cached_property
from pathlib import Path

from raftctl.launcher.removed_nodes import former_member, non_members
from raftctl.launcher.roster import Roster, own_directories
from raftctl.local.cluster_files import cluster_id_here, find_lost_data, is_of_this_machine, is_surely_here
from raftctl.local.deployment import is_deployment, local_cluster_of
from raftnode.cli_common.advice import Advice, advise, advise_shell, raftctl
from raftnode.cli_common.errors import RefusedError
from raftnode.cli_common.text import path_word
from raftnode.config.cluster_file import ClusterFile, ClusterNode, join_command
from raftnode.config.data_files import LOCAL_DATA
from raftnode.config.deployed import deployed_from
from raftnode.config.paths import exists, is_directory
from raftnode.provisioning.lost_data import LostData, no_data_advice
from raftnode.provisioning.peer_records import cluster_beside, is_without_data, readable_identity
from raftnode.wire.address import normal_address


def is_local(file: ClusterFile, address: str) -> bool:
    """Return whether an address is this machine's. No name is looked up, so one counts if all of the file has it."""
    if not address:
        return False
    hosts = {normal_address(known)[0] for known in (address, *(node.address for node in file.nodes))}
    return is_of_this_machine(address) if len(hosts) == 1 else is_surely_here(address)


def file_word(file: ClusterFile) -> str:
    """Return the shortest argument that names the file."""
    return path_word(file.path.parent if file.path.name == "cluster.toml" else file.path)


class FileAdvice:
    """The advice for one cluster file. `credentials` is the option, if the user gave it."""

    def __init__(self, file: ClusterFile, credentials: str | None = None) -> None:
        self._file = file
        self._options = ("--credentials", credentials) if credentials else ()
        self._directories = [node.data_path for node in file.nodes if node.data_dir is not None]

    # The kind of file.

    @cached_property
    def deployment(self) -> str:
        """The file of `raftctl deploy`, which may be on another machine; "" if the nodes were not deployed."""
        path = self._file.path
        return str(path) if is_deployment(path.parent) else deployed_from(*self._directories)

    @cached_property
    def is_local(self) -> bool:
        file = self._file
        has_directories = len(self._directories) == len(file.nodes)
        return has_directories and not self.refusal() and bool(own_directories(file.nodes, cluster_id_here(file)))

    def refusal(self) -> RefusedError | None:
        """Return why the file's nodes are not daemons that only this machine runs; None if they are."""
        file = self._file
        what = f"cannot change the nodes of cluster {file.name} on this machine"
        if self.deployment:
            advice = f"change the nodes in {self.deployment}, then run: " + self._deploy()
            return RefusedError(what, "it is a deployment, which also has machines and certificates to set up", advice)
        if not file.is_on_one_machine or not all(is_local(file, node.address) for node in file.nodes):
            return RefusedError(what, f"{file.path} has nodes on other machines", self.for_other_machines())
        if any(identity and identity.machine for identity in map(readable_identity, map(Path, self._directories))):
            why = "its nodes run inside a program, and not as raftnode"
            how = "start that program with join=, or call its remove_member(); see raftnode-embedded(7)"
            return RefusedError(what, why, how, code="E_MACHINE")
        return None

    # The commands for a local file.

    def add(self, node: ClusterNode) -> Advice:
        """Return the command that adds a node with its kind."""
        options = [] if node.kind == "voter" else [f"--{node.kind}"]
        return raftctl("cluster add", file_word(self._file), node.name, *options, *self._options)

    def grow(self) -> Advice:
        return raftctl("cluster add", file_word(self._file), *self._options)

    def remove(self, name: str, *options: str) -> Advice:
        return raftctl("cluster remove", file_word(self._file), name, *options, *self._options)

    def replace(self, old: str, *new: str) -> Advice:
        """Return the command that replaces a voter, with a new node unless one is named."""
        return raftctl("cluster add", file_word(self._file), *new, "--replace", old, "--yes", *self._options)

    def rebuild(self, node: ClusterNode) -> Advice:
        """Return the commands that make a member a new one, with the same name."""
        return "remove it: " + self.remove(node.name, "--yes") + "; then add it again: " + self.add(node)

    def _deploy(self, *options: str) -> Advice:
        return raftctl("deploy", path_word(self.deployment), *options)

    # The advice for any file. Where it can be "", only the caller knows the steps by hand.

    def for_other_machines(self) -> Advice:
        file = self._file
        there = [voter.address for voter in file.voters]
        return (
            advise_shell("to add a node, run on its machine", join_command(there, "NAME", "HOST:PORT"))
            + advise("; start it, then run", "member add NAME --address HOST:PORT -e", ",".join(there))
            + advise("; to remove one", "member remove NAME -e", ",".join(there))
            + advise("; or, to set up machines over ssh, write the nodes into the file", "deploy", path_word(file.path))
        )

    def to_join(self, node: ClusterNode) -> str:
        """Return the command that makes a node of the file a member, and starts it."""
        if self.deployment:
            return self._deploy()
        return self.add(node) if self.is_local else ""

    def to_remove(self, name: str, address: str) -> str:
        """Return the command that removes a member which the file lacks, and cleans up after it."""
        if self.deployment:
            return self.to_clean_up(name)
        return self.remove(name, "--yes") if self.is_local and is_local(self._file, address) else ""

    def to_clean_up(self, name: str) -> str:
        """Return the command that stops a removed node, and revokes its certificates."""
        if self.deployment:
            return self._deploy("--remove", name)
        return self.remove(name) if self.is_local else ""

    def to_stop(self, name: str) -> str:
        """Return the command for a removed node that runs on this machine."""
        return self.to_clean_up(name) or raftctl("cluster down -f", self._file.path, "--node", name)

    def for_lost_data(self, node: ClusterNode) -> str:
        """Return the advice for a member that has lost its data, while the others have a quorum."""
        if self.deployment:
            return "bring it back as a new member: " + self._deploy("--remove", node.name)
        if not self.is_local:
            return ""
        if node.kind == "voter":
            return "replace it with a new node: " + self.replace(node.name)
        return self.rebuild(node)

    def lost_data(self, node: ClusterNode) -> LostData:
        """Ask the other nodes about one without data. The result's way back has this file's commands."""
        lost = find_lost_data(self._file, node)
        if not self.to_join(node):
            return lost
        member = next((member for member in lost.members if member.name == node.name), node)
        return replace(lost, shortcut=self.for_lost_data(member) if lost.is_member else self.for_non_member(node))

    def restart_after_change(self) -> Advice:
        """Return the advice that applies changed settings."""
        return advise("after changing a setting, restart the nodes", "cluster restart", file_word(self._file))

    def for_non_member(self, node: ClusterNode) -> str:
        """Return the advice for a node of the file that was removed, or has never joined."""
        name, join, path = node.name, self.to_join(node), self._file.path
        delete = f"delete {name} from {path}"
        if not join:
            return advise(f"{delete}; or see how it joins as a new member", "cluster plan -f", path)
        if former_member(self._file, name) is None:
            return f"add {name}: " + join + f"; or {delete}"
        return self.for_removed(node)

    def for_removed(self, node: ClusterNode) -> str:
        """Return the advice for a removed node that a local file, or a deployment's, still has."""
        name, clean_up = node.name, self.to_clean_up(node.name)
        if self.deployment:
            return f"unless {name} is to join again, delete it from {self._file.path}; then run: " + clean_up
        return (
            f"clean up after {name}: " + clean_up + "; then, only if it is to return as a new member: " + self.add(node)
        )

    def for_unlisted(self, beside: Sequence[ClusterNode], roster: Roster | None) -> list[str]:
        """Return a line for each member on this machine that the file lacks. `beside` is from `nodes_beside()`."""
        file = self._file
        removed = non_members(file, beside, roster)
        with_data = {node.name: node for node in beside if node not in removed}
        # A node may have joined after the roster. Otherwise, the roster has its later kind.
        members = with_data | {member.name: member for member in roster.members} if roster else with_data
        listed = {node.name.casefold() for node in file.nodes}
        lines: list[str] = []
        for name, member in members.items():
            if name.casefold() in listed or not is_local(file, member.address) or not self.is_local:
                continue
            step = "write it there, and start it: "
            if name not in with_data:
                place = file.path.parent / LOCAL_DATA / name
                step = f"if it has a data directory, stop it, and move that to {place}; then " + step
            lines.append(f"{name} is a member, but is not in {file.path}; {step}" + self.add(member))
        return lines

    def for_promoted(self, members: Iterable[ClusterNode]) -> list[str]:
        """Return a line for each voter that a local file calls a learner. Either of the two may be what is wanted."""
        file = self._file
        learners = {node.name for node in file.nodes if node.kind == "learner"}
        return [
            f"{voter.name} is a voter, but {file.path} calls it a learner; to correct the file: "
            + self.add(voter)
            + advise("; or, to take its vote", "cluster apply", file_word(file))
            for voter in members
            if voter.kind == "voter" and voter.name in learners and self.is_local
        ]


def explain_missing_data(path: Path) -> tuple[str, str] | None:
    """If this directory is missing or empty, return why no node can start there, and what to do."""
    if not is_without_data(path) or (exists(path) and not is_directory(path)):
        return None
    if (file := local_cluster_of([str(path)])) and (advice := FileAdvice(file)).is_local:
        node = next(node for node in file.nodes if node.data_path == os.path.abspath(path))
        return no_data_advice(path, advice.lost_data(node))
    found = cluster_beside(path)
    return no_data_advice(path, None if found is None else find_lost_data(*found))
