"""raftctl cluster restart: restarts the nodes of a cluster on this machine in turn. See launcher/restart.py."""

from collections.abc import Iterator
from contextlib import nullcontext
from typing import Annotated

from raftctl.cli.command import CREDENTIALS, command
from raftctl.cli.context import CommandContext
from raftctl.cli.options import FILE_ARGUMENT, FILE_OPTION, ONLY_NODES, YES, confirm, require_yes
from raftctl.launcher.cluster import LocalCluster
from raftctl.launcher.file_advice import file_word
from raftctl.launcher.gateways import FIRST_PORT, first_port_of, gateway_of, without_gateway
from raftctl.launcher.restart import Restart
from raftctl.launcher.restart_checks import check_file
from raftctl.local.atomic_write import locked
from raftctl.local.cluster_files import load_cluster_file
from raftctl.output.report import Report
from raftnode.cli_common.advice import advise
from raftnode.cli_common.text import name_list
from raftnode.command_line.command import Opt


@command("cluster restart", runs_nodes=True, timed=True, timeout=30.0)
def restart(
    ctx: CommandContext,
    path: Annotated[str | None, FILE_ARGUMENT] = None,
    *,
    cluster_file: Annotated[str, FILE_OPTION] = "cluster.toml",
    node: Annotated[tuple[str, ...], ONLY_NODES] = (),
    gateway: Annotated[bool, Opt("--gateway", "Also restart their gateways, as after an upgrade.")] = False,
    yes: Annotated[bool, YES] = False,
    credentials: Annotated[str | None, CREDENTIALS] = None,
    dry_run: Annotated[bool, Opt("--dry-run", "Check everything, show the order, and change nothing.")] = False,
) -> None:
    """Restart the nodes of a cluster on this machine, one at a time and the leader last, while writes continue.

    It starts the stopped nodes first, and waits until each node has caught up. With one or two voters, writes must
    pause, so it asks.

    Before it stops anything, it checks each node as `raftctl member can-stop` does. It also refuses invalid settings or
    TLS files, a quota that would fall below the data, and a node that was started by hand or by another user.

    If a node does not return, the command stops with the exit code 7. Correct the cause, and repeat the command.
    --timeout applies to each step.

    Gateways keep running. With --gateway, each node that has had a gateway gets it restarted at its port, after all
    nodes. It refuses a gateway that would lose gRPC, because this installation lacks the extra etcd.

    It finds the nodes and the credentials as `raftctl cluster up` does. In JSON, `restarted` has the order.

    Example: raftctl cluster restart demo
    """
    path = path or cluster_file
    check_file(load_cluster_file(path, data_dirs=False, warn=ctx.note))
    # Two commands at once could each stop a voter.
    with nullcontext() if dry_run else locked(path), LocalCluster(ctx, path, credentials) as local:
        plan = Restart(local, node, gateway=gateway)
        pause = f"cluster {local.file.name} has no voter to spare, so its writes pause during the restart"
        if dry_run:
            if plan.pauses_writes:
                ctx.output.warn(f"warning: {pause}")
            _emit_plan(local, plan)
            return
        if plan.pauses_writes and not yes:
            require_yes(yes, pause, "to accept that: " + ctx.command_line(yes=True))
            confirm(f"{pause}; continue?")
        plan.run()
    record = ctx.changed(True, f"restarted: {', '.join(plan.done)}", restarted=plan.done)
    ctx.output.emit(Report("cluster.restart", *record, names=plan.done))
    for line in _closing_lines(local, plan, is_whole=not node):
        ctx.note(line)


def _emit_plan(local: LocalCluster, plan: Restart) -> None:
    for warning in plan.warnings:
        local.ctx.output.warn(warning)
    if not plan.is_checked:
        local.ctx.output.warn("warning: there is no leader, so the quorum and the quota were not checked")
    names = [each.name for each in (*plan.nodes, *(gateway_of(local.file, node) for node in plan.gateways))]
    record = local.ctx.changed(True, would=f"would restart: {', '.join(names)}", would_restart=names)
    local.ctx.output.emit(Report("cluster.restart", *record, names=names))


def _closing_lines(local: LocalCluster, plan: Restart, *, is_whole: bool) -> Iterator[str]:
    """Yield what still runs as before, or does not run."""
    file = local.file
    members = () if local.view is None else local.view.members
    if is_whole and (others := [member.name for member in members if file.node(member.name) is None]):
        yield f"not restarted, because {file.path} lacks them: {name_list(others)}"
    for node in without_gateway(file, plan.nodes):
        if (first_port := first_port_of(file, node)) is not None:
            port = () if first_port == FIRST_PORT else ("--gateway-port", first_port)
            reason = f"the gateway of {node.name} does not run; start it"
            yield advise(reason, "cluster up", file_word(file), "--node", node.name, "--gateway", *port)
