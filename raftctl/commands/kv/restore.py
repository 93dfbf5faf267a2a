"""raftctl kv restore: an export of the past into a temporary file, and its import."""

from contextlib import closing
from typing import Annotated, Any, NamedTuple

from raftctl.cli.command import Arg, Opt, command
from raftctl.cli.context import CommandContext
from raftctl.cli.options import YES, confirm, require_yes
from raftctl.cli.time_range import chosen_moment
from raftctl.cluster.connection import Cluster
from raftctl.exports.deletions import Deletion, DeletionFinder
from raftctl.exports.export_file import ExportReader
from raftctl.exports.export_past import PastExport
from raftctl.exports.export_sources import Exporter, snapshot_file
from raftctl.exports.import_selection import Selection
from raftctl.exports.import_writes import Importer
from raftctl.exports.input_file import Copy, open_input
from raftctl.log.moment import AT, require_one
from raftctl.log.reach import Past, from_any_member
from raftctl.offline.log_entries import stamp_record
from raftctl.output.output import wipe_progress
from raftctl.output.report import Report
from raftctl.output.text import bytes_field, escape_key, escape_text, key_shown_as
from raftctl.store.pipeline import Pipeline
from raftctl.store.requests import DRY_RUN
from raftctl.store.search import may_read_log, readable_prefixes
from raftctl.store.values import decode_key
from raftnode.cli_common.advice import advise
from raftnode.cli_common.errors import CommandError, ConditionFalse, NotAllowedError, NotFound, UsageError
from raftnode.client.deadline import Deadline
from raftnode.config.values import WHOLE_MAX
from raftnode.wire.client import GetCaller
from raftnode.wire.counted import counted
from raftnode.wire.identity import parse_identity

DELETION = Opt("--deletion", "Undo the deletion that has this revision.", "N", bounds=(1, WHOLE_MAX))
REVISION = Opt("--revision", "Use the state of this revision.", "N", bounds=(1, WHOLE_MAX))
SNAPSHOT = Opt("--snapshot", "Use the state in this backup; - is standard input.", "SNAPSHOT")


class _Source(NamedTuple):
    """Where the keys come from: as a line, as JSON, and as the options that choose the same keys again."""

    text: str
    record: dict[str, Any]
    options: dict[str, object]
    failure: CommandError | None = None
    """Why it lacks some of the keys."""


@command("kv restore", connects=True, timeout=30.0)
def restore(
    ctx: CommandContext,
    prefix: Annotated[str, Arg("PREFIX", "The key prefix.")],
    *,
    deletion: Annotated[int | None, DELETION] = None,
    at: Annotated[str | None, AT] = None,
    revision: Annotated[int | None, REVISION] = None,
    snapshot: Annotated[str | None, SNAPSHOT] = None,
    overwrite: Annotated[bool, Opt("--overwrite", "Also replace the values of existing keys.")] = False,
    all_: Annotated[bool, Opt("--all", "Allow --overwrite with an empty prefix.")] = False,
    hex_: Annotated[bool, Opt("--hex", "The prefix is given in hexadecimal.")] = False,
    yes: Annotated[bool, YES] = False,
    dry_run: Annotated[bool, DRY_RUN] = False,
) -> None:
    """Bring back the keys of the latest deletion under a prefix.

    It shows who deleted how many keys and when, and needs confirmation. The deletion may be that of any client, and
    includes all its batches. Expired keys and released locks do not count. To find it, raftctl replays the log, which
    needs the role admin, or backup and writer. If there is none, the exit code is 3.

    With --at, --revision or --snapshot, it restores all keys that had the prefix then. It never deletes a key.

    Locks and leased keys are neither restored nor overwritten. Other keys get their full TTL again. Nothing is written
    if the keys do not fit into the quota. They are buffered in TMPDIR. If the command stops, run it again.

    Example: raftctl kv restore greeting --dry-run
    """
    require_one(deletion=deletion, at=at, revision=revision, snapshot=snapshot)
    if overwrite and not prefix and not all_:
        raise UsageError(
            "the prefix is empty, so any key could be overwritten",
            "a shell variable may be unset; nothing was changed",
            "if you mean every key, add --all",
        )
    time = None if at is None else chosen_moment(ctx, at)
    wanted = decode_key(prefix, hex_=hex_) if prefix else b""
    require_yes(yes or dry_run, "restoring needs --yes", "see what it would do: " + ctx.command_line(dry_run=True))
    with ctx.cluster() as cluster, closing(Copy()) as copy:
        exporter = Exporter(ctx, copy.append, skip_leased=True, skip_locks=True)
        if snapshot is not None:
            with snapshot_file(snapshot) as file:
                exporter.from_snapshot(file, snapshot, wanted)
            source = _Source(f"the keys are those of {escape_text(snapshot)}", {}, {})
        elif revision is not None or time is not None:
            past = PastExport(ctx, cluster, exporter, wanted, hex_=hex_)
            revision = revision or past.revision_at(time or 0.0)
            moment = past.write(revision, revision)
            source = _Source(f"the keys are those of {moment}", {"ts": moment.ts}, {"at": None, "revision": revision})
        else:
            source = _export_deletion(ctx, cluster, exporter, wanted, deletion, hex_=hex_)
        if not exporter.writer.keys:
            what = f"there is no key to restore with the prefix '{escape_key(wanted)}'"
            raise NotFound(
                what, f"{source.text}, without locks and leased keys", "check the prefix, or go further back"
            )
        with open_input(f"/proc/self/fd/{copy.descriptor}") as exported:
            chosen = Selection(ExportReader(exported), None, None, "keep")
            chosen.check(ctx)
            if not yes and not dry_run:
                _ask(ctx, cluster, chosen, source, overwrite=overwrite)
            run = _import(ctx, cluster, chosen, source, overwrite=overwrite, dry_run=dry_run)
    _report(ctx, chosen, source, run, exporter.skipped, dry_run=dry_run)
    if source.failure is not None:
        raise source.failure


def _export_deletion(
    ctx: CommandContext, cluster: Cluster, exporter: Exporter, prefix: bytes, revision: int | None, *, hex_: bool
) -> _Source:
    """Export the keys of the latest deletion, or of the one with this revision. Raises CommandError."""
    _check_rights(cluster)
    names = [prefix] if hex_ or (shown := key_shown_as(prefix)) is None else [prefix, shown]
    found, reach = from_any_member(ctx, cluster, lambda past: (_find(ctx, past, names, revision), str(past)))
    from_backup = "take the keys from a backup: " + ctx.command_line(deletion=None, snapshot="SNAPSHOT", yes=False)
    if found is None:
        what = f"found no deletion under '{escape_key(prefix)}'" + (f" at revision {revision}" if revision else "")
        raise NotFound(what, f"{reach}; expired keys, locks and leased keys do not count", from_backup)
    first = found.revisions[0]
    exporter.skipped = found.skipped
    exporter.writer.begin(cluster.cluster_id, prefix)
    exporter.writer.add(found.items.values())
    exporter.writer.end(first - 1)
    record = {**stamp_record(found.stamp), "first_revision": first, "last_revision": found.revisions[-1]}
    lost = ConditionFalse(
        "the first keys of this deletion are no longer available", reach, from_backup, code="E_INCOMPLETE"
    )
    return _Source(str(found), {"deletion": record}, {"deletion": first}, None if found.is_complete else lost)


def _check_rights(cluster: Cluster) -> None:
    """Raise NotAllowedError unless the caller may read the log, and compare its keys with the store's."""
    ask, named = cluster.call_any, cluster.uses_tls
    if may_read_log(ask, named=named) and readable_prefixes(ask, named=named):
        return
    name = parse_identity(ask(GetCaller(0)).uri).name
    raise NotAllowedError(
        "cannot look for the deletion",
        "that needs the role admin, or backup and writer, without a limit to prefixes",
        "pass --revision with a recent revision before the deletion; "
        + advise("or get other credentials", "tls client", f"{name}-restore", "--role", "backup", "--role", "writer"),
    )


def _find(ctx: CommandContext, past: Past, prefixes: list[bytes], revision: int | None) -> Deletion | None:
    """Return the deletion under the first prefix that has one. Mention earlier ones, which the user may mean."""
    for prefix in prefixes:
        found = largest = None
        firsts = set()
        for each in DeletionFinder(ctx, past, prefix).deletions():
            if revision is None or revision in each.revisions:
                found = each
                firsts.add(each.revisions[0])
                largest = each if largest is None or len(each.items) >= len(largest.items) else largest
        if largest is not None and largest is not found:
            ctx.note(f"earlier, {largest}; to undo that: " + ctx.command_line(deletion=largest.revisions[0], yes=False))
        elif len(firsts) > 1:
            ctx.note(f"this leaves out {counted(len(firsts) - 1, 'earlier deletion')}; to go further back, pass --at")
        if found is not None:
            return found
    return None


def _ask(ctx: CommandContext, cluster: Cluster, chosen: Selection, source: _Source, *, overwrite: bool) -> None:
    plan = _import(ctx, cluster, chosen, source, overwrite=overwrite, dry_run=True)
    first, name = (
        escape_key(next((item.key for item in chosen.items()), b"")),
        cluster.leader_status(ctx.timeout).cluster_name,
    )
    existing = "Newer values are overwritten." if overwrite else "Existing keys stay as they are."
    wipe_progress()
    confirm(f"{source.text}; first: '{first}'\nRestore {counted(plan.written, 'key')} in cluster {name}? {existing}")


def _import(
    ctx: CommandContext, cluster: Cluster, chosen: Selection, source: _Source, *, overwrite: bool, dry_run: bool
) -> Importer:
    cluster.deadline = Deadline(ctx.timeout)
    with closing(Pipeline(ctx, cluster)) as pipeline:
        run = Importer(
            ctx, cluster, pipeline, if_absent=not overwrite, overwrite_expiring=False, permanent=False, dry_run=dry_run
        )
        run.write_all(chosen, **source.options)
    return run


def _report(
    ctx: CommandContext, chosen: Selection, source: _Source, run: Importer, skipped: int, *, dry_run: bool
) -> None:
    spared = run.held_locks.count + run.stale.count
    unchanged, skipped = run.seen - run.written - spared, skipped + spared
    text = f"{counted(run.written, 'key')} {'to restore' if dry_run else 'restored'}, {unchanged} unchanged"
    text += f", {skipped} skipped (locks and leased keys)" if skipped else ""
    record, line = ctx.changed(run.written > 0, text, written=run.written, unchanged=unchanged, skipped=skipped)
    prefix = chosen.reader.prefix
    data = {**bytes_field("prefix", prefix), **record, "revision": chosen.reader.revision, **source.record}
    ctx.output.emit(Report("kv.restore", data, f"{source.text}\n{line}", names=[escape_key(prefix)]))
    if (keys := run.still_expiring).count:
        ctx.note(
            f"warning: {counted(keys.count, 'key')} will still expire by a newer TTL; first: '{escape_key(keys.first)}'"
        )
