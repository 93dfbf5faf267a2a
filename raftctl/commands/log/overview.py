"""raftctl log info, stats and verify: how long a log is, what it is made of, and whether it is whole."""

from collections.abc import Iterator, Mapping
from typing import Annotated, Any, Final

from msgspec import structs, to_builtins

from raftctl.cli.command import Opt, command
from raftctl.cli.context import CommandContext
from raftctl.cli.options import DATA_DIR
from raftctl.cluster.fetch import fetch_view
from raftctl.cluster.view import Member
from raftctl.diagnosis.healing import KEEP_RUNNING, advise_healing
from raftctl.local.processes import locked_by
from raftctl.log.source import NODE, DirectorySource, LogSource, from_first, log_source
from raftctl.offline.data_dir import members_record, of_later_version, open_log, storage_errors, with_progress
from raftctl.offline.log_entries import Rate, Statistics, Tally, rates
from raftctl.output.report import Column, Report, list_report
from raftctl.output.text import escape_text, format_bytes, shown_time
from raftnode.cli_common.errors import ConditionFalse
from raftnode.cli_common.text import printable
from raftnode.storage.inspect import DataDirReader
from raftnode.wire.counted import counted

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

    PAST and SINCE are the oldest revision that can be replayed from a member, and its time. The setting snapshot.retain
    decides how far back that is.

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


IDENTITY_FIELDS: Final = ("cluster_id", "cluster_name", "node_id", "node_name", "instance_id")


@command("log verify")
def verify(
    ctx: CommandContext,
    *,
    data_dir: Annotated[str, Opt("--data-dir", "The data directory; a node may be running on it.", "DIR")],
) -> None:
    """Read all of a data directory (identity, log, snapshots) and check that it is intact. It changes nothing.

    It reads the disk, not the page cache.

    If there is damage, the exit code is 3. An incomplete last entry is not damage, because it was never acknowledged.

    Do not restart a running node that has damage, but follow the advice. In JSON, `damage` is a list of file, offset,
    index, reason and advice. `only_past` is true if the damage costs only the retained past: the node can then start.

    Example: raftctl log verify --data-dir demo/data/n1
    """
    with storage_errors():
        with DataDirReader(data_dir, with_progress(data_dir, is_uncached=True)) as look:
            found = look.verify()
        damage = list(found.damage)
        if damage and not damage[0].is_newer_format and locked_by(data_dir) is not None:
            is_embedded = found.identity is not None and found.identity.machine is not None
            for position, each in enumerate(damage):
                healing = advise_healing(data_dir, [each.file], is_embedded=is_embedded)
                damage[position] = structs.replace(each, advice=f"{KEEP_RUNNING}; " + healing.advice)
        damage += found.past_damage
        record = {
            "ok": not damage,
            "data_dir": data_dir,
            "identity": found.identity and {name: getattr(found.identity, name) for name in IDENTITY_FIELDS},
            "boots": found.boots,
            "hard_state": {"term": found.hard_state.current_term, "voted_for": found.hard_state.voted_for},
            "log": {
                "first_index": found.first_index,
                "last_index": found.last_index,
                "entries": found.last_index - found.first_index + 1,
                "segments": found.segments,
                "terms": to_builtins(found.terms),
            },
            "snapshots": [
                {
                    "index": s.index,
                    "term": s.term,
                    "size_bytes": s.size_bytes,
                    "created_at": s.created_at,
                    "file": s.path,
                    "configuration": members_record(s.configuration),
                }
                for s in found.snapshots
            ],
            "torn_tail": to_builtins(found.torn_tail),
            "unfinished": found.unfinished,
            "damage": to_builtins(damage, enc_hook=str),
        }
    first = damage[0] if damage else None
    later = None if first is None or not first.is_newer_format else of_later_version(data_dir, first.reason)
    if first is None:
        verdict = "whole"
    elif later is not None:
        verdict = "OF A LATER VERSION"
    else:
        verdict = "ONLY ITS PAST IS DAMAGED" if first.only_past else "DAMAGED"
    ctx.output.emit(
        Report(
            "log.verify",
            record,
            f"{escape_text(data_dir)}  {verdict}",
            [Column("WHAT"), Column("FOUND")],
            _contents(record),
            names=["damaged" if record["damage"] else "whole"],
        )
    )
    if first is not None:
        raise later or ConditionFalse(
            f"{first.file} is damaged at byte {first.offset}"
            + (f" (log index {first.index})" if first.index else "")
            + (f", and {len(damage) - 1} more" if len(damage) > 1 else ""),
            first.reason,
            first.advice,
            code="E_DAMAGED",
        )


def _contents(record: dict[str, Any]) -> list[list[str | None]]:
    identity, state, log = record["identity"], record["hard_state"], record["log"]
    who = identity and escape_text(
        f"{identity['node_name']} (id {identity['node_id']}) of cluster {identity['cluster_name']} "
        f"({identity['cluster_id']}), instance {identity['instance_id']}"
    )
    vote = "no vote" if state["voted_for"] is None else f"vote for {state['voted_for']}"
    entries = f"no entries, the next is {log['last_index'] + 1}"
    if log["entries"]:
        entries = f"entries {log['first_index']}..{log['last_index']} ({log['entries']})"
    rows: list[list[str | None]] = [
        ["identity", who],
        ["starts", str(record["boots"])],
        ["hard state", f"term {state['term']}, {vote}"],
        ["log", f"{entries}, segments {log['segments']}"],
    ]
    rows += [["term", f"{t['term']}: entries {t['first_index']}..{t['last_index']}"] for t in log["terms"]]
    for s in record["snapshots"]:
        head = f"index {s['index']}, term {s['term']}, {format_bytes(s['size_bytes'])}, {shown_time(s['created_at'])}"
        rows.append(["snapshot", f"{head}, {escape_text(s['file'])}"])
    if (tail := record["torn_tail"]) is not None:
        torn = f"{counted(tail['size_bytes'], 'byte')} from byte {tail['offset']} of {escape_text(tail['file'])}"
        rows.append(["note", f"torn tail: {torn} were only partly written; the next start truncates them"])
    rows += [["note", f"incomplete, not used: {escape_text(name)}"] for name in record["unfinished"]]
    for damage in record["damage"]:
        where = f", log index {damage['index']}" if damage["index"] else ""
        rows.append(["damage", escape_text(f"{damage['file']}, byte {damage['offset']}{where}: {damage['reason']}")])
    return rows
