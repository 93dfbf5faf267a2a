"""raftctl cluster up: starts the nodes of a cluster file on this machine.

Each node starts in a new session. If directories of several machines are here, the addresses decide which nodes are
local. The last line on standard error is a shell command that points later commands at the cluster.
"""

import os
from collections.abc import Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Annotated

from raftctl.cli.command import CREDENTIALS, Opt, command
from raftctl.cli.context import CommandContext
from raftctl.cli.options import FILE_ARGUMENT, FILE_OPTION, ONLY_NODES
from raftctl.cluster.connection import Cluster
from raftctl.launcher.certificates import gateway_credentials
from raftctl.launcher.endpoints import export_line
from raftctl.launcher.file_advice import FileAdvice, file_word
from raftctl.launcher.gateways import FIRST_PORT, gateway_of, start_gateways, url_of, wait_for_gateways, without_gateway
from raftctl.launcher.processes import (
    HOW_TO_MOVE,
    Child,
    loading_s,
    lock_held,
    start_node,
    still_running,
    wait_for_answers,
    wait_for_leader,
    wait_for_start,
)
from raftctl.launcher.removed_nodes import non_members
from raftctl.launcher.roster import find_roster, nodes_beside, unlisted_nodes
from raftctl.launcher.taken_ports import init_command, is_unused
from raftctl.local.cluster_files import (
    answering_for,
    chosen_credentials,
    cluster_id_here,
    is_surely_here,
    is_taken,
    listening_address,
    load_cluster_file,
    local_credentials,
    made_for_other_machines,
    nodes_here,
    usable_credentials,
)
from raftctl.local.credentials import load_credentials
from raftctl.output.progress import reported
from raftctl.output.report import Report
from raftnode.cli_common.advice import Advice, Arguments, ShellCommand, advise, advise_shell, join, raftctl
from raftnode.cli_common.errors import (
    EXIT_CONFLICT,
    EXIT_UNKNOWN,
    CommandError,
    ConflictError,
    NotAllowedError,
    NotFound,
    RefusedError,
)
from raftnode.cli_common.interrupts import tell_if_interrupted
from raftnode.cli_common.text import name_list, quote
from raftnode.client.connections.tls import TlsConfig
from raftnode.client.deadline import Deadline
from raftnode.client.variables import TOKEN_FILE, read_path
from raftnode.config import data_files
from raftnode.config.cluster_file import ClusterFile, ClusterNode
from raftnode.config.paths import exists
from raftnode.config.settings import NodeSettings
from raftnode.provisioning.lost_data import AS_NEW_MEMBER, format_command
from raftnode.provisioning.ownership import denials_explained
from raftnode.provisioning.peer_records import is_without_data
from raftnode.storage.data_dir import IF_REPLACED, MOUNT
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
    on this machine are started, and never a copy of a running node's directory. A removed node is skipped; if no other
    node is left to start, the exit code is 6.

    If no node leads in time, or one fails while others that were started keep running, the exit code is 7. Without
    --timeout, nodes with a lot of data get up to 15 minutes to load it.

    If the nodes use TLS, the credentials come from the first of: --credentials, RAFTCTL_CREDENTIALS, pki/admin next to
    the cluster file, a node's data directory.

    With --no-wait, it returns when the nodes answer, or after three seconds if they are still reading their logs.

    Gateways log to gateways/NODE next to the cluster file. With TLS, their certificates come from pki. With the same
    --gateway-port, a gateway keeps its port while other nodes come and go.

    Example: raftctl cluster up demo
    """
    cluster_file = path or cluster_file
    file = load_cluster_file(cluster_file, warn=ctx.note)
    advice = FileAdvice(file, credentials)
    picked = _on_this_machine(ctx, file, _pick(file, node, advice), advice, is_named=bool(node))
    chosen = _startable(picked)
    deadline, loading = ctx.patience(), ctx.patience()
    credentials = credentials or chosen_credentials(file)
    trust = _load_trust(credentials, needed=wait and not dry_run) if credentials else None
    running_unlisted, beside = unlisted_nodes(file), nodes_beside(file)
    roster = find_roster(file, [*running_unlisted, *beside], trust)
    unlisted = advice.for_unlisted(beside, roster)
    for line in unlisted:
        ctx.note(line)
    removed = _skip_removed(ctx, file, chosen, non_members(file, [*chosen, *running_unlisted], roster), advice)
    chosen = [n for n in chosen if n.name not in removed]
    stopped = [n for n in chosen if not lock_held(n.data_path)]
    lacking = without_gateway(file, chosen) if gateway else []
    started = [n.name for n in (*stopped, *(gateway_of(file, n) for n in lacking))]
    _check_data(file, stopped, advice)
    _check_not_running(stopped, deadline, trust)
    if dry_run or not wait:
        for line in advice.for_promoted(roster.members if roster else ()):
            ctx.note(line)
    if dry_run:
        would = f"would start: {', '.join(started) or 'nothing'}"
        record = ctx.changed(bool(started), would=would, would_start=started, not_members=removed)
        ctx.output.emit(Report("cluster.up", *record, names=started))
        return
    children: list[Child] = []
    gateways: list[Child] = []
    here = {n.name: n.address for n in chosen}
    addresses = {n.name: here.get(n.name, n.address) for n in file.nodes if n.name not in removed}
    cluster_id = cluster_id_here(file)
    reach = ("-e", ",".join(addresses.values()), *(("--credentials", credentials) if credentials else ()))

    report = None
    with (
        tell_if_interrupted(lambda: _left_running(children, cluster_file, reach)),
        reported("waiting for the nodes to start", terminal_only=True) as progress,
    ):
        try:
            for n in stopped:
                children.append(start_node(n))
            if wait:
                loading.allow(loading_s(chosen))
                wait_for_answers(chosen, cluster_id, children, loading, trust, progress)
                deadline.allow(ctx.timeout)
                progress("waiting for a leader")
                with Cluster(list(addresses.values()), deadline, cluster_id, trust) as cluster:
                    required = not node and len(picked) == len(file.nodes)
                    report = wait_for_leader(cluster, children, reach, required=required, missing_voters=unlisted)
            else:
                wait_for_start(stopped, cluster_id, children, deadline, trust)
            certificates = gateway_credentials(file, lacking) if credentials and lacking else {}
            gateways = start_gateways(file, lacking, gateway_port, certificates)
            children += gateways
            if report is not None and any(member["role"] == "leader" for member in report.data["members"]):
                progress("waiting for the gateways")
                wait_for_gateways(gateways, deadline)
        except CommandError as error:
            running = still_running(stopped, cluster_id, children, deadline, trust)
            if isinstance(error, NotAllowedError):
                _offer_other_credentials(error, file, credentials)
            elif error.exit_code == EXIT_CONFLICT and any(child.poll() == EXIT_CONFLICT for child in gateways):
                # The gateway's own advice names an option that this command lacks.
                error.details = error.details[:-1]
                error.next_step = "stop that program, or repeat the command with another --gateway-port"
            elif error.exit_code == EXIT_CONFLICT:
                _offer_other_addresses(error, file, stopped, removed)
            _say_what_runs(error, running, cluster_file)
            raise
    if gateway:
        ctx.note(_etcdctl_line([gateway_of(file, n) for n in chosen], credentials))
    for n in picked:
        if n.name not in here and n.name not in removed:
            ctx.note(f"{n.name} has not joined yet: " + (advice.to_join(n) or file.join_command(n)))
    were_running = [n.name for n in chosen if n.name not in started]
    said = f"started: {', '.join(started) or 'nothing'}"
    result, title = ctx.changed(bool(children), said, started=started, running=were_running, not_members=removed)
    if report is None:
        _say_who_moved(ctx, file, {n.name: n.address for n in stopped if not _has_listen(n)})
        ctx.output.emit(Report("cluster.up", result, title, names=started))
        return
    result["status"] = dict(report.data)
    shown = report.after(f"{title}\n")
    ctx.output.emit(
        Report("cluster.up", result, shown.title, shown.columns, shown.rows, names=started, highlights=shown.highlights)
    )
    members = {
        m["name"]: ClusterNode(m["id"], m["name"], m["address"], None, m["kind"]) for m in report.data["members"]
    }
    _say_who_moved(ctx, file, {name: member.address for name, member in members.items()})
    for line in advice.for_promoted(members.values()):
        ctx.note(line)
    # The cluster file may still have members that were removed.
    current = [address for name, address in addresses.items() if name in members]
    ctx.note(export_line(current or list(addresses.values()), credentials))


def _pick(file: ClusterFile, names: Sequence[str], advice: FileAdvice) -> tuple[ClusterNode, ...]:
    """Return the nodes of --node. Raises NotFound, with advice for a member that the file lacks."""
    try:
        return file.pick(names)
    except NotFound as error:
        beside = nodes_beside(file)
        if any(node.name in names for node in beside):
            unlisted = advice.for_unlisted(beside, find_roster(file, beside, usable_credentials(file)))
            error.next_step = join("; ", unlisted) or error.next_step
        raise


def _skip_removed(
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


def _say_what_runs(error: CommandError, running: Sequence[Child], cluster_file: str) -> None:
    """Give an error the exit code 7 if started processes keep running, because the others promise no change."""
    if running:
        error.exit_code = EXIT_UNKNOWN
        names = ", ".join(child.name for child in running)
        error.details = (
            *error.details,
            advise(f"started and running: {names}; to stop", "cluster down -f", cluster_file),
        )


def _offer_other_addresses(
    error: CommandError, file: ClusterFile, started: Sequence[ClusterNode], removed: Sequence[str]
) -> None:
    """Say what to do about the nodes that have ended because other programs have their addresses."""
    blocked = [node for node in started if not lock_held(node.data_path) and is_taken(node.address)]
    if not blocked:
        return
    free = f"{IF_REPLACED}; otherwise stop the program that has {name_list(node.address for node in blocked)}"
    if not file.is_on_one_machine or any(map(_has_listen, blocked)):
        error.next_step = f"{free}, or {HOW_TO_MOVE}"
        return
    if all(map(is_unused, file.nodes)):
        _offer_new_cluster(error, file, blocked)
        return
    members = [n for n in file.nodes if n.name not in removed and not is_without_data(Path(n.data_path))]
    directories = [word for node in members for word in ("--data-dir", node.data_path)]
    moves = [raftctl("cluster down -f", file.path)]
    for node in blocked:
        (listed,) = file.pick([node.name])
        new = "HOST:PORT" if same_address(listed.address, node.address) else listed.address
        moves.append(raftctl("member update", node.name, "--address", new, *directories))
    error.next_step = (
        f"{free}; or move {name_list(node.name for node in blocked)}, which editing {file.path} alone does not: "
    ) + join("; then: ", moves)


def _offer_new_cluster(error: CommandError, file: ClusterFile, blocked: Sequence[ClusterNode]) -> None:
    """Advise a new cluster in place of an unused one. Its files stay, because its running nodes may get a write."""
    taken = name_list(node.address for node in blocked)
    if error.code == "E_NODE_EXITED":
        # The node's own advice is for a cluster with data.
        error.why, error.details = "its address is already in use", ()
    if any(node not in file.nodes for node in blocked):
        error.details = (f"editing an address in {file.path} does not move its node",)
    steps = [init_command(file)]
    if any(lock_held(node.data_path) for node in file.nodes):
        steps.insert(0, raftctl("cluster down -f", file.path))
    error.next_step = f"stop the program that has {taken}; or create another cluster, because this one is empty: "
    error.next_step += join("; then: ", steps)


def _left_running(children: Sequence[Child], cluster_file: str, reach: Arguments) -> tuple[str, str, str]:
    """Return the three parts of the error for an interrupted start."""
    running = ", ".join(child.name for child in children)
    stop = raftctl("cluster down -f", cluster_file)
    return (
        f"interrupted: {f'{running} keep running' if running else 'nothing was started'}",
        "there is no leader yet",
        advise("check them", "status", *reach) + "; stop them: " + stop,
    )


def _etcdctl_line(gateways: Sequence[ClusterNode], credentials: str) -> str:
    """Return the shell command that makes etcdctl talk to these gateways."""
    files = {"CACERT": "ca.crt", "CERT": "client.crt", "KEY": "client.key"} if credentials else {}
    tls = "".join(f" ETCDCTL_{name}={quote(os.path.abspath(Path(credentials, file)))}" for name, file in files.items())
    # With http://, `endpoint status` of etcdctl 3.4 sends an invalid header.
    endpoints = ",".join(url_of(gateway).removeprefix("http://") for gateway in gateways)
    return f"export ETCDCTL_ENDPOINTS={quote(endpoints)}{tls}"


def _startable(nodes: Sequence[ClusterNode]) -> list[ClusterNode]:
    """Return the founders and the nodes that have joined, each with the address at which it listens."""
    members = [n for n in nodes if n.kind == "voter" or exists(Path(n.data_path, data_files.IDENTITY))]
    return [replace(n, address=listening_address(n)) for n in members]


def _on_this_machine(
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


def _has_listen(node: ClusterNode) -> bool:
    """Return whether a node's settings say where it listens, which may differ from its address as a member."""
    return NodeSettings.load(Path(node.data_path, data_files.SETTINGS)).listen is not None


def _say_who_moved(ctx: CommandContext, file: ClusterFile, known: Mapping[str, str]) -> None:
    """Name the members whose `known` addresses differ from those in the cluster file."""
    for node in file.nodes:
        if not same_address(known.get(node.name, node.address), node.address):
            wrong = f"{node.name} is at {known[node.name]}, not at {node.address}: correct its address in {file.path}"
            ctx.note(advise(f"{wrong}, or move it there", "cluster apply -f", file.path))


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
        return load_credentials(credentials, read_path(TOKEN_FILE))
    except CommandError:
        if needed:
            raise
        return None
