"""raftctl snapshot save: copy a node's snapshot into a file, completely or not at all.

A backup is complete if it covers the barrier of `raftctl.snapshots.barrier`. Only --from and --existing allow another
one. Its `entries_missing` is from the longest log that answers, and may include uncommitted entries.
"""

import os
import time
from collections.abc import Callable, Iterator
from functools import partial
from itertools import chain
from typing import Annotated, Final, NamedTuple

from raftctl.cli.command import command
from raftctl.cli.context import CommandContext
from raftctl.cli.options import FILE_MODE, REPLACE_FILE
from raftctl.cluster.connection import Cluster
from raftctl.cluster.fetch import ROUND_S, fetch_view
from raftctl.cluster.view import Member, View, find_one_member
from raftctl.local.atomic_write import check_target, destination, is_special, is_standard_output, refuse_terminal
from raftctl.log.moment import ALL, AT, COMMITTED, require_one
from raftctl.offline.revocations import Gathered
from raftctl.output.report import Report
from raftctl.output.text import escape_text, format_bytes
from raftctl.snapshots.barrier import (
    Barrier,
    barrier_of,
    longest_log,
    may_miss,
    take_snapshot,
    view_after_election,
    view_with_barrier,
    why_not_led,
)
from raftctl.snapshots.download import checked, read_pieces
from raftctl.snapshots.nodes import (
    MemberLost,
    SnapshotUnavailable,
    ask_member,
    first_member,
    snapshot_from_any_member,
    view_with_time_left,
)
from raftctl.snapshots.revocations import from_cluster, from_member, warn_of_gaps
from raftctl.store.revisions import REVISION
from raftnode.cli_common.advice import advise, join
from raftnode.cli_common.errors import (
    CommandError,
    NoLeaderError,
    NotFound,
    Unreachable,
    UsageError,
)
from raftnode.cli_common.founders import awaits_founders, unmet_founders
from raftnode.client.connections.member_address import forwarding_advice
from raftnode.client.deadline import Deadline
from raftnode.command_line.command import Arg, Opt
from raftnode.storage.snapshot_file import BlockReader, with_revocations
from raftnode.wire.client import (
    GetLog,
    ListSnapshots,
    ReadSnapshot,
    SnapshotInfo,
    SnapshotPiece,
)
lazy from raftctl.log.rebuilt_snapshot import save_offline, save_past
lazy from raftctl.snapshots.rotation import Backups

CONFIRM_S: Final = 5.0
NO_ENTRY: Final = 2**62
"""An index that no log reaches."""
KEEP: Final = (1, 1_000_000)


class _Copy(NamedTuple):
    """What was written: a member's snapshot, and the revocations. The size and the SHA-256 cover both."""

    snapshot: SnapshotInfo
    gathered: Gathered
    size_bytes: int
    sha256: str


class _Saved(NamedTuple):
    """A complete backup."""

    file: str
    member: str
    copy: _Copy
    is_complete: bool
    entries_missing: int = 0
    warning: str = ""


@command("snapshot save", connects=True, timeout=60.0)
def save(
    ctx: CommandContext,
    file: Annotated[str | None, Arg("FILE", "The file to write; - is standard output.")] = None,
    *,
    to: Annotated[str | None, Opt("--to", "Write a file CLUSTER-TIME.snap into this directory instead.", "DIR")] = None,
    keep: Annotated[
        int | None,
        Opt("--keep", "With --to: keep the newest N backups there, remove older ones.", "N", bounds=KEEP),
    ] = None,
    from_: Annotated[
        str | None, Opt("--from", "Take it from this member.", "MEMBER", default_text="the leader")
    ] = None,
    existing: Annotated[
        bool, Opt("--existing", "Save the newest existing snapshot instead of taking a new one.")
    ] = False,
    at: Annotated[str | None, AT] = None,
    revision: Annotated[int | None, REVISION] = None,
    data_dir: Annotated[
        str | None,
        Opt("--data-dir", "Build it from this data directory instead of asking a node; it may be in use.", "DIR"),
    ] = None,
    entries: Annotated[
        str | None,
        Opt("--entries", "With --data-dir: which entries.", "WHICH", (COMMITTED, ALL), default_text=ALL),
    ] = None,
    accept_damage: Annotated[
        bool, Opt("--accept-damage", "With --data-dir: save the part that is not damaged.", minor=True)
    ] = False,
    revocations_from: Annotated[
        tuple[str, ...],
        Opt("--revocations-from", "With --data-dir: also take this directory's. May be repeated.", "DIR", minor=True),
    ] = (),
    force: Annotated[bool, REPLACE_FILE] = False,
    mode: Annotated[str | None, FILE_MODE] = None,
    dry_run: Annotated[bool, Opt("--dry-run", "Show what would be saved, and save nothing.")] = False,
) -> None:
    """Save a backup of the cluster's state, for snapshot restore.

    The backup has every write that was acknowledged before the command began. Without a leader, the command fails. If
    the member named by --from does not catch up with the leader, the exit code is 4.

    Two options accept a backup that may lack such writes. Its report then has `complete: false`, and `entries_missing`
    counts the later entries of the members that answer:

    - --from: Without a leader, save what this member has applied. --keep then removes nothing.
    - --existing: Save an earlier snapshot, by default from the member that has the newest.

    With --timeout, each member has that long to take the snapshot, and then to send each piece. Without --from, another
    member takes over if one fails or runs out of time. The copy resumes after a broken connection, but a copy into a
    pipe cannot switch members.

    The backup also has the cluster's present revocations, and those in the node's access.toml. A restore keeps them.

    FILE appears only when it is on disk and verified. The report, with the index, term, size and SHA-256, goes to
    standard error if FILE is -.

    With - and >FILE, run `umask 077` first, so that other users cannot read the backup.

    --keep counts and removes only regular files named CLUSTER-TIME.snap (in UTC) with an intact snapshot of this
    cluster. It never removes the backup with the most entries, because a newer one from a lagging member may lack
    acknowledged writes. See SCHEDULED BACKUPS in raft-operations(7).

    --keep removes backups in the order of their names, so one that was saved while the clock was behind goes early. But
    a backup with a later name and fewer entries than the new one goes first, because its clock was ahead.

    Simultaneous commands may remove each other's backups, but never the last by name of those with the most entries.

    With --at or --revision, the backup has that earlier state, and the report has its `revision` and `ts`. See READ AN
    EARLIER STATE in raft-operations(7).

    With --data-dir, the backup is built from the directory's snapshot and log, which stay unchanged. The files do not
    always show whether an entry is committed, so --entries chooses:

    - all: The whole log: every acknowledged write in it, but perhaps also writes that were never acknowledged.
    - committed: Only entries that are certainly committed. Acknowledged writes from the last second may be missing.

    Example: raftctl snapshot save backup.snap
      raftctl snapshot save --to /srv/backups --keep 14
      raftctl snapshot save n1.snap --data-dir demo/data/n1
    """
    _check_words(file, to, keep, data_dir, force=force)
    if file is not None:
        _check_file(ctx, file, is_offline=data_dir is not None, force=force, dry_run=dry_run)
    _refuse(
        data_dir is not None and (from_ is not None or existing),
        "--data-dir cannot be used with --from or --existing",
        "the snapshot is read from the directory, not from a node",
    )
    _refuse(
        data_dir is None and (entries is not None or accept_damage),
        "--entries and --accept-damage need --data-dir",
        "a running node chooses the entries",
    )
    if revocations_from and data_dir is None:
        raise UsageError("--revocations-from needs --data-dir", "running nodes give their revocations", "leave it out")
    entries = entries or ALL
    if at is not None or revision is not None:
        require_one(at=at, revision=revision, existing=existing or None)
        what = "an earlier state cannot be saved with --to or --accept-damage"
        _refuse(to is not None or accept_damage, what, "these options save the newest state")
        assert file is not None, "without --to there is a FILE"
        save_past(
            ctx,
            file,
            at,
            revision,
            member=from_,
            data_dir=data_dir,
            revocations_from=revocations_from,
            entries=entries,
            replace=force,
            mode=mode,
            dry_run=dry_run,
        )
        return
    if data_dir is not None:
        assert file is not None, "--to was refused with --data-dir"
        save_offline(
            ctx,
            file,
            data_dir,
            entries,
            revocations_from,
            accept_damage=accept_damage,
            replace=force,
            mode=mode,
            dry_run=dry_run,
        )
        return
    _save_present(ctx, file, to, keep, from_, existing=existing, force=force, mode=mode, dry_run=dry_run)


def _save_present(
    ctx: CommandContext,
    file: str | None,
    to: str | None,
    keep: int | None,
    from_: str | None,
    *,
    existing: bool,
    force: bool,
    mode: str | None,
    dry_run: bool,
) -> None:
    """Copy a member's snapshot. The arguments are those of the command."""
    with ctx.cluster() as cluster:
        if from_ is not None:
            view = view_after_election(cluster)
        else:
            view = view_with_time_left(cluster) if existing else view_with_barrier(cluster)
        barrier = barrier_of(view)
        member = first_member(view, existing=existing) if from_ is None else find_one_member(view, from_)
        if barrier is None and from_ is None and not existing:
            raise _no_leader(ctx, view, member)
        backups = None if to is None else Backups.of(view, to, keep)
        if backups is not None:
            file = backups.new_file(time.time())
            check_target(file, replace=False)
        assert file is not None, "without --to there is a FILE"
        target = _Target(file, replace=force, mode=mode, shared=backups is not None)
        if dry_run:
            if backups is not None and barrier is None and not existing:
                backups = backups.keeping_all()
            would_save = partial(_would_save, ctx, cluster, file=file, backups=backups, existing=existing)
            _from_any_member(ctx, cluster, member, would_save, existing=existing, only=from_ is not None)
            return
        save_from = partial(
            _save_from,
            ctx,
            cluster,
            shared=from_cluster(cluster, view),
            barrier=barrier,
            target=target,
            existing=existing,
            only=from_ is not None,
        )
        member, copy = _from_any_member(ctx, cluster, member, save_from, existing=existing, only=from_ is not None)
        snapshot = copy.snapshot
        if target.is_file:
            _confirm(ctx, cluster, member, snapshot)
        if barrier is not None and barrier.is_covered_by(snapshot):
            saved = _Saved(file, member.name, copy, True)
        else:
            missing, warning = _missing_entries(member, snapshot.index, view, _view_after(ctx, cluster))
            saved = _Saved(file, member.name, copy, False, missing, warning)
    if backups is not None and not saved.is_complete and not existing:
        # During an outage, copies of a stale state would displace the good backups.
        backups = backups.keeping_all()
    _finish(ctx, saved, backups)


def _no_leader(ctx: CommandContext, view: View, best: Member) -> NoLeaderError:
    """Return the error for a backup that no leader confirms. `best` has the most entries of the members that answer."""
    step: str = advise("check which nodes are up", "status")
    for member in view.members:
        if member.role == "leader" and member.is_unforwarded and member.up:
            step = forwarding_advice(member.address)
    step += _rescue_advice(ctx, best)
    if view.leader is not None and awaits_founders(view.leader):
        _, step = unmet_founders(view.leader)
    return NoLeaderError(
        f"{why_not_led(view)}a backup may lack acknowledged writes",
        join("; ", ["nothing was saved", *view.reasons]),
        step,
    )


def _rescue_advice(ctx: CommandContext, member: Member) -> str:
    advice = f"; or save what {member.name} has applied: " + ctx.command_line(from_=member.name, keep=None)
    if (status := member.status) is not None and not status.machine and status.last_log_index > status.applied_index:
        whole = "; its log has later entries, which may be acknowledged writes; to save those too, on its machine"
        return advice + advise(whole, "snapshot save FILE --data-dir DIR")
    return advice


def _check_file(ctx: CommandContext, file: str, *, is_offline: bool, force: bool, dry_run: bool) -> None:
    """Raise CommandError if FILE cannot be written. Call it before a snapshot is taken."""
    if not is_standard_output(file) and not is_offline and os.path.isdir(file):
        advice = "specify a file name, or let the command choose one: " + ctx.command_line(
            file=None, to=file, force=False
        )
        raise UsageError(f"cannot write {file}", "this is a directory", advice, code="E_FILE")
    check_target(file, replace=force)
    if not dry_run:
        refuse_terminal(file, "a snapshot")


def _finish(ctx: CommandContext, saved: _Saved, backups: Backups | None) -> None:
    """Remove old backups, and print the result. Raises CommandError after that if one could not be removed."""
    file, name, (snapshot, gathered, size_bytes, sha256), is_complete, missing, warning = saved
    (removed, exception), failure = (([], ""), None) if backups is None else backups.remove_old(file, snapshot.index)
    emit = ctx.output.emit_beside if is_standard_output(file) else ctx.output.emit
    record, line = ctx.changed(
        True,
        f"saved {escape_text(file)}: index {snapshot.index}, term {snapshot.term}, "
        f"{format_bytes(size_bytes)}, from {escape_text(name)}\nsha256 {sha256}"
        + "".join(f"\nremoved {escape_text(path)}" for path in removed),
        file=file,
        node=name,
        index=snapshot.index,
        term=snapshot.term,
        size_bytes=size_bytes,
        revocations=len(gathered.revocations),
        sha256=sha256,
        created_at=snapshot.created_at,
        complete=is_complete,
        entries_missing=missing,
    )
    if backups is not None:
        record["removed"] = removed
        if not os.path.exists(file):
            ctx.output.warn(f"{file} is already removed, probably by a simultaneous command with --keep")
    warn_of_gaps(ctx.output.warn, gathered)
    if warning:
        ctx.output.warn(warning)
    if exception:
        ctx.output.warn(f"kept {exception}")
    emit(Report("snapshot.save", record, line, names=[file]))
    if failure is not None:
        raise failure


def _missing_entries(source: Member, index: int, before: View, after: View | None) -> tuple[int, str]:
    """Return how many entries an incomplete copy that ends at `index` lacks, and the warning about them."""
    missing = max(longest_log(source, *(after or before).members) - index, 0)
    if after is None:
        return missing, f"{source.name} provided the snapshot, and entries may be missing: no member answers anymore"
    why = why_not_led(after) or why_not_led(before)
    return missing, f"{why}{source.name} provided the snapshot, and {may_miss(after, missing)}"


def _view_after(ctx: CommandContext, cluster: Cluster) -> View | None:
    """Return the cluster's view after the copy; None if no node gives its status."""
    cluster.deadline = Deadline(min(ctx.timeout, CONFIRM_S))
    try:
        return fetch_view(cluster, ROUND_S)
    except CommandError:
        return None


def _check_words(file: str | None, to: str | None, keep: int | None, data_dir: str | None, *, force: bool) -> None:
    if (file is None) == (to is None):
        raise UsageError(
            "pass either FILE or --to",
            "neither was given" if file is None else "both were given",
            advise("write", "snapshot save FILE") + advise(", or", "snapshot save --to DIR"),
        )
    if keep is not None and to is None:
        raise UsageError("--keep needs --to", "only files that --to created are removed", "pass --to DIR, not FILE")
    _refuse(
        to is not None and data_dir is not None,
        "--to cannot be used with --data-dir",
        "it is for backups of a live cluster",
    )
    _refuse(to is not None and force, "--to cannot be used with --force", "--to creates a new file each time")


class _Target(NamedTuple):
    """Where the backup goes. The fields are those of `destination`."""

    file: str
    replace: bool
    mode: str | None
    shared: bool

    @property
    def is_file(self) -> bool:
        """Whether it is a regular file: only there can a copy start again."""
        return not is_standard_output(self.file) and not is_special(self.file)


def _from_any_member[T](
    ctx: CommandContext, cluster: Cluster, member: Member, fetch: Callable[[Member], T], *, existing: bool, only: bool
) -> tuple[Member, T]:
    """Return the result of `fetch` for this member, or for another one if it cannot. `only`: the user named it."""
    if not only:
        return snapshot_from_any_member(ctx, cluster, member, fetch, each_s=ctx.timeout, existing=existing)
    other = "take it from another member: " + ctx.command_line(from_=None)
    try:
        return member, fetch(member)
    except MemberLost as error:
        error.next_step = f"{forwarding_advice(member.address)}; or " + other if member.is_unforwarded else other
        raise
    except SnapshotUnavailable as cause:
        is_full = cause.error.code == "E_NO_SPACE"
        if is_full:
            cause.error.what = f"{member.name} cannot provide a snapshot: {cause.error.what}"
        if is_full or isinstance(cause.error, Unreachable):
            cause.error.next_step = cause.error.next_step + "; or " + other
        raise cause.error from cause


def _save_from(
    ctx: CommandContext,
    cluster: Cluster,
    member: Member,
    *,
    shared: Gathered,
    barrier: Barrier | None,
    target: _Target,
    existing: bool,
    only: bool,
) -> _Copy:
    """Have a member take a snapshot, and copy it.

    Raises MemberLost, SnapshotUnavailable, CommandError.
    """
    index = term = 0
    if not existing:
        cluster.deadline = ctx.patience()
        taken = take_snapshot(cluster, member, barrier)
        index, term = taken.snapshot.index, taken.snapshot.term
        if not only and barrier is not None and not barrier.is_covered_by(taken.snapshot):
            what = f"{member.name} may lack acknowledged writes"
            why = "the cluster lost its leader before this member had caught up; nothing was saved"
            step = advise("check which nodes are up", "status") + _rescue_advice(ctx, member)
            raise SnapshotUnavailable(what, NoLeaderError(what, why, step))
    pieces = read_pieces(ctx, cluster, member, index, term, can_restart=target.is_file, only=only)
    first = next(pieces)
    cluster.deadline = Deadline(ctx.timeout)
    gathered = from_member(cluster, member, shared)
    rest = _backup_bytes(ctx, chain([first], pieces), member, gathered)
    # Do not open a pipe before there is something to write: until then, another member can give the snapshot.
    begin, size_bytes = next(rest), 0
    try:
        with destination(
            ctx.output, target.file, replace=target.replace, mode=target.mode, shared=target.shared
        ) as write:
            for data in chain([begin], rest):
                write(data)
                size_bytes += len(data)
    except SnapshotUnavailable as cause:
        if target.is_file:
            raise
        cause.error.details = ["only part of it was written"]
        raise cause.error from cause
    return _Copy(first.snapshot, gathered, size_bytes, write.sha256)


def _backup_bytes(
    ctx: CommandContext, pieces: Iterator[SnapshotPiece], member: Member, gathered: Gathered
) -> Iterator[bytes]:
    """Give the checked bytes of a member's snapshot, with the revocations in its head."""
    reader, begin = BlockReader(), b""
    rest = (data for data, _ in checked(ctx, pieces, member, reader, "saving"))
    while reader.head is None:
        begin += next(rest)
    yield with_revocations(begin, gathered.revocations, has_tls=gathered.has_tls)
    yield from rest


def _confirm(ctx: CommandContext, cluster: Cluster, member: Member, snapshot: SnapshotInfo) -> None:
    """Tell the node that its snapshot was saved, by reading at its end: the node then records the backup."""
    cluster.deadline = Deadline(min(ctx.timeout, CONFIRM_S))
    try:
        cluster.call_any(ReadSnapshot(0, snapshot.index, snapshot.term, snapshot.size_bytes, 1), member.route)
    except CommandError as error:
        ctx.output.warn(
            f"the backup is intact, but {member.name} may not have recorded the event snapshot.saved: {error.why}"
        )


def _would_save(
    ctx: CommandContext,
    cluster: Cluster,
    member: Member,
    *,
    file: str,
    backups: Backups | None,
    existing: bool,
) -> None:
    """Say what would be saved, and which backups would be removed. Raises NotFound if there is no snapshot."""
    name = member.name
    cluster.deadline = Deadline(ctx.timeout)
    # This needs the same right as copying a snapshot, so a caller without that right gets the error now.
    ask_member(cluster, member, GetLog(0, NO_ENTRY, NO_ENTRY))
    kept = ask_member(cluster, member, ListSnapshots(0))
    if existing and not kept.snapshots:
        what = f"{name} has no snapshot"
        advice = "omit --existing: the member then takes a snapshot"
        raise SnapshotUnavailable(what, NotFound(what, "none was taken there yet", advice))
    index = kept.snapshots[0].index if existing else None
    # A new snapshot has at least what the member has applied, and that of a leader has all acknowledged writes.
    applied = 0 if member.status is None else member.status.applied_index
    applied = NO_ENTRY if member.role == "leader" else applied
    old, exception = ([], "") if backups is None else backups.rotation(file, index or applied)
    what = f"its snapshot of entry {index}" if existing else "a new snapshot"
    would = f"would save {escape_text(file)}: {what}, from {escape_text(name)}"
    record, line = ctx.changed(True, would=would + "".join(f"\nwould remove {escape_text(path)}" for path in old))
    record |= {"file": file, "node": name, "index": index, **({} if backups is None else {"would_remove": old})}
    if exception:
        ctx.output.warn(f"would keep {exception}")
    ctx.output.emit(Report("snapshot.save", record, line, names=[file]))


def _refuse(wrong: bool, what: str, why: str) -> None:
    if wrong:
        raise UsageError(what, why, "use only one of them")
