"""raftctl snapshot list, trigger, inspect and verify: the snapshots that the nodes keep, and what is in a file."""

from typing import Annotated, Any, Final

from raftctl.cli.command import Arg, Opt, command
from raftctl.cli.context import CommandContext
from raftctl.cli.options import DATA_DIR
from raftctl.cluster.connection import Cluster
from raftctl.cluster.fetch import ROUND_S, fetch_view
from raftctl.cluster.view import Member, View
from raftctl.offline.data_dir import members_record
from raftctl.offline.snapshot_contents import Contents, Weight
from raftctl.output.progress import reported
from raftctl.output.report import Column, Report, table_rows
from raftctl.output.text import bytes_field, escape_key, escape_text, format_bytes, shown_time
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
from raftctl.snapshots.files import head_record, read_snapshot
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
from raftnode.wire.client import ListSnapshots, SnapshotTaken, TriggerSnapshot
from raftnode.wire.counted import counted

FILE: Final = Arg("SNAPSHOT", "A snapshot file, from snapshot save or from a data directory; - reads standard input.")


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

    As in `snapshot save`, the snapshot has every acknowledged write, or a warning says what may be missing. If the
    leader cannot take one, the most up-to-date other member does. With --all or --node, an error names the members that
    failed or stayed behind; the exit code is 7 if one of them may still take a snapshot.

    Without --timeout, the command waits while the snapshot advances.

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


@command("snapshot inspect")
def inspect(
    ctx: CommandContext,
    file: Annotated[str | None, FILE] = None,
    *,
    data_dir: Annotated[str | None, DATA_DIR] = None,
    depth: Annotated[int, Opt("--depth", "How many parts of a key make its prefix.", "N")] = 1,
    separator: Annotated[str, Opt("--separator", "The text that separates the parts of a key.", "TEXT")] = "/",
    limit: Annotated[int, Opt("-n/--limit", "Show the N largest prefixes, and one row for the rest.", "N")] = 50,
) -> None:
    """Show what a snapshot contains: index, term, members, counts of keys and sessions, and sizes by key prefix.

    With --data-dir, it reads the newest snapshot there. If the snapshot is damaged, the exit code is 3. The prefix of a
    key ends with its N-th separator, or with its last one if it has fewer.

    Example: raftctl snapshot inspect backup.snap --depth 2
    """
    if not separator:
        raise UsageError("--separator cannot be empty", "keys cannot be split on an empty string", "omit it to use '/'")
    stored, sha256, contents = read_snapshot(ctx, file, data_dir, depth=depth, separator=separator)
    heaviest = sorted(contents.prefixes.items(), key=lambda item: (-item[1].total_bytes, item[0]))
    others = Weight()
    for _, weight in heaviest[limit:]:
        others.add(weight)
    record = {
        **head_record(stored),
        "sha256": sha256,
        "configuration": members_record(stored.configuration),
        "revision": contents.revision,
        "keys": contents.total.keys,
        "key_bytes": contents.total.key_bytes,
        "value_bytes": contents.total.value_bytes,
        "expiring": contents.expiring,
        "leases": contents.leases,
        "leased": contents.leased,
        "level": contents.level,
        "sessions": contents.sessions,
        "results": contents.results,
        "result_bytes": contents.result_bytes,
        "prefixes": [{**bytes_field("prefix", p), **_weight_record(w)} for p, w in heaviest[:limit]],
        "others": {"prefixes": len(heaviest[limit:]), **_weight_record(others)},
    }
    if contents.machine is not None:
        record["machine"] = _machine_record(contents)
        ctx.output.emit(Report("snapshot.inspect", record, _title(record, _machine_text(contents))))
        return
    rows = [[escape_key(p) or "(no prefix)", *_weight_row(w)] for p, w in heaviest[:limit]]
    if heaviest[limit:]:
        rows.append([f"({len(heaviest[limit:])} others)", *_weight_row(others)])
    expiring = f" ({contents.expiring} with a TTL)" if contents.expiring else ""
    if contents.leases:
        expiring += f", {counted(contents.leases, 'lease')} with {counted(contents.leased, 'key')}"
    ctx.output.emit(
        Report(
            "snapshot.inspect",
            record,
            _title(record, f"{counted(contents.total.keys, 'key')}{expiring}, revision {contents.revision}"),
            [Column(c) for c in ("PREFIX", "KEYS", "BYTES", "KEY BYTES", "VALUE BYTES")],
            [*rows, ["(all)", *_weight_row(contents.total)]],
            names=[escape_key(p) for p, _ in heaviest[:limit]],
        )
    )


def _machine_record(contents: Contents) -> dict[str, Any]:
    assert contents.machine is not None, "the snapshot is that of an embedded machine"
    return {"name": contents.machine.name, "version": contents.machine.version or None, "bytes": contents.state_bytes}


def _machine_text(contents: Contents) -> str:
    return f"machine {contents.machine} with {format_bytes(contents.state_bytes)} of state"


def _title(record: dict[str, Any], state: str) -> str:
    voters = ", ".join(
        f"{m['name'] or m['id']} at {m['address']}" if m["address"] else str(m["id"])
        for m in record["configuration"]["voters"]
    )
    return "\n".join(
        (
            f"snapshot {escape_text(record['file'])}",
            f"  index      {record['index']}, term {record['term']}, taken {shown_time(record['created_at'])}",
            f"  cluster    {escape_text(record['cluster_id'] or 'not recorded')}; voters {escape_text(voters)}",
            f"  size       {format_bytes(record['size_bytes'])} ({record['size_bytes']} bytes), format "
            f"{record['format_version']}",
            f"  contents   {state}, {counted(record['sessions'], 'session')}",
        )
    )


def _weight_record(weight: Weight) -> dict[str, int]:
    return {
        "keys": weight.keys,
        "bytes": weight.total_bytes,
        "key_bytes": weight.key_bytes,
        "value_bytes": weight.value_bytes,
    }


def _weight_row(weight: Weight) -> list[str]:
    return [str(weight.keys), str(weight.total_bytes), str(weight.key_bytes), str(weight.value_bytes)]


@command("snapshot verify")
def verify(ctx: CommandContext, file: Annotated[str, FILE]) -> None:
    """Read all of a snapshot file and check that it is intact. If it is damaged, the exit code is 3.

    It reads the disk, not the page cache, and reports the damage's offset. The SHA-256 matches sha256sum(1).

    Example: raftctl snapshot verify backup.snap
      ssh backup1 cat demo.snap | raftctl snapshot verify -
    """
    stored, sha256, contents = read_snapshot(ctx, file, uncached=True)
    record = {
        "ok": True,
        **head_record(stored),
        "sha256": sha256,
        "keys": contents.total.keys,
        **({"machine": _machine_record(contents)} if contents.machine else {}),
        "sessions": contents.sessions,
    }
    state = _machine_text(contents) if contents.machine else counted(contents.total.keys, "key")
    ctx.output.emit(
        Report(
            "snapshot.verify",
            record,
            f"{escape_text(file)}  whole: index {record['index']}, term {record['term']}, "
            f"{format_bytes(record['size_bytes'])}, {state}\nsha256 {sha256}",
            names=["whole"],
        )
    )
