"""raftctl log info and stats: how long a log is, and what it is made of."""

from collections.abc import Iterator, Mapping
from typing import Annotated, Any, Final

from raftctl.cli.command import command
from raftctl.cli.context import CommandContext
from raftctl.cli.options import DATA_DIR
from raftctl.cluster.fetch import fetch_view
from raftctl.cluster.view import Member
from raftctl.log.source import LogSource, from_first
from raftctl.output.report import Column, Report, list_report
from raftctl.output.text import escape_text, format_bytes, shown_time
from raftnode.cli_common.text import printable
from raftnode.command_line.command import Opt
from raftnode.wire.counted import counted
lazy from raftctl.log.directory_log import DirectorySource
lazy from raftctl.log.places import NODE, log_source
lazy from raftctl.offline.data_dir import open_log
lazy from raftctl.offline.log_statistics import Rate, Statistics, Tally, rates

INFO_COLUMNS: Final = (
    Column("NAME", of="node"),
    Column("TERM"),
    *(Column(c, of=f"{c.lower()}_index") for c in ("FIRST", "LAST", "COMMIT", "APPLIED", "SNAPSHOT")),
    Column("SNAPSHOT TERM"),
)
PAST_COLUMNS: Final = (Column("PAST", of="past_index"), Column("SINCE", is_time=True, of="past_at"))


@command("log info", connects=True, from_bundle=True, timeout=2.0)
def info(ctx: CommandContext, *, data_dir: Annotated[str | None, DATA_DIR] = None) -> None:
    """Show where each member's log begins and ends, and what its snapshot covers.

    PAST and SINCE are the oldest revision that can be replayed from a member, and its time.

    With --data-dir, it shows the log of that directory, and the last entry that is known to be committed. If the
    directory is damaged, the exit code is 3.

    Example: raftctl log info
    """
    if data_dir is not None:
        _show_directory(ctx, data_dir)
        return
    with ctx.cluster() as cluster:
        view = fetch_view(cluster)
    view.warn_if_stale(ctx.output.warn)
    for member in view.members:
        if member.is_unforwarded:
            ctx.note(member.absence)
    logs = [{"node": m.name, "id": m.id, "state": m.state} | _log_state(m) for m in view.members]
    ctx.output.emit(
        list_report("log.info", {"logs": logs}, "logs", "log.state", INFO_COLUMNS + PAST_COLUMNS, name="node")
    )


def _show_directory(ctx: CommandContext, data_dir: str) -> None:
    """Show where a data directory's log begins and ends. Raises CommandError."""
    with open_log(data_dir, checks_snapshots=True) as log:
        past_index, past_at = min(DirectorySource(log).bases().items(), default=(None, ""))
        record = {
            "node": log.node,
            "id": log.id,
            "state": "offline",
            "term": log.term,
            "first_index": log.first_index,
            "last_index": log.last_index,
            "commit_index": None,
            "applied_index": None,
            "snapshot_index": log.snapshot_index,
            "snapshot_term": log.snapshot_term,
            "known_committed_index": log.known_committed,
            "damage": list(log.damage),
            "past_damage": list(log.past_damage),
            "past_index": past_index,
            "past_at": past_at or None,
        }
        columns = (*INFO_COLUMNS, Column("KNOWN COMMITTED", of="known_committed_index"), *PAST_COLUMNS)
        ctx.output.emit(list_report("log.info", {"logs": [record]}, "logs", "log.state", columns, name="node"))
        if log.damage:
            raise log.damaged()


def _log_state(member: Member) -> dict[str, int | str | None]:
    """Return what a member that answered says about its log."""
    status = member.status
    if status is None:
        return {}
    return {
        "term": status.term,
        "first_index": status.first_log_index,
        "last_index": status.last_log_index,
        "commit_index": status.commit_index,
        "applied_index": status.applied_index,
        "snapshot_index": status.snapshot_index,
        "snapshot_term": status.snapshot_term,
        "past_index": status.past_index,
        "past_at": status.past_at or None,
    }


@command("log stats", connects=True, from_bundle=True, timeout=30.0)
def stats(
    ctx: CommandContext,
    *,
    node: Annotated[str | None, NODE] = None,
    data_dir: Annotated[str | None, DATA_DIR] = None,
    limit: Annotated[int, Opt("-n/--limit", "Show the N biggest entries.", "N")] = 5,
) -> None:
    """Count the log's entries and their bytes by kind, operation and term, and show the biggest entries.

    It reads the whole log. BYTES is the size of the entries' data. A member counts only committed entries; with
    --data-dir, all entries and the log's files are counted. The rate is derived from the snapshots' timestamps.

    Example: raftctl log stats --node n2
      raftctl log stats --data-dir demo/data/n1
    """
    with log_source(ctx, node, data_dir) as source:
        found = _count(ctx, source, limit)
        speeds = rates(source.snapshots())
    segments = source.segments()
    record = {
        "node": source.node,
        "first_index": source.first_index,
        "last_index": source.last_index,
        "committed_to": source.committed_to,
        **found.record(),
        "rates": [
            {
                "first_index": r.first,
                "last_index": r.last,
                "from": r.begun,
                "to": r.ended,
                "entries_per_second": r.per_second,
            }
            for r in speeds
        ],
        "segments": None if segments is None else [{"file": f, "size_bytes": s} for f, s in segments],
    }
    ctx.output.emit(
        Report(
            "log.stats",
            record,
            _title(source, found, speeds),
            [Column(c) for c in ("WHAT", "ENTRIES", "BYTES", "SHARE", "FIRST", "LAST", "SUMMARY")],
            list(_rows(found)),
            names=[str(found.total.entries)],
        )
    )
    if source.damage is not None:
        raise source.damage


def _count(ctx: CommandContext, source: LogSource, limit: int) -> Statistics:
    """Read the whole log."""
    report = ctx.progress()

    def count(first: int) -> Statistics:
        found = Statistics(limit)
        for view in source.read(first, source.last_index):
            found.add(view)
            report(f"read {counted(found.total.entries, 'entry')}")
        return found

    return from_first([source], count)


def _title(source: LogSource, found: Statistics, speeds: list[Rate]) -> str:
    total = found.total
    lines = [
        f"{escape_text(source.node)}  {counted(total.entries, 'entry')}"
        + (
            f", {total.first} to {total.last}, {format_bytes(total.bytes)} of data"
            if total.entries
            else f", the next is {source.last_index + 1}"
        )
    ]
    lines += [
        f"  rate   {r.per_second:g} entries/s from entry {r.first} to {r.last}, {shown_time(r.begun)} to "
        f"{shown_time(r.ended)}"
        for r in speeds
    ]
    if (segments := source.segments()) is not None:
        size = sum(size for _, size in segments)
        lines.append(f"  files  {counted(len(segments), 'segment')}, {format_bytes(size)}")
    return "\n".join(lines)


def _rows(found: Statistics) -> Iterator[list[str | None]]:
    yield _row("all", found.total, found.total)
    groups: tuple[tuple[str, Mapping[Any, Tally]], ...] = (
        ("kind", found.kinds),
        ("operation", found.operations),
        ("term", found.terms),
    )
    for noun, tallies in groups:
        for name, tally in sorted(tallies.items(), key=lambda item: item[0] if noun == "term" else -item[1].bytes):
            yield _row(f"{noun} {name}", tally, found.total)
    for big in found.biggest:
        tally = Tally(1, big["bytes"], big["index"], big["index"])
        yield _row(f"entry {big['index']}", tally, found.total, printable(big["summary"]))


def _row(what: str, tally: Tally, total: Tally, summary: str | None = None) -> list[str | None]:
    share = tally.bytes / total.bytes if total.bytes else 0.0
    return [what, str(tally.entries), str(tally.bytes), f"{share:.1%}", str(tally.first), str(tally.last), summary]
