"""raftctl cluster up: starts the nodes of a cluster file on this machine.

Each node starts in a new session. If directories of several machines are here, the addresses decide which nodes are
local. The last line on standard error is a shell command that points later commands at the cluster.
"""

import os
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Annotated

from raftctl.cli.command import CREDENTIALS, command
from raftctl.cli.context import CommandContext
from raftctl.cli.options import FILE_ARGUMENT, FILE_OPTION, ONLY_NODES
from raftctl.launcher.endpoints import export_line
from raftctl.launcher.gateways import FIRST_PORT, gateway_of, url_of
from raftctl.launcher.start_advice import has_listen
from raftctl.launcher.startup import Startup
from raftctl.output.report import Report
from raftnode.cli_common.advice import advise
from raftnode.cli_common.text import quote
from raftnode.command_line.command import Opt
from raftnode.config.cluster_file import ClusterFile, ClusterNode
from raftnode.wire.address import same_address


@command("cluster up", runs_nodes=True, timed=True, timeout=30.0)
def up(
    ctx: CommandContext,
    path: Annotated[str | None, FILE_ARGUMENT] = None,
    *,
    cluster_file: Annotated[str, FILE_OPTION] = "cluster.toml",
    node: Annotated[tuple[str, ...], ONLY_NODES] = (),
    wait: Annotated[
        bool, Opt("--wait", "Wait until the nodes answer and one leads (the default).", negative="--no-wait")
    ] = True,
    gateway: Annotated[bool, Opt("--gateway", "Also start an etcd gateway beside each node.")] = False,
    gateway_port: Annotated[
        int, Opt("--gateway-port", "The first gateway's port; the others follow.", "PORT", bounds=(1, 65535))
    ] = FIRST_PORT,
    credentials: Annotated[str | None, CREDENTIALS] = None,
    dry_run: Annotated[bool, Opt("--dry-run", "Show what would be started, and start nothing.")] = False,
) -> None:
    """Start the nodes of a cluster file that are not running, wait for a leader, and show the status.

    The nodes run in the background, and log to raftnode.log in their data directories. Only nodes that were formatted
    on this machine are started, and none if a directory is the copy of a running node's. A removed node is skipped; if
    no other node is left to start, the exit code is 6.

    If no node leads in time, or one fails while others that were started keep running, the exit code is 7. Without
    --timeout, nodes with a lot of data get up to 15 minutes to load it.

    If the nodes use TLS, the credentials come from the first of: --credentials, RAFTCTL_CREDENTIALS, pki/admin next to
    the cluster file, a node's data directory.

    With --no-wait, it returns when the nodes answer, or after three seconds if they are still reading their logs.

    Gateways log to gateways/NODE next to the cluster file. With TLS, their certificates come from pki. With the same
    --gateway-port, a gateway keeps its port while other nodes come and go.

    Example: raftctl cluster up demo
    """
    startup = Startup(
        ctx, path or cluster_file, node, credentials, gateway=gateway, needs_credentials=wait and not dry_run
    )
    if dry_run or not wait:
        for line in startup.advice.for_promoted(startup.roster.members if startup.roster else ()):
            ctx.note(line)
    if dry_run:
        names = startup.names
        would = f"would start: {', '.join(names) or 'nothing'}"
        record = ctx.changed(bool(names), would=would, would_start=names, not_members=startup.removed)
        ctx.output.emit(Report("cluster.up", *record, names=names))
        return
    status = startup.run(gateway_port, wait=wait)
    if gateway:
        ctx.note(_etcdctl_line([gateway_of(startup.file, each) for each in startup.chosen], startup.credentials))
    _say_who_has_not_joined(ctx, startup)
    _emit(ctx, startup, status)


def _say_who_has_not_joined(ctx: CommandContext, startup: Startup) -> None:
    known = {*startup.removed, *(node.name for node in startup.chosen)}
    for node in startup.picked:
        if node.name not in known:
            ctx.note(
                f"{node.name} has not joined yet: " + (startup.advice.to_join(node) or startup.file.join_command(node))
            )


def _emit(ctx: CommandContext, startup: Startup, status: Report | None) -> None:
    """Print what was started, the status if the command has waited for it, and what the user may have to do."""
    started = startup.names
    were_running = [node.name for node in startup.chosen if node.name not in started]
    said = f"started: {', '.join(started) or 'nothing'}"
    result, title = ctx.changed(bool(started), said, started=started, running=were_running, not_members=startup.removed)
    if status is None:
        _say_who_moved(ctx, startup.file, {node.name: node.address for node in startup.stopped if not has_listen(node)})
        ctx.output.emit(Report("cluster.up", result, title, names=started))
        return
    result["status"] = dict(status.data)
    shown = status.after(f"{title}\n")
    ctx.output.emit(
        Report("cluster.up", result, shown.title, shown.columns, shown.rows, names=started, highlights=shown.highlights)
    )
    members = {
        m["name"]: ClusterNode(m["id"], m["name"], m["address"], None, m["kind"]) for m in status.data["members"]
    }
    _say_who_moved(ctx, startup.file, {name: member.address for name, member in members.items()})
    for line in startup.advice.for_promoted(members.values()):
        ctx.note(line)
    # The cluster file may still have members that were removed.
    current = [address for name, address in startup.addresses.items() if name in members]
    ctx.note(export_line(current or list(startup.addresses.values()), startup.credentials))


def _etcdctl_line(gateways: Sequence[ClusterNode], credentials: str) -> str:
    """Return the shell command that makes etcdctl talk to these gateways."""
    files = {"CACERT": "ca.crt", "CERT": "client.crt", "KEY": "client.key"} if credentials else {}
    tls = "".join(f" ETCDCTL_{name}={quote(os.path.abspath(Path(credentials, file)))}" for name, file in files.items())
    # With http://, `endpoint status` of etcdctl 3.4 sends an invalid header.
    endpoints = ",".join(url_of(gateway).removeprefix("http://") for gateway in gateways)
    return f"export ETCDCTL_ENDPOINTS={quote(endpoints)}{tls}"


def _say_who_moved(ctx: CommandContext, file: ClusterFile, known: Mapping[str, str]) -> None:
    """Name the members whose `known` addresses differ from those in the cluster file."""
    for node in file.nodes:
        if not same_address(known.get(node.name, node.address), node.address):
            wrong = f"{node.name} is at {known[node.name]}, not at {node.address}: correct its address in {file.path}"
            ctx.note(advise(f"{wrong}, or move it there", "cluster apply -f", file.path))
