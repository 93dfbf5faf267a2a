"""Decides which cluster files `cluster add` takes, and for which nodes other commands advise it."""

from collections.abc import Sequence
from functools import cached_property
from pathlib import Path

from raftctl.local.cluster_files import is_of_this_machine, is_surely_here
from raftctl.local.deployment import is_deployment
from raftctl.local.removed_nodes import non_members
from raftctl.local.roster import Roster
from raftnode.cli_common.advice import Advice, advise, advise_shell, raftctl
from raftnode.cli_common.errors import RefusedError
from raftnode.cli_common.text import path_word
from raftnode.config.cluster_file import ClusterFile, ClusterNode, join_command
from raftnode.config.data_files import LOCAL_DATA
from raftnode.config.deployed import deployed_from
from raftnode.provisioning.peer_records import readable_identity
from raftnode.wire.address import normal_address


def refusal(file: ClusterFile) -> RefusedError | None:
    """Return why `cluster add` does not take this file, or None if it does."""
    directories = [node.data_path for node in file.nodes if node.data_dir is not None]
    what = f"cannot add a local node to cluster {file.name}"
    if deployed := str(file.path) if is_deployment(file.path.parent) else deployed_from(*directories):
        advice = advise(f"write the node into {deployed}, then run", "deploy", path_word(deployed))
        return RefusedError(what, "it is a deployment, which also has machines and certificates to set up", advice)
    if not file.is_on_one_machine or not all(is_local(file, node.address) for node in file.nodes):
        return RefusedError(what, f"{file.path} has nodes on other machines", add_elsewhere(file))
    if any(identity and identity.machine for identity in map(readable_identity, map(Path, directories))):
        why = "its nodes run inside a program, and not as raftnode"
        return RefusedError(what, why, "start that program with join=; see raftnode-embedded(7)", code="E_MACHINE")
    return None


def is_local(file: ClusterFile, address: str) -> bool:
    """Return whether an address is this machine's. No name is looked up, so one counts if all of the file has it."""
    hosts = {normal_address(known)[0] for known in (address, *(node.address for node in file.nodes))}
    return is_of_this_machine(address) if len(hosts) == 1 else is_surely_here(address)


def add_elsewhere(file: ClusterFile) -> Advice:
    """Return the advice for a new node on another machine."""
    there = [voter.address for voter in file.voters]
    return (
        advise_shell("on the new node's machine", join_command(there, "NAME", "HOST:PORT"))
        + advise("; start it, then run", "member add NAME --address HOST:PORT -e", ",".join(there))
        + advise("; or, to set up machines over ssh, write the node into the file", "deploy", path_word(file.path))
    )


def file_word(file: ClusterFile) -> str:
    """Return the shortest argument that names the file."""
    return path_word(file.path.parent if file.path.name == "cluster.toml" else file.path)


class AddAdvice:
    """Advises `cluster add`, if that takes the file. `credentials` is the option, if the user gave it."""

    def __init__(self, file: ClusterFile, credentials: str | None = None) -> None:
        self._file, self._credentials = file, credentials

    @cached_property
    def is_possible(self) -> bool:
        return refusal(self._file) is None

    def command(self, node: ClusterNode) -> str:
        """Return the command that adds a node with its kind; "" if it is not possible."""
        options = [] if node.kind == "voter" else [f"--{node.kind}"]
        if self._credentials:
            options += ["--credentials", self._credentials]
        return raftctl("cluster add", file_word(self._file), node.name, *options) if self.is_possible else ""

    def for_unlisted(self, beside: Sequence[ClusterNode], roster: Roster | None) -> list[str]:
        """Return a line for each member on this machine that the file lacks. `beside` is from `nodes_beside()`."""
        file = self._file
        removed = non_members(file, beside, roster)
        with_data = {node.name: node for node in beside if node not in removed}
        # A node may have joined after the roster. Otherwise, the roster has its later kind.
        members = with_data | {member.name: member for member in roster.members} if roster else with_data
        listed = {node.name.casefold() for node in file.nodes}
        lines = []
        for name, member in members.items():
            if name.casefold() in listed or not member.address or not is_local(file, member.address):
                continue
            step = "write it there, and start it: "
            if name not in with_data:
                place = file.path.parent / LOCAL_DATA / name
                step = f"if it has a data directory, stop it, and move that to {place}; then " + step
            if self.is_possible:
                lines.append(f"{name} is a member, but is not in {file.path}; {step}" + self.command(member))
        return lines
