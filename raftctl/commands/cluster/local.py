"""raftctl cluster up, down and list: the nodes of a cluster file on this machine.

`up` starts each node in a new session. If directories of several machines are here, the addresses decide which nodes
are local. It prints the command that joins a new learner or observer, the last log lines of a node that exits
immediately, and the gateways' URLs. Its last line on standard error is a shell command that points later commands at
the cluster. `down` finds each node by the lock on its data directory.
"""

import os
import signal
from collections.abc import Sequence
from dataclasses import replace
from operator import itemgetter
from pathlib import Path
from typing import Annotated, Final

from raftctl.cli.command import CREDENTIALS, Opt, command
from raftctl.cli.context import CommandContext
from raftctl.cli.options import CLUSTER_FILE, ONLY_NODES
from raftctl.cluster.connection import Cluster
from raftctl.local.cluster_files import (
    answering_for,
    chosen_credentials,
    find_lost_data,
    is_surely_here,
    listening_address,
    load_cluster_file,
    local_credentials,
    made_for_other_machines,
    nodes_here,
)
from raftctl.local.credentials import load_credentials
from raftctl.local.gateways import gateway_of, start_gateways, url_of, wait_for_gateways, without_gateway
from raftctl.local.processes import (
    POLL_S,
    Child,
    lock_held,
    locked_by,
    raftnode_command,
    send_signal,
    start_node,
    wait_for_answers,
    wait_for_leader,
    wait_for_start,
)
from raftctl.output.output import note
from raftctl.output.report import Column, Report, list_report
from raftctl.pki.local_cluster import gateway_credentials
from raftnode.cli_common.advice import Arguments, advise, raftctl
from raftnode.cli_common.errors import (
    CommandError,
    ConflictError,
    InternalError,
    NotAllowedError,
    NotFound,
    RefusedError,
    UnknownOutcomeError,
)
from raftnode.cli_common.interrupts import tell_if_interrupted
from raftnode.cli_common.text import quote
from raftnode.client.connections.tls import TlsConfig
from raftnode.client.deadline import Deadline
from raftnode.config import data_files
from raftnode.config.cluster_file import ClusterFile, ClusterNode
from raftnode.config.paths import exists
from raftnode.provisioning.lost_data import AS_NEW_MEMBER, format_command
from raftnode.provisioning.ownership import denials_explained
from raftnode.provisioning.peer_records import is_without_data
from raftnode.storage.data_dir import MOUNT
from raftnode.wire.address import same_address
from raftnode.wire.files import expand_home


@command("cluster up", timed=True, timeout=30.0)
def up(
    ctx: CommandContext,
    *,
    cluster_file: Annotated[str, CLUSTER_FILE] = "cluster.toml",
    node: Annotated[tuple[str, ...], ONLY_NODES] = (),
    wait: Annotated[
        bool, Opt("--wait", "Wait until the nodes answer and one leads (the default).", negative="--no-wait")
    ] = True,
    gateway: Annotated[bool, Opt("--gateway", "Also start an etcd gateway beside each node.")] = False,
    gateway_port: Annotated[
        int, Opt("--gateway-port", "The first gateway's port; the others follow.", "PORT", bounds=(1, 65535))
    ] = 2379,
    credentials: Annotated[str | None, CREDENTIALS] = None,
    dry_run: Annotated[bool, Opt("--dry-run", "Show what would be started, and start nothing.")] = False,
) -> None:
    """Start the nodes of a cluster file that are not running, wait for a leader, and show the status.

    The nodes run in the background, and log to raftnode.log in their data directories. Only nodes that were formatted
    on this machine are started, and never a copy of a running node's directory.

    If no node leads in time, the exit code is 7, and the nodes keep running. If the nodes use TLS, the credentials come
    from the first of: --credentials, RAFTCTL_CREDENTIALS, pki/admin next to the cluster file, a node's data directory.

    With --no-wait, it returns when the nodes answer, or after three seconds if they are still reading their logs.

    Gateways log to gateways/NODE next to the cluster file. With TLS, their certificates come from pki.

    Example: raftctl cluster up -f demo/cluster.toml
    """
    file = load_cluster_file(cluster_file, warn=ctx.note)
    picked = _on_this_machine(ctx, file, file.pick(node), is_named=bool(node))
    chosen = _startable(picked)
    deadline = Deadline(ctx.timeout)
    stopped = [n for n in chosen if not lock_held(n.data_path)]
    lacking = without_gateway(file, chosen) if gateway else []
    started = [n.name for n in (*stopped, *(gateway_of(file, n) for n in lacking))]
    _check_data(file, stopped)
    credentials = credentials or chosen_credentials(file)
    trust = _load_trust(credentials, needed=wait and not dry_run) if credentials else None
    _check_not_running(stopped, deadline, trust)
    if dry_run:
        would = f"would start: {', '.join(started) or 'nothing'}"
        record = ctx.changed(bool(started), would=would, would_start=started)
        ctx.output.emit(Report("cluster.up", *record, names=started))
        return
    children: list[Child] = []
    here = {n.name: n.address for n in chosen}
    addresses = [here.get(n.name, n.address) for n in file.nodes]
    reach = ("-e", ",".join(addresses), *(("--credentials", credentials) if credentials else ()))

    report = None
    with tell_if_interrupted(lambda: _left_running(children, cluster_file, reach)):
        for n in stopped:
            children.append(start_node(n.name, n.data_path, raftnode_command("run", "--data-dir", n.data_path)))
        try:
            if wait:
                wait_for_answers(chosen, file.given_id, children, deadline, trust)
                with Cluster(addresses, deadline, file.given_id, trust) as cluster:
                    required = not node and len(picked) == len(file.nodes)
                    report = wait_for_leader(cluster, children, reach, required=required)
            else:
                wait_for_start(stopped, file.given_id, children, deadline, trust)
        except (ConflictError, InternalError, NotAllowedError) as error:
            if isinstance(error, NotAllowedError):
                _offer_other_credentials(error, file, credentials)
            # Only one node is at fault; the others keep running.
            if len(started) > 1:
                run = f"{', '.join(started)} were started; see which of them are running"
                error.details = (*error.details, advise(run, "cluster list -f", cluster_file))
            raise
        certificates = gateway_credentials(file, lacking) if credentials and lacking else {}
        gateways = start_gateways(file, lacking, gateway_port, certificates)
        children += gateways
        if report is not None and any(member["role"] == "leader" for member in report.data["members"]):
            wait_for_gateways(gateways, deadline)
    if gateway:
        ctx.note(_etcdctl_line([gateway_of(file, n) for n in chosen], credentials))
    for n in picked:
        if n.name not in here:
            ctx.note(f"{n.name} has not joined yet: {file.join_command(n)}")
    running = [n.name for n in chosen if n.name not in started]
    said = f"started: {', '.join(started) or 'nothing'}"
    result, title = ctx.changed(bool(children), said, started=started, running=running)
    if report is None:
        ctx.output.emit(Report("cluster.up", result, title, names=started))
        return
    result["status"] = dict(report.data)
    shown = report.after(f"{title}\n")
    ctx.output.emit(
        Report("cluster.up", result, shown.title, shown.columns, shown.rows, names=started, highlights=shown.highlights)
    )
    _say_who_moved(ctx, file, report)
    ctx.note(_export_line(file, addresses, credentials, report))


def _left_running(children: Sequence[Child], cluster_file: str, reach: Arguments) -> tuple[str, str, str]:
    """Return the three lines of the error for an interrupted start."""
    running = ", ".join(child.name for child in children)
    stop = raftctl("cluster down -f", cluster_file)
    return (
        f"interrupted: {f'{running} keep running' if running else 'nothing was started'}",
        "there is no leader yet",
        advise("check them", "status", *reach) + "; stop them: " + stop,
    )


def _export_line(file: ClusterFile, addresses: Sequence[str], credentials: str, report: Report) -> str:
    """Return the shell command that makes later commands talk to this cluster."""
    used = f" RAFTCTL_CREDENTIALS={quote(os.path.abspath(credentials))}" if credentials else ""
    if not credentials and os.environ.get("RAFTCTL_CREDENTIALS"):
        # These credentials are for another cluster, because these nodes do not use TLS.
        used = " RAFTCTL_CREDENTIALS="
    # The cluster file may still have members that were removed.
    members = {member["name"] for member in report.data["members"]}
    current = [address for node, address in zip(file.nodes, addresses, strict=True) if node.name in members]
    return f"export RAFTCTL_ENDPOINTS={quote(','.join(current or addresses))}{used}"


def _etcdctl_line(gateways: Sequence[ClusterNode], credentials: str) -> str:
    """Return the shell command that makes etcdctl talk to these gateways."""
    files = {"CACERT": "ca.crt", "CERT": "client.crt", "KEY": "client.key"} if credentials else {}
    tls = "".join(f" ETCDCTL_{name}={quote(os.path.abspath(Path(credentials, file)))}" for name, file in files.items())
    return f"export ETCDCTL_ENDPOINTS={quote(','.join(map(url_of, gateways)))}{tls}"


def _startable(nodes: Sequence[ClusterNode]) -> list[ClusterNode]:
    """Return the founders and the nodes that have joined, each with the address at which it listens."""
    members = [n for n in nodes if n.kind == "voter" or exists(Path(n.data_path, data_files.IDENTITY))]
    return [replace(n, address=listening_address(n)) for n in members]


def _on_this_machine(
    ctx: CommandContext, file: ClusterFile, picked: Sequence[ClusterNode], *, is_named: bool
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
            advice = f"; if {copies[0].name} has moved here, correct its address in {file.path}"
        else:
            why = f"{away[0].data_path} has no data for {'it' if len(away) == 1 else 'them'}"
            advice = _if_it_is_here(file, away[0])
        what = f"{', '.join(n.name for n in away)} {'is' if len(away) == 1 else 'are'} not on this machine"
        raise NotFound(what, why, f"start each node on its own machine{advice}", code="E_NO_NODE")
    for node in lost:
        look = raftctl("doctor --data-dir", node.data_path)
        ctx.note(
            f"{node.name} belongs to this machine, but {node.data_path} has no data for it; see what to do: " + look
        )
    if elsewhere := ", ".join(n.name for n in away if n not in lost):
        ctx.note(f"not on this machine: {elsewhere}")
    return here


def _if_it_is_here(file: ClusterFile, node: ClusterNode) -> str:
    """Return the advice for a node without a data directory: where it runs, or what to do if it belongs here."""
    here = f"; if this is the machine of {node.name}"
    if node.kind != "voter":
        return f"{here}, first: {file.join_command(node)}"
    lost = find_lost_data(file, node)
    if node.id in lost.peer_records:
        return f"; {node.name} runs at {node.address}"
    if lost.is_certain:
        return f"{here}, mount its disk; if that is impossible, {lost.way_back}"
    if lost.peer_records:
        return f"{here}, first: {format_command(file, node)}"
    return (
        f"{here} and the cluster has never run, first: {format_command(file, node)}; if it had data there, {MOUNT}, or "
        f"{AS_NEW_MEMBER}"
    )


def _check_data(file: ClusterFile, nodes: Sequence[ClusterNode]) -> None:
    """Raise NotFound for a node that has no data directory, before any is started."""
    with denials_explained():
        node = next((n for n in nodes if is_without_data(Path(n.data_path))), None)
    if node is None:
        return
    lost = find_lost_data(file, node)
    what = f"{node.name} cannot start: there is no data in {node.data_path}"
    if lost.is_certain:
        raise NotFound(what, lost.reason, f"{MOUNT}; if that is impossible, {lost.way_back}", code="E_NO_DATA_DIR")
    if lost.peer_records:
        reason, way = "no other node has seen it in a cluster with data", ""
    else:
        reason = "no other node shows whether it had data"
        way = f"{MOUNT}; if it had data, {AS_NEW_MEMBER}; only if the cluster has never run, "
    raise NotFound(what, reason, f"{way}format it: {format_command(file, node)}", code="E_NO_DATA_DIR")


def _check_not_running(stopped: Sequence[ClusterNode], deadline: Deadline, trust: TlsConfig | None) -> None:
    """Raise ConflictError for a node that runs on another data directory, before any is started."""
    for node in answering_for(stopped, deadline, trust):
        # Another command may have started it on this directory since the first look.
        if not lock_held(node.data_path):
            raise ConflictError(
                f"{node.name} is already running at {node.address}, on another data directory",
                f"{node.data_path} has the same identity, and two processes of one node can lose writes",
                "nothing was started; do not start a copy of a data directory; choose other nodes with --node",
                code="E_ADDRESS_TAKEN",
            )


def _say_who_moved(ctx: CommandContext, file: ClusterFile, report: Report) -> None:
    """Name the members whose addresses have changed since the cluster file was written."""
    known = {member["name"]: member["address"] for member in report.data["members"]}
    for node in file.nodes:
        if not same_address(known.get(node.name, node.address), node.address):
            ctx.note(f"{node.name} is at {known[node.name]}, not at {node.address}: correct its address in {file.path}")


def _offer_other_credentials(error: NotAllowedError, file: ClusterFile, used: str) -> None:
    """Suggest the credentials beside the cluster file if other credentials were refused."""
    beside = local_credentials(file)
    if beside and used and not Path(used).samefile(beside):
        error.next_step = (
            f"use the credentials next to the cluster file: --credentials {quote(beside)}; or " + error.next_step
        )


def _load_trust(credentials: str, *, needed: bool) -> TlsConfig | None:
    """Load the credentials. If they are unusable and not `needed`, return None."""
    try:
        return load_credentials(credentials, expand_home(os.environ.get("RAFTCTL_TOKEN_FILE", "")))
    except CommandError:
        if needed:
            raise
        return None


@command("cluster down", timed=True, timeout=30.0)
def down(
    ctx: CommandContext,
    *,
    cluster_file: Annotated[str, CLUSTER_FILE] = "cluster.toml",
    node: Annotated[tuple[str, ...], ONLY_NODES] = (),
    wait: Annotated[
        bool, Opt("--wait", "Wait until the nodes have exited (the default).", negative="--no-wait")
    ] = True,
    kill: Annotated[bool, Opt("--kill", "Kill the nodes that still run at the timeout.")] = False,
    dry_run: Annotated[bool, Opt("--dry-run", "Show what would be stopped, and stop nothing.")] = False,
) -> None:
    """Stop the nodes of a cluster file that run on this machine and their gateways, and wait until they have exited.

    It sends SIGTERM. If a running node's process is not visible, for example in another container, it stops no node.

    Example: raftctl cluster down -f demo/cluster.toml
    """
    file = load_cluster_file(cluster_file, warn=ctx.note)
    chosen = nodes_here(file, file.pick(node))
    deadline = Deadline(ctx.timeout)
    running = [n for n in (*(gateway_of(file, n) for n in chosen), *chosen) if lock_held(n.data_path)]
    names = [n.name for n in running]
    check_processes_seen(running)
    if dry_run:
        would = f"would stop: {', '.join(names) or 'nothing'}"
        ctx.output.emit(Report("cluster.down", *ctx.changed(bool(names), would=would, would_stop=names), names=names))
        return
    for each in running:
        send_signal(each.data_path, signal.SIGTERM)
    killed: list[str] = []
    if wait:
        left = wait_for_end(running, deadline)
        if left and kill:
            killed = [n.name for n in left]
            note(f"killing the nodes that are still running after {ctx.timeout:g} s: {', '.join(killed)}")
            for each in left:
                send_signal(each.data_path, signal.SIGKILL)
            left = wait_for_end(left, Deadline(5.0))
        if left:
            raise UnknownOutcomeError(
                f"still running after {ctx.timeout:g} s: {', '.join(n.name for n in left)}",
                f"SIGTERM was sent to process {', '.join(str(locked_by(n.data_path)) for n in left)}",
                "wait with a longer --timeout, or pass --kill",
                code="E_TIMEOUT",
            )
    said = f"{'stopped' if wait else 'asked to stop'}: {', '.join(names) or 'nothing'}"
    record, line = ctx.changed(bool(names), said, stopped=names, killed=killed)
    ctx.output.emit(Report("cluster.down", record, line, names=names))


def check_processes_seen(running: Sequence[ClusterNode]) -> None:
    """Raise RefusedError for a running node whose process is not visible from here."""
    hidden = [n for n in running if locked_by(n.data_path) is None and lock_held(n.data_path)]
    if hidden:
        raise RefusedError(
            f"cannot stop {', '.join(n.name for n in hidden)}: the process is not visible from here",
            f"{hidden[0].data_path} is locked, by a process in another container or on another machine",
            "stop it there; choose the nodes to stop here with --node",
            code="E_PROCESS_HIDDEN",
        )


def wait_for_end(nodes: Sequence[ClusterNode], deadline: Deadline) -> list[ClusterNode]:
    """Wait until the nodes have ended, and return those that still run at the deadline."""
    while True:
        left = [n for n in nodes if lock_held(n.data_path)]
        if not left or not deadline.pause(POLL_S):
            return left


COLUMNS: Final = (
    *map(Column, ("NAME", "ID", "ADDRESS")),
    Column("RUNS", of=lambda node: ("yes" if node["running"] else "no") if node["here"] else None),
    Column("PID"),
    Column("DATA DIRECTORY", of=itemgetter("data_dir")),
)


@command("cluster list")
def list_nodes(ctx: CommandContext, *, cluster_file: Annotated[str, CLUSTER_FILE] = "cluster.toml") -> None:
    """List the nodes of a cluster file and the processes that run for them on this machine.

    RUNS is "-" for a node of another machine.

    Example: raftctl cluster list -f demo/cluster.toml
    """
    file = load_cluster_file(cluster_file, data_dirs=False, warn=ctx.note)
    here = nodes_here(file, [n for n in file.nodes if n.data_dir])
    running = {n.name for n in here if lock_held(n.data_path)}
    pids = {n.name: locked_by(n.data_path) if n.name in running else None for n in file.nodes}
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
        }
        for n in file.nodes
    ]
    data = {"cluster": {"id": file.given_id, "name": file.name, "effective_id": file.id}, "nodes": nodes}
    ctx.output.emit(list_report("cluster.list", data, "nodes", "cluster.node", COLUMNS, name="name"))
