"""raftctl snapshot list and trigger: the snapshots that the nodes keep."""

from typing import Annotated, Final

from raftctl.cli.command import command
from raftctl.cli.context import CommandContext
from raftctl.cluster.connection import Cluster
from raftctl.cluster.fetch import ROUND_S, fetch_view
from raftctl.cluster.view import Member, View
from raftctl.output.progress import reported
from raftctl.output.report import Report, table_rows
from raftctl.output.text import escape_text
from raftctl.snapshots.barrier import (
    Barrier,
    barrier_of,
    longest_log,
    may_miss,
    retake_if_stale,
    take_snapshot,
    view_after_election,
    why_not_led,
)
from raftctl.snapshots.nodes import (
    COLUMNS,
    MemberLost,
    SnapshotUnavailable,
    ask_watched,
    choose,
    every_answer,
    furthest_member,
    missing_answer,
    snapshot_from_any_member,
    snapshot_record,
    view_with_time_left,
)
from raftnode.cli_common.advice import advise, raftctl
from raftnode.cli_common.errors import CommandError, UnknownOutcomeError, Unreachable, UsageError
from raftnode.cli_common.interrupts import tell_if_interrupted
from raftnode.command_line.command import Opt
from raftnode.wire.client import ListSnapshots, SnapshotTaken, TriggerSnapshot


@command("snapshot list", connects=True, from_bundle=True)
def list_snapshots(
    ctx: CommandContext,
    *,
    node: Annotated[tuple[str, ...], Opt("--node", "Only this member's snapshots; may be repeated.", "MEMBER")] = (),
) -> None:
    """List the snapshots that the members keep, newest first.

    Example: raftctl snapshot list -o wide
    """
    with ctx.cluster() as cluster:
        view = fetch_view(cluster, ROUND_S)
        chosen = choose(view, node, all_=not node)
        asked = cluster.ask([m.route for m in chosen], ListSnapshots(0), cluster.deadline)
        reasons = {m.id: m.absence for m in view.members if m not in chosen}
        if not node and not cluster.is_recorded and asked.answers:
            # A member may have stopped since it gave its status.
            reasons |= {m.id: m.absence for m in chosen if m.route in asked.failures}
            reasons |= {m.id: f"{m.name}: {asked.failed[m.route].message}" for m in chosen if m.route in asked.failed}
            chosen = [m for m in chosen if m.id not in reasons]
        found = every_answer(chosen, asked)
    view.warn_if_stale(ctx.output.warn)
    snapshots = [snapshot_record(m.name, s) for m in chosen for s in found[m.route].snapshots]
    for member in view.members:
        if not node and member.id in reasons:
            ctx.output.warn(f"{reasons[member.id]}: its snapshots are not listed")
    ctx.output.emit(
        Report(
            "snapshot.list",
            {"snapshots": snapshots},
            columns=COLUMNS,
            rows=table_rows(COLUMNS, snapshots),
            items="snapshots",
            item_schema="snapshot",
            names=[f"{s['node']}:{s['index']}" for s in snapshots],
        )
    )


LIST: Final = raftctl("snapshot list")


@command("snapshot trigger", connects=True, timeout=60.0)
def trigger(
    ctx: CommandContext,
    *,
    node: Annotated[
        tuple[str, ...],
        Opt(
            "--node",
            "Take it on this member; may be repeated. By default, the leader takes it if there is one.",
            "MEMBER",
        ),
    ] = (),
    all_: Annotated[bool, Opt("--all", "Take one on every member that is up.")] = False,
    dry_run: Annotated[bool, Opt("--dry-run", "Show where a snapshot would be taken, and take none.")] = False,
) -> None:
    """Take a snapshot now, and return when it is durable. If the last one is up to date, it reports `changed: false`.

    The snapshot has every acknowledged write, or a warning says what may be missing. If the leader cannot take one, the
    most up-to-date other member does. With --all or --node, the exit code is 7 if a member that failed may still take a
    snapshot.

    Example: raftctl snapshot trigger --node n2
    """
    if node and all_:
        raise UsageError(
            "--all and --node cannot be used together", "--all means every member that is up", "use only one of them"
        )
    with ctx.cluster() as cluster:
        cluster.deadline = ctx.patience()
        view = view_after_election(cluster) if node or all_ else view_with_time_left(cluster)
        barrier = barrier_of(view)
        chosen = choose(view, node, all_=all_)
        if dry_run:
            _would_trigger(ctx, chosen)
            return
        names = ", ".join(m.name for m in chosen)
        left = (
            f"interrupted: {names} may still take a snapshot",
            "the request was sent, and a node finishes a snapshot that it has begun",
            "list the snapshots: " + LIST,
        )
        with tell_if_interrupted(lambda: left):
            if node or all_:
                taken, missing = _take(cluster, chosen, barrier)
            else:
                taken, missing = [_take_on_leader(ctx, cluster, view, chosen[0])], None
    for member, answer in taken:
        if barrier is None or not barrier.is_covered_by(answer.snapshot):
            did = "took" if answer.changed else "already had"
            lacks = may_miss(view, max(longest_log(*view.members) - answer.snapshot.index, 0))
            ctx.output.warn(f"{why_not_led(view)}{member.name} {did} the snapshot, and {lacks}")
    for member in view.members:
        if all_ and member not in chosen:
            ctx.output.warn(f"{member.absence}: it is skipped")
    records = [{**snapshot_record(m.name, a.snapshot), "changed": a.changed} for m, a in taken]
    ctx.output.emit(
        Report(
            "snapshot.trigger",
            *ctx.changed(any(a.changed for _, a in taken), snapshots=records),
            COLUMNS,
            table_rows(COLUMNS, records),
            names=[f"{m.name}:{a.snapshot.index}" for m, a in taken],
        )
    )
    if missing is not None:
        raise missing


def _take_on_leader(ctx: CommandContext, cluster: Cluster, view: View, leader: Member) -> tuple[Member, SnapshotTaken]:
    """Return the answer of the leader, or of the member that replaces it. Raises the errors of `_take`."""

    def take(member: Member) -> SnapshotTaken:
        return take_snapshot(cluster, member, barrier_of(view))

    try:
        return snapshot_from_any_member(ctx, cluster, leader, take)
    except Unreachable as error:
        unknown = _unknown(leader, error.why, LIST)
        if (other := furthest_member(view, {leader.id})) is not None:
            unknown.next_step += advise("; or have another member take one", "snapshot trigger --node", other.name)
        raise unknown from error


def _unknown(member: Member, why: str, look: str) -> UnknownOutcomeError:
    return UnknownOutcomeError(
        f"{member.name} may have taken a snapshot, or may still take one: no response arrived",
        f"last known: {why}",
        "list the snapshots: " + look + "; repeating the command is safe",
    )


def _take(
    cluster: Cluster, chosen: list[Member], barrier: Barrier | None
) -> tuple[list[tuple[Member, SnapshotTaken]], CommandError | None]:
    """Return the answers, and the error for the members that gave none or stayed behind; None if all did well.

    Raises that error if there is no answer.
    """
    with reported(f"taking a snapshot on {', '.join(m.name for m in chosen)}") as report:
        found, _ = ask_watched(cluster, [m.route for m in chosen], TriggerSnapshot(0), report)
    errors: list[CommandError] = []
    for member in chosen:
        failure = found.failures.get(member.route)
        if failure is not None and failure.sent:
            errors.append(_unknown(member, str(failure), raftctl("snapshot list --node", member.name)))
        elif (error := missing_answer(member, found)) is not None:
            errors.append(error)
        else:
            try:
                found.answers[member.route] = retake_if_stale(cluster, member, barrier, found.answers[member.route])
            except MemberLost as lost:
                errors.append(_unknown(member, lost.why, raftctl("snapshot list --node", member.name)))
            except SnapshotUnavailable as cause:
                errors.append(cause.error)
    # An unknown outcome decides the exit code, because the other codes mean that nothing was done.
    errors.sort(key=lambda error: not isinstance(error, UnknownOutcomeError))
    if errors:
        errors[0].details = [f"{error.what}: {error.why}" for error in errors[1:]]
    taken = [(m, found.answers[m.route]) for m in chosen if m.route in found.answers]
    if not taken:
        raise errors[0]
    return taken, errors[0] if errors else None


def _would_trigger(ctx: CommandContext, chosen: list[Member]) -> None:
    """Say which members have applied something since their newest snapshot. Raises Unreachable."""
    found = []
    for member in chosen:
        status = member.status
        if status is None:
            raise member.unreachable(f"it is {member.condition}")
        found.append((member.name, status.applied_index, status.applied_index > status.snapshot_index))
    names = [name for name, _, changes in found if changes]
    would = f"would take a snapshot on: {', '.join(map(escape_text, names)) or 'no member'}"
    record, line = ctx.changed(bool(names), would=would)
    record["snapshots"] = [{"node": n, "index": i, "would_change": c} for n, i, c in found]
    ctx.output.emit(Report("snapshot.trigger", record, line, names=names))
