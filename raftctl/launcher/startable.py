"""Decides which nodes of a cluster file this machine can start, and refuses the others before any is started."""

from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path

from raftctl.cli.context import CommandContext
from raftctl.launcher.disks import is_running
from raftctl.launcher.file_advice import FileAdvice, file_word
from raftctl.launcher.processes import lock_held
from raftctl.launcher.roster import find_roster, nodes_beside
from raftctl.launcher.waiting import HOW_TO_MOVE
from raftctl.local.cluster_files import (
    answering_for,
    cluster_id_here,
    is_surely_here,
    listening_address,
    made_for_other_machines,
    nodes_here,
    usable_credentials,
)
from raftnode.cli_common.advice import Advice, ShellCommand, advise, advise_shell, join, raftctl
from raftnode.cli_common.errors import ConflictError, NotFound, RefusedError
from raftnode.cli_common.text import name_list
from raftnode.client.connections.tls import TlsConfig
from raftnode.client.deadline import Deadline
from raftnode.config import data_files
from raftnode.config.cluster_file import ClusterFile, ClusterNode
from raftnode.config.paths import exists
from raftnode.provisioning.lost_data import AS_NEW_MEMBER, format_command
from raftnode.provisioning.ownership import denials_explained
from raftnode.provisioning.peer_records import is_without_data, readable_identity
from raftnode.storage.data_dir import MOUNT


def pick(file: ClusterFile, names: Sequence[str], advice: FileAdvice) -> tuple[ClusterNode, ...]:
    """Return the nodes of --node. Raises NotFound, with advice for a member that the file lacks."""
    try:
        return file.pick(names)
    except NotFound as error:
        beside = nodes_beside(file)
        if any(node.name in names for node in beside):
            unlisted = advice.for_unlisted(beside, find_roster(file, beside, usable_credentials(file)))
            error.next_step = join("; ", unlisted) or error.next_step
        raise


def on_this_machine(
    ctx: CommandContext, file: ClusterFile, picked: Sequence[ClusterNode], advice: FileAdvice, *, is_named: bool
) -> tuple[ClusterNode, ...]:
    """Return the nodes that this machine can start. Raises NotFound if there are none, or a named one is not here."""
    copies = [n for n in made_for_other_machines(file) if n in picked and not lock_held(n.data_path)]
    here = tuple(n for n in nodes_here(file, picked) if n not in copies)
    away = [n for n in picked if n not in here]
    lost = [n for n in away if n.kind == "voter" and is_surely_here(n.address) and is_without_data(Path(n.data_path))]
    if lost and (is_named or not here):
        # Report a node without its data before any node is started.
        return (*here, *lost)
    if away and (is_named or not here):
        if copies:
            why = f"{copies[0].data_path} is for {copies[0].address}, and this machine does not have that address"
            otherwise = f"; if {copies[0].name} has moved here, {HOW_TO_MOVE}"
        else:
            why = f"{away[0].data_path} has no data for {'it' if len(away) == 1 else 'them'}"
            otherwise = _if_it_is_here(file, away[0], advice)
        what = f"{', '.join(n.name for n in away)} {'is' if len(away) == 1 else 'are'} not on this machine"
        raise NotFound(what, why, "start each node on its own machine" + otherwise, code="E_NO_NODE")
    for node in lost:
        look = raftctl("doctor --data-dir", node.data_path)
        ctx.note(
            f"{node.name} belongs to this machine, but {node.data_path} has no data for it; see what to do: " + look
        )
    if elsewhere := ", ".join(n.name for n in away if n not in lost):
        ctx.note(f"not on this machine: {elsewhere}")
    return here


def _if_it_is_here(file: ClusterFile, node: ClusterNode, advice: FileAdvice) -> str:
    """Return the advice for a node without a data directory: where it runs, or what to do if it belongs here."""
    here = f"; if this is the machine of {node.name}"
    if node.kind != "voter":
        return f"{here}, first: " + (advice.to_join(node) or Advice(ShellCommand(file.join_command(node))))
    lost = advice.lost_data(node)
    if node.id in lost.peer_records:
        return f"; {node.name} runs at {node.address}"
    if lost.is_certain:
        return f"{here}, mount its disk; if that is impossible, " + lost.way_back
    if lost.peer_records:
        return advise_shell(f"{here}, first", format_command(file, node))
    new = advise_shell(f"{here} and the cluster has never run, first", format_command(file, node))
    return new + f"; if it had data there, {MOUNT}, or {AS_NEW_MEMBER}"


def startable(nodes: Sequence[ClusterNode]) -> list[ClusterNode]:
    """Return the founders and the nodes that have joined, each with the address at which it listens."""
    members = [n for n in nodes if n.kind == "voter" or exists(Path(n.data_path, data_files.IDENTITY))]
    return [replace(n, address=listening_address(n)) for n in members]


def skip_removed(
    ctx: CommandContext,
    file: ClusterFile,
    chosen: Sequence[ClusterNode],
    found: Sequence[ClusterNode],
    advice: FileAdvice,
) -> list[str]:
    """Name the nodes `found` not to be members, and return those among `chosen`. Raises RefusedError if all are."""
    skipped = [node for node in found if node in chosen]
    for node in found:
        state = "is not a member" if is_without_data(Path(node.data_path)) else "was removed from the cluster"
        if not lock_held(node.data_path):
            ctx.note(f"{node.name} {state}, and is not started")
        elif advice.is_local and node in skipped:
            ctx.note(f"{node.name} {state}, but runs")
        else:
            ctx.note(f"{node.name} {state}, but runs; stop it: " + advice.to_stop(node.name))
    if not skipped:
        return []
    names, next_step = [node.name for node in skipped], join("; ", map(advice.for_non_member, skipped))
    if len(skipped) == len(chosen):
        what = f"{name_list(names)} cannot start"
        raise RefusedError(
            what, "the members refuse a node that is not one of them", next_step, code="E_MEMBER_REMOVED"
        )
    ctx.note(next_step)
    return names


def check_ids(file: ClusterFile, nodes: Sequence[ClusterNode]) -> None:
    """Raise ConflictError if a directory belongs to another cluster than the file's."""
    cluster_id = cluster_id_here(file)
    identities = {node: readable_identity(Path(node.data_path)) for node in nodes}
    others = {node: each.cluster_id for node, each in identities.items() if each and each.cluster_id != cluster_id}
    if not cluster_id or not others:
        return
    found = "; ".join(f"{node.data_path} belongs to {other}" for node, other in others.items())
    next_step = "check each data_dir in the file, and whether the right disks are mounted"
    if len(others) == len(nodes) and len(ids := set(others.values())) == 1:
        next_step = f'to start that cluster, write id = "{ids.pop()}" under [cluster] in {file.path}'
    raise ConflictError(
        f"{file.path} is for cluster {cluster_id}, but the data of {name_list(node.name for node in others)} is not",
        f"{found}; nothing was started",
        next_step + advise("; to restore a backup", "cluster init NEW_DIR --restore FILE"),
        code="E_WRONG_CLUSTER",
    )


def check_stopped(
    file: ClusterFile, stopped: Sequence[ClusterNode], advice: FileAdvice, deadline: Deadline, trust: TlsConfig | None
) -> None:
    """Raise CommandError for a node that has no data or another cluster's, or runs elsewhere, before any is started."""
    check_ids(file, stopped)
    _check_data(file, stopped, advice)
    if stopped:
        check_no_copy(file, stopped, deadline, trust)


def _check_data(file: ClusterFile, nodes: Sequence[ClusterNode], advice: FileAdvice) -> None:
    """Raise NotFound for a node that has no data directory, before any is started."""
    with denials_explained():
        node = next((n for n in nodes if is_without_data(Path(n.data_path))), None)
    if node is None:
        return
    lost = advice.lost_data(node)
    what = f"{node.name} cannot start: there is no data in {node.data_path}"
    if lost.has_not_joined and advice.is_local:
        steps = ["add it: " + advice.add(node) if lost.is_member else advice.for_non_member(node)]
        if others := [word for n in nodes if not is_without_data(Path(n.data_path)) for word in ("--node", n.name)]:
            steps.insert(0, advise("first start the others", "cluster up", file_word(file), *others))
        raise NotFound(what, "it has not joined the cluster", join("; then ", steps), code="E_NO_DATA_DIR")
    if lost.is_certain:
        raise NotFound(what, lost.reason, f"{MOUNT}; if that is impossible, " + lost.way_back, code="E_NO_DATA_DIR")
    if lost.peer_records:
        reason, way = "no other node has seen it in a cluster with data", ""
    else:
        reason = "no other node shows whether it had data"
        way = f"{MOUNT}; if it had data, {AS_NEW_MEMBER}; only if the cluster has never run, "
    raise NotFound(what, reason, advise_shell(f"{way}format it", format_command(file, node)), code="E_NO_DATA_DIR")


def check_no_copy(file: ClusterFile, nodes: Sequence[ClusterNode], deadline: Deadline, trust: TlsConfig | None) -> None:
    """Raise ConflictError if one of these nodes, or another one of this machine, runs on another data directory.

    One such node shows that the others may be copies too, even if their originals are stopped.
    """
    names = {node.name for node in nodes}
    others = [n for n in file.nodes if n.name not in names and n.data_dir and readable_identity(Path(n.data_path))]
    here = [node for node in startable(others) if is_surely_here(node.address)]
    stopped = [node for node in (*nodes, *here) if node.address and not is_running(node)]
    for node in answering_for(stopped, deadline, trust):
        # Another command may have started it on this directory since the first look.
        if not lock_held(node.data_path):
            raise ConflictError(
                f"{node.name} is already running at {node.address}, on another data directory",
                f"{node.data_path} has the same identity, so it is a copy, and starting a copy can lose writes",
                f"nothing was changed; work with the directory that {node.name} uses, and move the copy away",
                code="E_ADDRESS_TAKEN",
            )
