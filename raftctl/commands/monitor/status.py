"""raftctl status: the main view.

Once the leader and a majority have answered, the command waits only briefly for silent nodes.
"""

from collections.abc import Callable
from typing import Annotated, NamedTuple

from raftctl.cli.command import command
from raftctl.cli.context import CommandContext
from raftctl.cli.options import WATCH, names_cluster_file, refuse_duration_as_member
from raftctl.cli.reconnect import repeat
from raftctl.cluster.access import KnownAccess, access_problems, look_at_access
from raftctl.cluster.certificates import client_problems, inherited_problem
from raftctl.cluster.gateway_summary import gateways_of, with_gateways
from raftctl.cluster.health import view_of
from raftctl.cluster.problems import Problem
from raftctl.cluster.quota import quota_problems
from raftctl.cluster.split import split_problem
from raftctl.cluster.status_report import status_report
from raftctl.cluster.view import DOWN, HEALTHY, View
from raftctl.cluster.waiting import outsider_problems
from raftctl.output.output import note
from raftctl.output.report import Report
from raftnode.cli_common.advice import advise
from raftnode.cli_common.errors import CommandError
from raftnode.command_line.command import Arg
lazy from raftctl.cli.named_file import asking_advice
lazy from raftctl.cluster.gateway_health import Gateway, gateway_problems
lazy from raftctl.commands.monitor.live_screen import draw_live
lazy from raftctl.commands.monitor.member import show_member
lazy from raftctl.diagnosis.remedies import ask_remedies


@command("status", connects=True, from_bundle=True, timeout=2.0)
def status(
    ctx: CommandContext,
    member: Annotated[str | None, Arg("MEMBER", "Show only this member, in detail: its name, id or address.")] = None,
    *,
    watch: Annotated[float | None, WATCH] = None,
) -> None:
    """Show the cluster's health, its leader, and each member's lag.

    A member is up only if it answered the leader after this command began, and can store an entry now. For a silent
    node, COMMIT is the last entry that the leader knows to be in its log. SEEN is the time since its last contact with
    the leader. An unknown number is `-`.

    The command succeeds if any node with data answers; for a verdict, use `cluster health` or `wait`. If the
    endpoints could mean either of two clusters, the exit code is 2.

    --watch shows the screen of `raftctl top`, or JSON lines in a pipe.

    With MEMBER, it shows that member's figures, the findings of `doctor` about it or about the whole cluster, and its
    last events. If the member does not answer, it shows what the others know. A round trip is `idle` if the member has
    sent nothing there for 10 seconds, as between followers. On a terminal, findings and events are shortened to fit.
    -o wide shows the findings in full, and routine events too. The JSON has `member`, `findings` and `events`.

    A member counts as up in these states:

    - healthy: It is up to date.
    - lagging: It is more than 1000 entries behind.
    - electing: It is looking for a leader.
    - unreachable: It does not answer this command, but may be running.

    For a member that is `healthy` in JSON, the table may show drained, joining, no-leader, snapshot-failed or damaged.
    Do not restart a damaged member until it has healed its files. A joining member runs the boot line, and has not had
    its vote yet, or is an observer without the data. In JSON, it has `joining`, with a `state` and a `reason`.

    A member does not count as up in these states:

    - down: It does not answer at its address. It may have exited, be hung or partitioned, or listen elsewhere.
    - starting: It answers, but has not answered the leader since it started a moment ago.
    - isolated: It answers, but not the leader.
    - full: Its disk is full, so it stores no entries.
    - catching-up: It lacks entries that are older than an election timeout, so it could not store a new one in time.
    - stuck: It answers the leader, but has acknowledged no entry for three election timeouts.
    - lost-log: Its log ends before an entry that it had acknowledged. Let it join again as a new member.
    - rejected: The other members refuse it, because it was wiped or replaced. Let it join again as a new member.
    - foreign: Another cluster answers at its address.
    - waiting: A node without data answers at its address. In JSON, it is down or rejected, and has `waiting`.

    Problems go to standard error. The cluster is also degraded if a node is joining, has damaged files, cannot take
    snapshots, has rejected new settings or TLS files, or has a certificate that expires within 14 days (30 for its CA).
    There is only a warning for an expiring client certificate, for data that takes 80% of the quota, and for an etcd
    gateway that does not serve.

    In JSON, `quota` has `data_bytes`, `quota_bytes`, `exceeded`, and the `member` with the smallest quota. Each of
    `gateways` has a `state`: healthy, unhealthy, down, unreachable or unknown. A gateway is unknown if it was not
    asked, or if its member runs, but neither its URL nor that member's own address can be reached from here.

    A member has `drained`, and if it answers, `snapshot_failure`, `damaged_files` (the reason for each path),
    `reload_failures` (why it still uses old settings or files), and `tls`, which has the fields of TlsStatus except
    `renew_at`, with null for an empty string. See STATUS REQUESTS in raftnode-protocol(7).

    `waiting` lists the nodes without data that are not members, with their `reason` and `advice`. `clusters` is empty
    unless several clusters have this name; it then has the `members` and the `last_log_index` of each, from the node at
    `address`. `leader` is null if that node does not lead.

    Example: raftctl status n2
      raftctl status --watch=5s
    """
    refuse_duration_as_member("status", member, watch)
    for_file = _file_advice(ctx, member)
    if for_file and watch is not None:
        # A watch waits for silent nodes, so it may never fail.
        ctx.note(f"looking for the member {member}; " + for_file)
    try:
        _show_status(ctx, member, watch)
    except CommandError as error:
        error.next_step = for_file or error.next_step
        raise


def _file_advice(ctx: CommandContext, member: str | None) -> str:
    """Return the advice for a cluster file in the place of MEMBER, or "". A member may have the same name."""
    if not member or not names_cluster_file(member):
        return ""

    return asking_advice(ctx, member, member=None)


def _show_status(ctx: CommandContext, member: str | None, watch: float | None) -> None:
    if watch is not None and (screen := ctx.output.screen()) is not None:
        draw_live(ctx, screen, watch, member)
    elif member is not None:
        show_member(ctx, member, watch)
    elif watch is None:
        show(ctx, fetch(ctx), ctx.output.emit)
    else:
        repeat(ctx, watch, lambda: show(ctx, fetch(ctx), ctx.output.emit_again))


class Fetched(NamedTuple):
    """What `status` has found."""

    view: View
    gateways: list["Gateway"]  # noqa: UP037
    access: KnownAccess
    report: Report


def fetch(ctx: CommandContext) -> Fetched:
    """Ask every node and gateway. Raises Unreachable."""
    with ctx.cluster() as cluster:
        statuses, asked = cluster.statuses()
        view = view_of(statuses, asked, cluster.now)
        has_warnings = ctx.output.format in ("table", "wide")
        access = look_at_access(cluster, view, ctx.authority) if has_warnings else KnownAccess()
    members = {m.id for m in view.members}
    for status in statuses:
        if view.leader is not None and not view.rivals and status.node_id not in members:
            ctx.note(
                advise(f"warning: {status.node_name} was removed from the cluster, but is still running; see", "doctor")
            )
    gateways = gateways_of(cluster, view)
    return Fetched(view, gateways, access, with_gateways(status_report(view, asked.reasons), gateways))


def show(ctx: CommandContext, fetched: Fetched, emit: Callable[[Report], None]) -> None:
    """Print the report; after a table, standard error says why the cluster is not healthy."""
    view, gateways, access, report = fetched
    emit(report)
    if ctx.output.format in ("table", "wide"):
        statuses = [member.status for member in view.members if member.status is not None]
        warnings = access_problems(view, gateways, access)
        warnings += [*outsider_problems(view.waiting), *quota_problems(view)]
        if view.reasons or warnings:
            _explain(ctx, view, warnings)
        if view.sides and view.health == HEALTHY:
            note("warning: " + split_problem(view.sides).text)
        if warning := inherited_problem(statuses):
            note(f"warning: {warning}")
        for problem in client_problems(statuses, ctx.now, (end for each in gateways for end in each.ending)):
            if problem.subject != ctx.owner:
                ctx.note("warning: " + problem.text)
        if gateways:
            for problem in gateway_problems(gateways):
                ctx.note("warning: " + problem.text)


def _explain(ctx: CommandContext, view: View, warnings: list[Problem]) -> None:
    """Print why the cluster is not healthy, with the remedies in the form for this cluster."""
    remedies = ask_remedies(ctx, view, (*view.problems, *warnings))
    for reason in view._replace(problems=tuple(map(remedies.adapt, view.problems))).reasons:
        note("reason: " + reason)
    start = remedies.start_all()
    down = [member for member in view.members if member.state == DOWN]
    if start is not None and any(member.has_run for member in down):
        ctx.note(advise("see why", "doctor") + start.advice("; or start any stopped nodes"))
    elif any(not member.has_run for member in down):
        ctx.note(advise("see what to do", "doctor"))
    for warning in warnings:
        ctx.note("warning: " + remedies.adapt(warning).text)
