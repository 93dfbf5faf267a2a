"""raftctl cluster down and list: find the nodes of a cluster file by the locks on their data directories."""

from collections.abc import Sequence
from dataclasses import replace
from typing import Annotated, Final

from raftctl.cli.command import command
from raftctl.cli.context import CommandContext
from raftctl.cli.options import FILE_ARGUMENT, FILE_OPTION, ONLY_NODES
from raftctl.launcher.disks import is_running
from raftctl.launcher.file_advice import FileAdvice
from raftctl.launcher.gateways import gateway_of
from raftctl.launcher.processes import locked_by
from raftctl.launcher.removed_nodes import former_member, identifiable, non_members
from raftctl.launcher.roster import find_roster, nodes_beside, own_directories, unlisted_nodes
from raftctl.launcher.stopping import ask_to_stop, check_processes_seen, stop_nodes
from raftctl.local.cluster_files import (
    cluster_id_here,
    is_surely_here,
    load_cluster_file,
    nodes_here,
    usable_credentials,
)
from raftctl.output.report import Column, Report, list_report
from raftnode.cli_common.advice import advise_shell
from raftnode.command_line.command import Opt
from raftnode.config.cluster_file import ClusterFile, ClusterNode


@command("cluster down", runs_nodes=True, timed=True, timeout=30.0)
def down(
    ctx: CommandContext,
    path: Annotated[str | None, FILE_ARGUMENT] = None,
    *,
    cluster_file: Annotated[str, FILE_OPTION] = "cluster.toml",
    node: Annotated[tuple[str, ...], ONLY_NODES] = (),
    wait: Annotated[
        bool, Opt("--wait", "Wait until the nodes have exited (the default).", negative="--no-wait")
    ] = True,
    kill: Annotated[bool, Opt("--kill", "Kill the nodes that still run at the timeout.")] = False,
    dry_run: Annotated[bool, Opt("--dry-run", "Show what would be stopped, and stop nothing.")] = False,
) -> None:
    """Stop the nodes of a cluster file that run on this machine and their gateways, and wait until they have exited.

    It also stops a removed node of the cluster that is no longer in the file, but no node of another copy of the
    cluster.

    It sends SIGTERM. If a running node's process is not visible, for example in another container, it stops no node.

    Example: raftctl cluster down demo
    """
    file = load_cluster_file(path or cluster_file, warn=ctx.note)
    chosen = _to_stop(ctx, file, node)
    gateways = {n.name: gateway_of(file, n) for n in chosen}
    running = list(filter(is_running, (*gateways.values(), *chosen)))
    names = [n.name for n in running]
    check_processes_seen(running, "choose the nodes to stop here with --node")
    if dry_run:
        would = f"would stop: {', '.join(names) or 'nothing'}"
        ctx.output.emit(Report("cluster.down", *ctx.changed(bool(names), would=would, would_stop=names), names=names))
        return
    killed: list[str] = []
    if wait:
        killed = stop_nodes(running, ctx.timeout, "wait with a longer --timeout, or pass --kill", kill=kill)
    else:
        ask_to_stop(running)
    said = f"{'stopped' if wait else 'asked to stop'}: {', '.join(names) or 'nothing'}"
    record, line = ctx.changed(bool(names), said, stopped=names, killed=killed)
    ctx.output.emit(Report("cluster.down", record, line, names=names))


def _to_stop(ctx: CommandContext, file: ClusterFile, names: Sequence[str]) -> list[ClusterNode]:
    """Return the file's local nodes, and the removed nodes that still run. `names` selects some of them."""
    unlisted = [node for node in unlisted_nodes(file) if not names or node.name in names]
    removed = non_members(file, unlisted, find_roster(file, unlisted, usable_credentials(file))) if unlisted else []
    for node in unlisted:
        # Several copies of the file on one machine may each have a node of their own.
        if node not in removed and file.node(node.name) is None:
            pid = locked_by(node.data_path)
            ctx.note(advise_shell(f"{node.name} is not in {file.path}, and keeps running; stop it", f"kill {pid}"))
    listed = [name for name in names if file.node(name) or all(node.name != name for node in removed)]
    return [*(nodes_here(file, file.pick(listed, suggest=False)) if listed or not names else ()), *removed]


_REMOVED: Final = "  (node removed)"
"""A table in a pipe keeps its columns, so this ends the last one."""

COLUMNS: Final = (
    *map(Column, ("NAME", "ID", "ADDRESS")),
    Column("RUNS", of=lambda node: ("yes" if node["running"] else "no") if node["here"] else None),
    Column("PID"),
    Column("DATA DIRECTORY", of=lambda node: node["data_dir"] + _REMOVED if node["removed"] else node["data_dir"]),
)


@command("cluster list")
def list_nodes(
    ctx: CommandContext,
    path: Annotated[str | None, FILE_ARGUMENT] = None,
    *,
    cluster_file: Annotated[str, FILE_OPTION] = "cluster.toml",
) -> None:
    """List the nodes of a cluster file and the processes that run for them on this machine.

    RUNS is "-" for a node of another machine. A node of this machine is marked if it was removed from the cluster. In
    JSON, `removed` is false only if a leader confirms that. It is null if the command cannot know.

    Example: raftctl cluster list demo
    """
    file = load_cluster_file(path or cluster_file, data_dirs=False, warn=ctx.note)
    here = nodes_here(file, [n for n in file.nodes if n.data_dir])
    running = {n.name for n in here if is_running(n)}
    pids = {n.name: locked_by(n.data_path) if n.name in running else None for n in file.nodes}
    removed = _removed(file, here)
    nodes = [
        {
            "id": n.id,
            "name": n.name,
            "address": n.address,
            "kind": n.kind,
            "data_dir": n.data_path if n.data_dir else None,
            "pid": pids[n.name],
            "running": n.name in running,
            "here": n in here or is_surely_here(n.address),
            "removed": removed.get(n),
        }
        for n in file.nodes
    ]
    data = {"cluster": {"id": file.given_id, "name": file.name, "effective_id": file.id}, "nodes": nodes}
    ctx.output.emit(list_report("cluster.list", data, "nodes", "cluster.node", COLUMNS, name="name"))
    for node in filter(removed.get, here):
        ctx.note(FileAdvice(file).for_non_member(node))


def _removed(file: ClusterFile, here: Sequence[ClusterNode]) -> dict[ClusterNode, bool]:
    """Return whether each of these nodes has been a member, and no longer is. A node is left out if that is unknown."""
    local = replace(file, nodes=tuple(here))
    if not own_directories(here, cluster_id_here(local)):
        return {}
    roster = find_roster(local, nodes_beside(file), usable_credentials(local))
    removed = {node: True for node in non_members(local, here, roster) if former_member(local, node.name)}
    if roster is None or not roster.is_current:
        # The directories may lack the last removal.
        return removed
    return dict.fromkeys(identifiable(local, here), False) | removed
