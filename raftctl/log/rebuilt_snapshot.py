"""Saves a snapshot that raftctl builds itself: from a data directory, or of an earlier moment."""

import os
import time
from collections.abc import Sequence
from typing import Any

from raftctl.cli.context import CommandContext
from raftctl.cluster.connection import Cluster
from raftctl.cluster.view import find_one_member
from raftctl.local.atomic_write import Writer, destination, is_standard_output
from raftctl.log.moment import ALL, Moment, moment_of, revision_at
from raftctl.offline.data_dir import Rebuilt, rebuild
from raftctl.offline.revocations import Gathered
from raftctl.output.report import Report
from raftctl.output.text import escape_text, format_bytes
from raftctl.snapshots.nodes import SnapshotUnavailable, view_with_time_left
from raftctl.snapshots.revocations import from_cluster, from_directories, from_member, warn_of_gaps
from raftnode.cli_common.errors import CommandError, UsageError
from raftnode.config.values import rfc3339
from raftnode.storage.snapshot_file import BlockWriter, with_revocations
from raftnode.wire.counted import counted
lazy from raftctl.cli.time_range import chosen_moment
lazy from raftctl.log.batches import warn_if_inside_deletion, warn_of_unchecked
lazy from raftctl.log.reach import Past, from_any_member, past_in
lazy from raftctl.log.replay import lister, replay_to


def save_offline(
    ctx: CommandContext,
    file: str,
    data_dir: str,
    entries: str,
    revocations_from: Sequence[str],
    *,
    accept_damage: bool,
    replace: bool,
    mode: str | None,
    dry_run: bool,
) -> None:
    """Write the state of the data directory into `file`, completely or not at all. Raises CommandError."""
    _check_outside(file, data_dir)
    report = ctx.progress()
    state = rebuild(
        data_dir,
        uncommitted=entries == ALL,
        damaged=accept_damage,
        progress=lambda index, to: None if index % 1000 else report(f"applied entry {index} of {to}", index / to),
    )
    facts = {
        "data_dir": data_dir,
        "index": state.index,
        "term": state.term,
        "entries": entries,
        "committed_index": state.committed_index,
        "last_log_index": state.last_index,
        "entries_missing": state.last_index - state.index,
        "damage": list(state.damage),
    }
    origin = f"from {escape_text(state.node)} in {escape_text(data_dir)}"
    for text in _remarks(state):
        ctx.output.warn(text)
    gathered = from_directories([data_dir, *revocations_from])
    _save(ctx, state, gathered, file, origin, facts, replace=replace, mode=mode, dry_run=dry_run)


def save_past(
    ctx: CommandContext,
    file: str,
    at: str | None,
    revision: int | None,
    *,
    member: str | None,
    data_dir: str | None,
    revocations_from: Sequence[str],
    entries: str,
    replace: bool,
    mode: str | None,
    dry_run: bool,
) -> None:
    """Write the state of a time or a revision into `file`, completely or not at all. Raises CommandError.

    `revocations_from` and `entries` apply only to a data directory.
    """
    time_ = 0.0 if at is None else chosen_moment(ctx, at)

    def build(past: Past) -> tuple[Rebuilt, Moment]:
        source, wanted = past.source, revision or revision_at(ctx, past, time_)
        # This refuses a revision that the log does not have.
        past.base_of(wanted)
        # Read the time first, because the node may compact its log during the replay.
        moment = moment_of(source, wanted)
        replay = replay_to(ctx, past, wanted)
        end = replay.position
        try:
            warn_if_inside_deletion(source, lister(replay.store), b"", wanted)
        except CommandError as error:
            warn_of_unchecked(wanted, error)
        state = Rebuilt(
            node=source.node,
            cluster_id=source.cluster_id or "",
            index=end.index,
            term=end.term,
            members=end.members,
            machine=replay.machine,
            committed_index=source.committed_to,
            last_index=source.last_index,
            damage=(),
            written_at=moment.ts,
        )
        return state, moment

    if data_dir is None:
        with ctx.cluster() as cluster:
            state, moment = from_any_member(ctx, cluster, build, member)
            gathered = _present_revocations(cluster, state.node)
    else:
        _check_outside(file, data_dir)
        with past_in(data_dir) as found:
            committed = found.source.committed_to
            if entries == ALL:
                found.source.committed_to = found.source.last_index
            state, moment = build(found)
        gathered = from_directories([data_dir, *revocations_from])
        if state.index > committed:
            ctx.output.warn(_unconfirmed(state.index - committed))
    origin = f"{moment}, from {escape_text(state.node)}"
    facts = {"index": state.index, "term": state.term, "entries_missing": state.last_index - state.index}
    _save(ctx, state, gathered, file, origin, facts | moment._asdict(), replace=replace, mode=mode, dry_run=dry_run)


def _present_revocations(cluster: Cluster, node: str) -> Gathered:
    view = view_with_time_left(cluster)
    try:
        return from_member(cluster, find_one_member(view, node), from_cluster(cluster, view))
    except SnapshotUnavailable as cause:
        raise cause.error from cause


def _check_outside(file: str, data_dir: str) -> None:
    inside = os.path.realpath(data_dir)
    if not is_standard_output(file) and os.path.commonpath([inside, os.path.realpath(file)]) == inside:
        raise UsageError(
            f"{file} would be in {data_dir}",
            "this command never writes to a data directory",
            "choose a path outside it",
        )


def _save(
    ctx: CommandContext,
    state: Rebuilt,
    gathered: Gathered,
    file: str,
    origin: str,
    facts: dict[str, Any],
    *,
    replace: bool,
    mode: str | None,
    dry_run: bool,
) -> None:
    """Write a state, and print the report. `origin` ends its line, and `facts` are further fields."""
    facts = {"file": file, "node": state.node, **facts, "revocations": len(gathered.revocations)}
    warn_of_gaps(ctx.output.warn, gathered)
    what = f"{escape_text(file)}: index {state.index}, term {state.term}"
    saved = ""
    if not dry_run:
        # A restore shows this as the age of the data, and needs an id with a later time.
        created_at = state.written_at or rfc3339(time.time())
        with destination(ctx.output, file, replace=replace, mode=mode) as write:
            size = _write(state, gathered, created_at, write)
        facts |= {"size_bytes": size, "sha256": write.sha256, "created_at": created_at}
        saved = f"saved {what}, {format_bytes(size)}, {origin}\nsha256 {write.sha256}"
    record, line = ctx.changed(True, saved, f"would save {what}, {origin}")
    emit = ctx.output.emit_beside if is_standard_output(file) and not dry_run else ctx.output.emit
    emit(Report("snapshot.save", {**record, **facts}, line, names=[file]))


def _remarks(state: Rebuilt) -> list[str]:
    """Return warnings about the entries at the end of the log, and about damage."""
    remarks = [f"damaged, and what follows the damage is not in the copy: {escape_text(text)}" for text in state.damage]
    missing = state.last_index - state.index
    if missing:
        remarks.append(
            f"the copy ends at entry {state.index}, and the log at entry {state.last_index}: --entries committed "
            f"leaves out {counted(missing, 'entry')}, which may contain acknowledged writes"
        )
    elif state.index > state.committed_index:
        remarks.append(_unconfirmed(state.index - state.committed_index))
    return remarks


def _unconfirmed(count: int) -> str:
    return (
        f"the copy ends with {counted(count, 'entry')} not known to be committed, so it may contain writes that were "
        "never acknowledged"
    )


def _write(state: Rebuilt, gathered: Gathered, created_at: str, write: Writer) -> int:
    """Write the state as a snapshot, and return its size."""
    size = 0

    def add(data: bytes) -> None:
        nonlocal size
        write(data)
        size += len(data)

    blocks = BlockWriter()
    begin = blocks.begin(state.index, state.term, state.members, state.cluster_id)
    add(with_revocations(begin, gathered.revocations, has_tls=gathered.has_tls))
    for chunk in filter(None, state.machine.snapshot()):
        add(blocks.block(chunk))
    add(blocks.end(created_at))
    return size
