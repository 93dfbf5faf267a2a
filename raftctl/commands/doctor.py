"""raftctl doctor: find what is wrong with a cluster.

It checks the members and their votes, the leader and the latest elections, disks, the quota, damaged files, clocks,
connections, certificates, versions, settings, backups and etcd gateways.
"""

import os
import sys
from collections.abc import Sequence
from pathlib import Path
from typing import Annotated, Final
lazy import shutil

from raftctl.cli.command import command
from raftctl.cli.context import CommandContext
from raftctl.cli.options import CHECK, CLUSTER_FILE
from raftctl.cluster.connection import Cluster
from raftctl.cluster.errors import has_waiting_nodes
from raftctl.cluster.fetch import UNKNOWN_DIR
from raftctl.cluster.status_report import headline
from raftctl.cluster.view import HEALTHY, View
from raftctl.diagnosis.diagnose import ask_cluster, diagnose, run_check
from raftctl.diagnosis.findings import Facts, Finding, Severity, count_findings, findings_report, worst
from raftctl.diagnosis.gather import gather
from raftctl.local.deployment import is_deployment
from raftctl.output.output import note
from raftctl.output.shell_commands import screen_lines, terminal_width, wrap_error
from raftnode.cli_common.advice import Advice, ShellCommand, advise, advise_shell, completed
from raftnode.cli_common.errors import CommandError, ConditionFalse, NoLeaderError, Unreachable, UsageError
from raftnode.command_line.command import Opt
lazy from raftctl.cli.named_file import open_cluster_file
lazy from raftctl.deploy.state import load_state
lazy from raftctl.diagnosis.directories import diagnose_directories
lazy from raftctl.diagnosis.local_node import ask_occupant, ask_running_node
lazy from raftctl.diagnosis.node_directory import read_node_directory
lazy from raftctl.diagnosis.shared import merge_shared
lazy from raftctl.offline.data_dir import warn_if_cached

DATA_DIRS: Final = Opt(
    "--data-dir",
    "Examine this data directory and the node that runs on it. May be repeated.",
    "DIR",
)
FILE: Final = CLUSTER_FILE._replace(help="Ask this file's cluster, and compare its members.")


@command("doctor", connects=True, from_bundle=True)
def doctor(
    ctx: CommandContext,
    *,
    check: Annotated[bool, CHECK] = False,
    data_dir: Annotated[tuple[str, ...], DATA_DIRS] = (),
    cluster_file: Annotated[str | None, FILE] = None,
) -> None:
    """Find what is wrong with a cluster, and say what to do next.

    Findings are sorted by urgency, with causes before their effects: see FIND THE CAUSE in raft-operations(7). Their
    kinds are:

    - critical: Something does not work, or the next failure may stop the cluster.
    - warning: It works, but needs attention soon.
    - note: Worth knowing. Nothing is wrong. Without other findings, notes are on standard error.

    On a terminal, findings are folded if they repeat or do not fit on the screen. -o wide shows all.

    Without findings, it prints nothing outside a terminal, so cron sends no mail. For scripts, see FINDING CODES in
    raftctl(1).

    If a member, a gateway or a disk is slow, it measures the clients' load for a second.

    With --data-dir, it checks the local node's data, settings, certificate, disk and connections, and asks no other
    machine. It leaves a retained past of more than 16 MiB to `log verify`.

    The exit codes are those of `cluster health`, with 3 for any warning or critical finding. With --check, the code is
    1 for warnings, and 2 for critical findings or if no node answers.

    Example: raftctl doctor
    """
    file = open_cluster_file(ctx, cluster_file, warn=ctx.note) if cluster_file is not None else None
    if data_dir:
        if check:
            raise UsageError(
                "--check and --data-dir cannot be used together",
                "--check monitors the cluster, not a data directory",
                "use only one of them",
            )
        directories = [read_node_directory(path) for path in dict.fromkeys(data_dir)]
        warn_if_cached(ctx.output.warn)
        running = {d.content.data_dir: node for d in directories if (node := ask_running_node(d)) is not None}
        occupants = {d.content.data_dir: node for d in directories if (node := ask_occupant(d)) is not None}
        found = diagnose_directories(directories, running=running, occupants=occupants)
        _report(ctx, None, found, f"in {', '.join(data_dir)}")
        return

    def ask(cluster: Cluster) -> Facts:
        deployment = str(file.path) if file and is_deployment(file.path.parent) else ctx.deployment
        return gather(cluster, file, ctx.authority, _unstopped(ctx, cluster_file), deployment)

    if check:
        run_check(ctx, ask)
    try:
        facts = ask_cluster(ctx, ask)
    except Unreachable as error:
        if has_waiting_nodes(error.__cause__):
            raise
        here = [n.data_path for n in file.nodes if n.data_dir and os.path.isdir(n.data_dir)] if file else []
        here = here or list(filter(None, [ctx.target.origin.data_dir]))
        where = [word for path in here or [UNKNOWN_DIR] for word in ("--data-dir", path)]
        place = "" if here else f", with its data directory in place of {UNKNOWN_DIR}"
        error.next_step = advise(f"see why, on the machine of a node{place}", "doctor", *where)
        raise
    _report(ctx, facts.view, diagnose(facts), headline(facts.view))


def _unstopped(ctx: CommandContext, cluster_file: str | None) -> list[str]:
    """Return the addresses of replaced nodes, from the deployment beside the cluster file or the CA."""
    beside = cluster_file or ctx.authority
    try:
        return [place.address for place in load_state(Path(beside)).unstopped] if beside else []
    except UsageError as error:
        ctx.output.warn(f"warning: {error.what}: {error.why}")
        return []


def _report(ctx: CommandContext, view: View | None, findings: Sequence[Finding], where: str) -> None:
    """Print the findings, with commands that talk to the same cluster as this one. Raises the error for the worst.

    For people, notes alone go to standard error: nothing is wrong, and standard output stays silent.
    """
    ready = [finding.completed(ctx.complete) for finding in findings]
    if ctx.output.is_terminal_table and ctx.output.format == "table":
        ready = merge_shared(ready)
    if worst(ready) not in (None, Severity.NOTE):
        error, width = _error(ctx, view, ready, where), terminal_width(sys.stdout)
        height = _lines_above(ctx, error, width) if width and ctx.output.format == "table" else None
        ctx.output.emit(findings_report(view, ready, width, height))
        raise error
    if ctx.output.format not in ("table", "wide"):
        ctx.output.emit(findings_report(view, ready))
        return
    for found in ready:
        note(*_note_lines(found))
    if sys.stderr.isatty():
        note(f"no problems found {where}" if view is None else f"{where}; no problems found")


def _note_lines(found: Finding) -> list[str]:
    """Return a note without its evidence."""
    steps = found.next_lines
    if found.next or (len(steps) == 1 and steps[0].command and not found.per_member):
        return ["note: " + advise_shell(found.text, found.next or steps[0].command)]
    lines = [f"note: {found.text}", *(f"  - {line}" for line in found.per_member)]
    for step in steps:
        lines.append(Advice(f"  {step.label}", ShellCommand(step.command)) if step.command else f"  {step.label}")
    return lines


def _lines_above(ctx: CommandContext, error: CommandError, width: int) -> int:
    """Return how many lines of the terminal stay visible above the error and the shell's next prompt."""
    printed = type(error)(error.what, error.why, completed(error.next_step, ctx.complete))
    return shutil.get_terminal_size().lines - screen_lines(wrap_error(printed, width), width) - 1


def _error(ctx: CommandContext, view: View | None, findings: Sequence[Finding], where: str) -> CommandError:
    """Return the error for the most severe finding."""
    what = f"the check did not pass: {count_findings(findings)}"
    advice = "follow the advice of the first finding, then check again: " + ctx.command_line()
    if view is None or view.can_commit:
        if view is not None and view.health == HEALTHY:
            where = "all members are up, but something else needs attention"
        return ConditionFalse(what, where, advice)
    # The code is E_NO_LEADER also if a node leads.
    if view.leader is not None:
        what += f"; {view.leader.node_name} is the leader, but has no quorum"
    elif view.unreachable_leader:
        what += f"; {view.without_leader}"
    return NoLeaderError(what, where, advice)
