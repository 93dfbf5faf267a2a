"""raftctl kv restore: an export of the past into a temporary file, and its import."""

import os
from contextlib import closing
from typing import Annotated, Any, NamedTuple

from raftctl.cli.command import command
from raftctl.cli.context import CommandContext
from raftctl.cli.options import YES, confirm, require_yes
from raftctl.cluster.connection import Cluster
from raftctl.exports.deletion_search import DeletionSearch, Found
from raftctl.exports.deletions import Deletion, Removed
from raftctl.exports.export_file import ExportReader
from raftctl.exports.export_past import PastExport
from raftctl.exports.export_sources import Exporter, snapshot_file
from raftctl.exports.import_selection import Selection
from raftctl.exports.import_writes import Importer
from raftctl.exports.input_file import Copy
from raftctl.log.moment import AT, require_one
from raftctl.log.reach import Past, from_any_member
from raftctl.offline.log_entries import stamp_record
from raftctl.output.output import note, wipe_progress
from raftctl.output.report import Report
from raftctl.output.text import bytes_field, escape_key, escape_text, key_shown_as
from raftctl.store.pipeline import Pipeline
from raftctl.store.requests import DRY_RUN
from raftctl.store.search import may_read_log, own_identity, readable_prefixes
from raftctl.store.values import decode_key
from raftnode.cli_common.advice import advise
from raftnode.cli_common.errors import CommandError, ConditionFalse, NotAllowedError, NotFound, UsageError
from raftnode.client.deadline import Deadline
from raftnode.command_line.command import Arg, Opt
from raftnode.config.values import WHOLE_MAX
from raftnode.wire.counted import counted
lazy from raftctl.cli.time_range import chosen_moment

DELETION = Opt("--deletion", "Undo the deletion that has this revision.", "N", bounds=(1, WHOLE_MAX))
THROUGH = Opt("--through", "With --deletion: also undo the deletions up to this revision.", "N", bounds=(1, WHOLE_MAX))
REVISION = Opt("--revision", "Use the state of this revision.", "N", bounds=(1, WHOLE_MAX))
SNAPSHOT = Opt("--snapshot", "Use the state in this backup; - is standard input.", "SNAPSHOT")


class _Source(NamedTuple):
    """Where the keys come from: as a line, as JSON, and as the options that choose the same keys again."""

    text: str
    record: dict[str, Any]
    options: dict[str, object]
    warning: tuple[str, ...] = ()
    """The lines about deletions and keys that it leaves out."""
    failure: CommandError | None = None
    """Why it lacks some of the keys."""


@command("kv restore", connects=True, timeout=30.0)
def restore(
    ctx: CommandContext,
    prefix: Annotated[str, Arg("PREFIX", "The key prefix.")],
    *,
    deletion: Annotated[int | None, DELETION] = None,
    through: Annotated[int | None, THROUGH] = None,
    at: Annotated[str | None, AT] = None,
    revision: Annotated[int | None, REVISION] = None,
    snapshot: Annotated[str | None, SNAPSHOT] = None,
    overwrite: Annotated[bool, Opt("--overwrite", "Also replace the values and TTLs of existing keys.")] = False,
    all_: Annotated[bool, Opt("--all", "Allow --overwrite with an empty prefix.")] = False,
    hex_: Annotated[bool, Opt("--hex", "The prefix is given in hexadecimal.")] = False,
    yes: Annotated[bool, YES] = False,
    dry_run: Annotated[bool, DRY_RUN] = False,
) -> None:
    """Bring back the keys of the latest deletion under a prefix.

    It needs confirmation. A deletion is one log entry of any client, or all batches of one command for a prefix or a
    range. If a program restarts and repeats the command, that is another deletion. If no key can be restored, the exit
    code is 3.

    Expired keys, revoked leases and released locks do not count as deletions. Only --deletion undoes the end of a
    keep(). It is also needed if a deleted key was written again, and that newer value has expired, or was revoked or
    released. A deletion that paused while the member took two snapshots may be found only in part. In that case, pass
    its first revision to --deletion.

    raftctl reads the log backward until it finds the deletion, which needs the role admin, or backup and writer. With
    --through, each key gets the value that it had when it was last deleted. The JSON has these fields:

    - searched: The first and the last revision in which raftctl looked for deletions.
    - other_deletions: Their count and key_count, and in undo the command, which does not ask; null if there are none.
    - other_deletions.largest: The key_count, first_revision, last_revision and undo of the one with the most keys.
    - outdated: The key_count of the older values that were left out, and their undo; null if there are none.

    With --at, --revision or --snapshot, it restores all keys that had the prefix then. It never deletes a key.

    An existing key is not changed without --overwrite. In JSON, unchanged counts the keys that needed no write, and
    kept_newer those of them that have another value or TTL.

    Locks and leased keys are neither restored nor overwritten. Other keys get new revisions, and the full TTL that they
    had. A key that was permanent is permanent again. Nothing is written if the keys do not fit into the quota. They are
    buffered in TMPDIR. If the command stops, run it again.

    The command rebuilds the earlier state on this machine, so it needs as much memory as a node.

    Example: raftctl kv restore greeting --dry-run
    """
    require_one(deletion=deletion, at=at, revision=revision, snapshot=snapshot)
    if through is not None and (deletion is None or through < deletion):
        what, why = "--through needs --deletion", "the two are the last and the first revision of a range"
        raise UsageError(what, why, f"pass --deletion with a revision up to {through}, or omit --through")
    if overwrite and not prefix and not all_:
        raise UsageError(
            "the prefix is empty, so any key could be overwritten",
            "a shell variable may be unset; nothing was changed",
            "if you mean every key, add --all",
        )
    time = None if at is None else chosen_moment(ctx, at)
    wanted = decode_key(prefix, hex_=hex_) if prefix else b""
    asks = not (yes or dry_run)
    require_yes(not asks, "restoring needs --yes", "see what it would do: " + ctx.command_line(dry_run=True))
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
            revisions = None if deletion is None else (deletion, through or deletion)
            source = _export_deletion(ctx, cluster, exporter, wanted, revisions, hex_=hex_)
        if not exporter.writer.keys:
            what = f"there is no key to restore with the prefix '{escape_key(wanted)}'"
            raise NotFound(
                what, f"{source.text}, without locks and leased keys", "check the prefix, or go further back"
            )
        with copy.as_input() as exported:
            chosen = Selection(ExportReader(exported), None, None, "keep")
            chosen.check(ctx)
            if asks:
                _ask(ctx, cluster, chosen, source, overwrite=overwrite)
            run = _import(ctx, cluster, chosen, source, overwrite=overwrite, dry_run=dry_run)
    _report(ctx, chosen, source, run, exporter.skipped, dry_run=dry_run)
    # With -o json, an error is the only text on standard error. The report also has the other deletions.
    if source.warning and not asks and not (source.failure and ctx.output.structured):
        note(*map(ctx.render, source.warning))
    if source.failure is not None:
        raise source.failure


def _export_deletion(
    ctx: CommandContext,
    cluster: Cluster,
    exporter: Exporter,
    prefix: bytes,
    revisions: tuple[int, int] | None,
    *,
    hex_: bool,
) -> _Source:
    """Export the keys of the latest deletion, or of those from one revision to another. Raises CommandError."""
    _check_rights(cluster)
    names = [prefix] if hex_ or (shown := key_shown_as(prefix)) is None else [prefix, shown]
    found, past = from_any_member(ctx, cluster, lambda past: (_find(ctx, past, names, revisions), past))
    if found.of_leased_keys is not None:
        raise _only_leased(ctx, prefix, found.of_leased_keys, found, hex_=hex_)
    if not found.chosen:
        raise _no_deletion(ctx, prefix, revisions, found, past)
    removed = Removed(found.chosen)
    first, last = removed.first_revision, removed.last_revision
    if len(found.outdated) == len(removed.items):
        raise _all_outdated(ctx, prefix, removed, found)
    exporter.skipped = removed.skipped
    exporter.writer.begin(cluster.cluster_id, prefix)
    exporter.writer.add(item for item in removed.items.values() if item.key not in found.outdated)
    exporter.writer.end(first - 1)
    if found.first_read > past.oldest + 1 or found.last_read < past.source.committed_to:
        ctx.output.warn(f"looked for deletions only in the revisions {found.first_read} to {found.last_read}; {past}")
    others, warning = _other_deletions(ctx, found)
    outdated, left_out = _outdated(ctx, found)
    record = {
        "deletion": {**stamp_record(removed.stamp), "first_revision": first, "last_revision": last},
        "other_deletions": others,
        "outdated": outdated,
        "searched": {"first_revision": found.first_read, "last_revision": found.last_read},
    }
    failure = None
    if not found.is_complete:
        what = "the first keys of this deletion are no longer available"
        failure = ConditionFalse(what, str(past), _from_backup(ctx), code="E_INCOMPLETE")
    again: dict[str, object] = {}
    # With --deletion, the outdated values would come back too.
    if revisions is None and not found.outdated:
        again["deletion"] = first
    return _Source(str(removed), record, again, left_out + warning, failure)


def _from_backup(ctx: CommandContext) -> str:
    return "take the keys from a backup: " + ctx.command_line(
        deletion=None, through=None, snapshot="SNAPSHOT", yes=False
    )


def _no_deletion(
    ctx: CommandContext, prefix: bytes, revisions: tuple[int, int] | None, found: Found, past: Past
) -> NotFound:
    what = f"found no deletion under '{escape_key(prefix)}'"
    if revisions is None and found.others:
        latest = Removed(found.others[-1:])
        why = f"the end of a keep() is not chosen by default; the latest: {latest}"
        advice: str = "to undo that: " + _undo(ctx, found.others[-1], yes=False)
        if len(found.others) > 1:
            advice += f"; to undo all {len(found.others)}: " + _undo_all(ctx, found, yes=False)
        return NotFound(what, why, advice)
    if revisions is not None:
        first, last = revisions
        if last <= past.oldest:
            return NotFound(f"revision {last} is no longer available", str(past), _from_backup(ctx))
        what += f" at revision {first}" if first == last else f" in the revisions {first} to {last}"
    advice = _from_backup(ctx)
    if found.others:
        advice = _undo_nearby(ctx, found) + "; or " + advice
    return NotFound(what, f"{past}; expired keys, locks and leased keys do not count", advice)


def _only_leased(ctx: CommandContext, prefix: bytes, deletion: Deletion, found: Found, *, hex_: bool) -> NotFound:
    what = f"the latest deletion under '{escape_key(prefix)}' has only leased keys, which are not restored"
    words = ["--hex", prefix.hex()] if hex_ or prefix.startswith(b"-") else [os.fsdecode(prefix)]
    advice: str = advise("to read their values", "kv export", *words, "--revision", deletion.first_revision - 1)
    if found.others:
        advice += "; " + _undo_nearby(ctx, found)
    return NotFound(what, str(Removed([deletion])), advice)


def _all_outdated(ctx: CommandContext, prefix: bytes, removed: Removed, found: Found) -> NotFound:
    what = f"the latest deletion under '{escape_key(prefix)}' has only outdated values"
    advice = "to restore the older values anyway: " + _undo(ctx, found.chosen[0], yes=False)
    if found.others:
        advice += "; " + _undo_nearby(ctx, found)
    return NotFound(what, f"{removed}; {_why_outdated(found)}", advice)


def _why_outdated(found: Found) -> str:
    keys, first = counted(len(found.outdated), "key"), escape_key(min(found.outdated))
    return f"{keys} had a newer value since, which has expired or was removed; first: '{first}'"


def _outdated(ctx: CommandContext, found: Found) -> tuple[dict[str, Any] | None, tuple[str, ...]]:
    """Return the outdated values of the chosen deletion, as JSON and as the lines of a warning."""
    if not found.outdated:
        return None, ()
    count, deletion = len(found.outdated), found.chosen[0]
    return {"key_count": count, "undo": ctx.render(_undo(ctx, deletion, yes=True))}, (
        f"warning: this leaves out {counted(count, 'outdated value')}",
        _why_outdated(found),
        "to restore the older values anyway: " + _undo(ctx, deletion, yes=False),
    )


def _other_deletions(ctx: CommandContext, found: Found) -> tuple[dict[str, Any] | None, tuple[str, ...]]:
    """Return the deletions that were seen but not chosen, as JSON and as the lines of a warning."""
    if not found.others:
        return None, ()
    others, largest = Removed(found.others), _largest(found)
    record = {
        "count": others.deletion_count,
        "key_count": len(others.items),
        "first_revision": others.first_revision,
        "last_revision": others.last_revision,
        # Scripts run the line in JSON, so that one must not ask.
        "undo": ctx.render(_undo_all(ctx, found, yes=True)),
        "largest": {
            "key_count": largest.key_count,
            "first_revision": largest.first_revision,
            "last_revision": largest.last_revision,
            "undo": ctx.render(_undo(ctx, largest, yes=True)),
        },
    }
    return record, (
        f"warning: this leaves out {counted(others.deletion_count, 'other deletion')} under the prefix",
        str(others),
        _undo_largest(ctx, found),
        "to undo them all: " + _undo_all(ctx, found, yes=False),
    )


def _largest(found: Found) -> Deletion:
    """Return the other deletion with the most keys. Of equal ones, prefer the latest that did not end a keep()."""
    return max(reversed(found.others), key=lambda each: (each.key_count, not each.batches[0].is_routine))


def _undo(ctx: CommandContext, deletion: Deletion, *, yes: bool) -> str:
    return ctx.command_line(deletion=deletion.first_revision, through=None, yes=yes, dry_run=False)


def _undo_largest(ctx: CommandContext, found: Found) -> str:
    largest = _largest(found)
    which = "the largest other" if len(found.others) > 1 else "the other"
    return f"to undo {which} deletion, in which {Removed([largest])}: " + _undo(ctx, largest, yes=False)


def _undo_nearby(ctx: CommandContext, found: Found) -> str:
    advice = _undo_largest(ctx, found)
    if len(found.others) > 1:
        advice += "; to undo them all: " + _undo_all(ctx, found, yes=False)
    return advice


def _undo_all(ctx: CommandContext, found: Found, *, yes: bool) -> str:
    """Return the command for all deletions that were seen. No single revision need have had all their keys."""
    seen = found.chosen + found.others
    first, last = min(each.first_revision for each in seen), max(each.last_revision for each in seen)
    return ctx.command_line(deletion=first, through=last, yes=yes, dry_run=False)


def _check_rights(cluster: Cluster) -> None:
    """Raise NotAllowedError unless the caller may read the log, and compare its keys with the store's."""
    ask, named = cluster.call_any, cluster.uses_tls
    if may_read_log(ask, named=named) and readable_prefixes(ask, named=named):
        return
    name = own_identity(ask).name
    raise NotAllowedError(
        "cannot look for the deletion",
        "that needs the role admin, or backup and writer, without a limit to prefixes",
        "pass --revision with a recent revision before the deletion; "
        + advise("or get other credentials", "tls client", f"{name}-restore", "--role", "backup", "--role", "writer"),
    )


def _find(ctx: CommandContext, past: Past, prefixes: list[bytes], revisions: tuple[int, int] | None) -> Found:
    """Return the deletions under the first prefix that has a fitting one."""
    results = []
    for prefix in prefixes:
        search = DeletionSearch(ctx, past, prefix)
        found = search.latest() if revisions is None else search.between(*revisions)
        if found.chosen or found.of_leased_keys:
            return found
        results.append(found)
    return max(results, key=lambda each: len(each.others))


def _ask(ctx: CommandContext, cluster: Cluster, chosen: Selection, source: _Source, *, overwrite: bool) -> None:
    plan = _import(ctx, cluster, chosen, source, overwrite=overwrite, dry_run=True)
    first, name = (
        escape_key(next((item.key for item in chosen.items()), b"")),
        cluster.leader_status(ctx.timeout).cluster_name,
    )
    existing = "Newer values are overwritten." if overwrite else "Existing keys stay as they are."
    wipe_progress()
    if source.warning:
        note(*map(ctx.render, source.warning))
    confirm(f"{source.text}; first: '{first}'\nRestore {counted(plan.written, 'key')} in cluster {name}? {existing}")


def _import(
    ctx: CommandContext, cluster: Cluster, chosen: Selection, source: _Source, *, overwrite: bool, dry_run: bool
) -> Importer:
    cluster.deadline = Deadline(ctx.timeout)
    with closing(Pipeline(ctx, cluster)) as pipeline:
        run = Importer(
            ctx,
            cluster,
            pipeline,
            if_absent=not overwrite,
            overwrite_expiring=False,
            permanent=False,
            dry_run=dry_run,
            counts_kept=True,
        )
        run.write_all(chosen, **source.options)
    return run


def _report(
    ctx: CommandContext, chosen: Selection, source: _Source, run: Importer, skipped: int, *, dry_run: bool
) -> None:
    spared = run.held_locks.count + run.stale.count
    unchanged, skipped = run.seen - run.written - spared, skipped + spared
    text = f"{counted(run.written, 'key')} {'to restore' if dry_run else 'restored'}, {unchanged} unchanged"
    if kept := run.kept.count:
        text += f" ({unchanged - kept} equal, {kept} with a newer value or TTL)"
    if skipped:
        text += f", {skipped} skipped (locks and leased keys)"
    record, line = ctx.changed(
        run.written > 0, text, written=run.written, unchanged=unchanged, kept_newer=kept, skipped=skipped
    )
    prefix = chosen.reader.prefix
    data = {**bytes_field("prefix", prefix), **record, "revision": chosen.reader.revision, **source.record}
    ctx.output.emit(Report("kv.restore", data, f"{source.text}\n{line}", names=[escape_key(prefix)]))
    if kept:
        overwrite = ctx.command_line(**source.options, overwrite=True, all_=not prefix, yes=False, dry_run=False)
        ctx.note(
            f"a newer value or TTL stays in {counted(kept, 'key')}; first: '{escape_key(run.kept.first)}'",
            "to overwrite all but locks and leased keys: " + overwrite,
        )
