"""raftctl log range, tail and export: the entries of a log, for people and in a file with a checksum.

A membership change is shown as `+n4 learner`, `n4 learner -> voter` or `-n2`. If the members before the change are not
known, as at the beginning of a log, all members are listed.
"""

import hashlib
from base64 import b64encode
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager
from functools import partial
from itertools import chain, starmap
from typing import Annotated, Any, Final

from raftctl.cli.command import Arg, Opt, command
from raftctl.cli.context import CommandContext
from raftctl.cli.options import DATA_DIR, FILE_MODE, FOLLOW, REPLACE_FILE
from raftctl.cli.reconnect import LONG_POLL_S, Reconnector
from raftctl.commands.log.filter import (
    BY,
    KEY,
    PREFIX,
    RAW,
    SESSION,
    SINCE,
    TERM,
    UNTIL,
    WHERE,
    EntryFilter,
    TermRange,
    entry_filter,
    no_value,
)
from raftctl.commands.log.rows import entry_columns, entry_record, entry_row
from raftctl.commands.log.table import entry_table
from raftctl.local.atomic_write import STANDARD_OUTPUT, Write, check_target, destination, is_standard_output
from raftctl.log.source import (
    NODE,
    LogSource,
    MemberLog,
    check_order,
    discarded,
    in_parts,
    log_source,
    member_source,
)
from raftctl.offline.log_entries import data_of, stamp, stamp_record
from raftctl.output.formats import json_text, with_schema
from raftctl.output.report import Report, StreamedList
from raftctl.output.text import escape_text
from raftnode.cli_common.advice import advise
from raftnode.cli_common.errors import NotFound, UsageError
from raftnode.config.values import WHOLE_MAX
from raftnode.wire.client import LogEntryView, LogResult
from raftnode.wire.counted import counted

FROM_ONE: Final = "the log begins at 1, so use 1 or more"
LO: Final = Arg("LO", "The first index; without it, the beginning of the log.", bounds=(1, WHOLE_MAX), too_low=FROM_ONE)
HI: Final = Arg(
    "HI", "The last index, capped at the log's end; without it, the end.", bounds=(1, 2**64 - 1), too_low=FROM_ONE
)
FROM: Final = Opt("--from", "Begin at this index instead.", "INDEX", bounds=(1, WHOLE_MAX), too_low=FROM_ONE)
LINES: Final = Opt("-n/--lines", "Begin with the last N entries. With --since, the default is all.", "N")


class _Default(int):
    """A number that the user did not give."""


LINES_DEFAULT: Final = _Default(10)


@command("log range", connects=True, from_bundle=True)
def range_(
    ctx: CommandContext,
    lo: Annotated[int | None, LO] = None,
    hi: Annotated[int | None, HI] = None,
    *,
    where: Annotated[str | None, WHERE] = None,
    term: Annotated[TermRange | None, TERM] = None,
    key: Annotated[str | None, KEY] = None,
    prefix: Annotated[str | None, PREFIX] = None,
    session: Annotated[int | None, SESSION] = None,
    by: Annotated[str | None, BY] = None,
    since: Annotated[str | None, SINCE] = None,
    until: Annotated[str | None, UNTIL] = None,
    raw: Annotated[bool, RAW] = False,
    node: Annotated[str | None, NODE] = None,
    data_dir: Annotated[str | None, DATA_DIR] = None,
) -> None:
    """Show the committed log entries LO to HI, both included (log_entries_range).

    If entry LO was replaced by a snapshot, the exit code is 3. If it does not exist yet, the result is empty and the
    exit code is 0, so that a script can poll.

    An entry must meet all conditions, such as --key and --term. A conditional write has an entry even if its condition
    was false. With --raw, the exit code is 3 if there is no value.

    On a terminal, the summary of a conditional write or an increment begins with its outcome:

    - applied: The condition was true.
    - not applied: The entry changed nothing, because its condition was false or it was refused.
    - else branch applied: The conditions of a transaction were false, and its other operations were applied.
    - partly applied: Only some of the keys expired. The others had been written again.
    - deleted no key: A lease had no keys, or did not end.
    - changed nothing: A transaction changed no key, which is also possible if its conditions were true.
    - outcome unknown: The leader no longer has the changes of that time, or cannot be asked.

    Outcomes come from the leader's recent changes, so they need permission to read keys, and are missing with
    --data-dir or --bundle. On a terminal, only -o wide shows the session of a write.

    Commands and changes of members have the leader's time, and the name of a caller that used TLS. In JSON, these are
    `ts` and `by`, or null. For "billing via n1-gateway", `by` is the gateway, and `client` is the name that it gave.
    The entry that ends a joint consensus has neither.

    --since and --until take the times of `events list`. They select everything from the first to the last entry that
    may lie in that period. An entry without a time, or with one from a wrong clock, is judged by the entries around it.
    The search reads only a part of a long log, so after a clock was wrong, it can omit entries without a warning.

    With --data-dir, every entry is shown. Those not marked COMMITTED (in JSON, `committed` is null instead of true) may
    still be replaced. If the directory is damaged, the entries before the damage are shown, and the exit code is 3.

    Example: raftctl log range 1 20 -o jsonl
      raftctl log range --where kind=config
      raftctl log range --since 1h --prefix users/
    """
    chosen = entry_filter(ctx, where, term, key, prefix, session, by, (since, until), raw=raw)
    _check_range(lo, hi)
    with log_source(ctx, node, data_dir, checks_past=False) as source:
        hi = hi or source.last_index
        lo, wanted = _wanted(ctx, source, chosen, lo, min(hi, source.last_index))
        views = source.read(*wanted)
        parts = (list(chosen.select(part)) for part in in_parts(views))
        values = 0
        if raw:
            for view in chain.from_iterable(parts):
                ctx.output.emit_bytes(chosen.value(view))
                values += 1
        elif ctx.output.is_terminal_table:
            with entry_table(ctx, source) as table:
                for part in parts:
                    table.show(part)
        else:
            ctx.output.emit_list(_listing(source, lo, hi), parts)
        if max(lo, hi) > source.last_index:
            end = "" if data_dir is not None else ": nothing after it is committed"
            ctx.note(f"the log ends at entry {source.last_index}{end}")
        if source.damage is not None:
            raise source.damage
    if raw and not values:
        raise no_value()


def _wanted(
    ctx: CommandContext, source: LogSource, chosen: EntryFilter, lo: int | None, last: int
) -> tuple[int, tuple[int, int]]:
    """Return LO or else the beginning of the log, and the part from there to `last` that is within the times."""
    start = lo or source.begins_at()
    first, last = chosen.narrow(ctx, source, start, last)
    intact = source.intact_from(first, last)
    if lo is not None:
        return lo, (first, last)
    return max(start, source.first_index), (intact, last)


def _check_range(lo: int | None, hi: int | None) -> None:
    if lo is not None and hi is not None:
        check_order(lo, hi)


def _listing(source: LogSource, lo: int, hi: int) -> StreamedList[LogEntryView]:
    """Return how the entries of a log are shown."""
    is_online = source.data_dir is None
    data: dict[str, Any] = {
        "first": lo,
        "last": hi,
        "commit_index": source.committed_to if is_online else None,
        **({} if is_online else {"known_committed_index": source.committed_to}),
        "first_log_index": source.first_index,
        "entries": [],
    }
    return StreamedList(
        Report("log.range", data, columns=entry_columns(source), items="entries", item_schema="log.entry"),
        record=partial(entry_record, source=source),
        row=partial(entry_row, source),
        name=lambda view: str(view.entry.index),
    )


@command("log tail", connects=True, from_bundle=True)
def tail(
    ctx: CommandContext,
    *,
    follow: Annotated[bool, FOLLOW] = False,
    lines: Annotated[int, LINES] = LINES_DEFAULT,
    from_: Annotated[int | None, FROM] = None,
    where: Annotated[str | None, WHERE] = None,
    term: Annotated[TermRange | None, TERM] = None,
    key: Annotated[str | None, KEY] = None,
    prefix: Annotated[str | None, PREFIX] = None,
    session: Annotated[int | None, SESSION] = None,
    by: Annotated[str | None, BY] = None,
    since: Annotated[str | None, SINCE] = None,
    until: Annotated[str | None, UNTIL] = None,
    raw: Annotated[bool, RAW] = False,
    node: Annotated[str | None, NODE] = None,
    data_dir: Annotated[str | None, DATA_DIR] = None,
) -> None:
    """Show the last committed log entries, and with -f new ones as they arrive.

    If entries were discarded before they could be read, a record with the schema raftctl.gap/1 says so. If entry INDEX
    does not exist yet, the result is empty, unless -f waits for it. While no node answers, -f says so and keeps trying.
    It cannot follow a data directory.

    With conditions such as --key, the last N matching entries are shown. `log range` explains the conditions and the
    output.

    Example: raftctl log tail -f --from 1042 -o jsonl
      raftctl log tail -n 3 --key greeting
    """
    chosen = entry_filter(ctx, where, term, key, prefix, session, by, (since, until), raw=raw)
    if follow:
        _check_follow(ctx, data_dir, chosen)
    count = None if since is not None and lines is LINES_DEFAULT else lines
    if data_dir is not None:
        with log_source(ctx, node, data_dir, checks_past=False) as source:
            ranges = _last_ranges(ctx, source, chosen, from_, count)
            intact = [(source.intact_from(first, last), last) for first, last in ranges]
            ranges = intact if from_ is None else ranges
            _show(ctx, source, chosen, in_parts(chain.from_iterable(starmap(source.read, ranges))))
        return
    with ctx.cluster() as cluster:
        cluster.end_with(ctx.output.pipe)
        member = member_source(ctx, cluster, node)
        if cluster.is_recorded:
            # A bundle has only the end of the log that the status describes.
            member.first_index, member.last_index = member.log.extent()
        ranges = _last_ranges(ctx, member, chosen, from_, count)
        if follow:
            ranges.append((max(from_ or 0, member.last_index + 1), WHOLE_MAX))
        ask = Reconnector(ctx, cluster, member.find_again).ask if follow else _ask_once
        _show(ctx, member, chosen, _pages(member.log, ranges, ask, follow=follow))


def _check_follow(ctx: CommandContext, data_dir: str | None, chosen: EntryFilter) -> None:
    if data_dir is not None:
        raise UsageError(
            "--data-dir and -f cannot be used together",
            "only a running node reports new entries",
            advise("follow a node", "log tail -f"),
        )
    if chosen.times.until is not None or (chosen.times.since or 0) > ctx.now:
        what = "a future --since" if chosen.times.until is None else "--until"
        raise UsageError(f"{what} and -f cannot be used together", "-f shows all new entries", "use only one of them")


def _last_ranges(
    ctx: CommandContext, source: LogSource, chosen: EntryFilter, from_: int | None, lines: int | None
) -> list[tuple[int, int]]:
    """Return the ranges of indexes that hold the existing entries to show."""
    first, last = chosen.narrow(ctx, source, from_ or source.first_index, source.last_index)
    return [(first, last)] if from_ or lines is None else chosen.last_matches(source, lines, first, last)


def _show(
    ctx: CommandContext, source: LogSource, chosen: EntryFilter, pages: Iterable[list[LogEntryView] | dict[str, Any]]
) -> None:
    """Print the matching entries, and the gaps. Raises CommandError."""
    shown = 0
    with _printer(ctx, chosen, source) as show:
        for page in pages:
            if isinstance(page, dict):
                text = f"-- entries {page['from']} to {page['to']} are gone --"
                ctx.note(text) if chosen.raw else ctx.output.emit_record("gap", page, text)
            elif views := list(chosen.select(page)):
                show(views)
                shown += len(views)
    if source.damage is not None:
        raise source.damage
    if chosen.raw and not shown:
        raise no_value()


@contextmanager
def _printer(
    ctx: CommandContext, chosen: EntryFilter, source: LogSource
) -> Iterator[Callable[[Sequence[LogEntryView]], None]]:
    """Give the function that prints the next entries of a stream."""
    if ctx.output.is_terminal_table and not chosen.raw:
        with entry_table(ctx, source) as table:
            yield table.show
        return
    columns = entry_columns(source)

    def show(views: Sequence[LogEntryView]) -> None:
        for view in views:
            if chosen.raw:
                ctx.output.emit_bytes(chosen.value(view))
            else:
                record, row = entry_record(view, source), entry_row(source, view)
                ctx.output.emit_row("log.entry", record, columns, row, str(view.entry.index))

    yield show


def _ask_once(call: Callable[[], LogResult], **_: int) -> LogResult:
    return call()


def _pages(
    log: MemberLog, ranges: list[tuple[int, int]], ask: Callable[..., LogResult], *, follow: bool
) -> Iterator[list[LogEntryView] | dict[str, Any]]:
    """Give the entries of these ranges in pages, and a record for entries that were discarded before they were read.

    With `follow`, it waits for entries that the node has not committed yet.
    """
    index, wait_ms = 0, round(LONG_POLL_S * 1000) if follow else 0
    for begin, last in ranges:
        index = max(index, begin)
        while index <= last:
            try:
                result = ask(partial(log.page, index, min(index + 999, last), wait_ms), from_=index)
            except NotFound as error:
                if not discarded(error) or (first := log.extent()[0]) <= index:
                    raise
                yield {"from": index, "to": first - 1}
                index = first
                continue
            yield result.entries
            if result.entries:
                index = result.entries[-1].entry.index + 1
            elif not follow:
                return


CHUNK_BYTES: Final = 256 * 1024
"""How many bytes to collect before writing them."""


@command("log export", connects=True, from_bundle=True, timeout=30.0)
def export(
    ctx: CommandContext,
    lo: Annotated[int | None, LO] = None,
    hi: Annotated[int | None, HI] = None,
    *,
    file: Annotated[str, Opt("--file", "The file to write; - is standard output.", "FILE")] = STANDARD_OUTPUT,
    force: Annotated[bool, REPLACE_FILE] = False,
    mode: Annotated[str | None, FILE_MODE] = None,
    where: Annotated[str | None, WHERE] = None,
    term: Annotated[TermRange | None, TERM] = None,
    key: Annotated[str | None, KEY] = None,
    prefix: Annotated[str | None, PREFIX] = None,
    session: Annotated[int | None, SESSION] = None,
    by: Annotated[str | None, BY] = None,
    since: Annotated[str | None, SINCE] = None,
    until: Annotated[str | None, UNTIL] = None,
    raw: Annotated[bool, RAW] = False,
    node: Annotated[str | None, NODE] = None,
    data_dir: Annotated[str | None, DATA_DIR] = None,
    dry_run: Annotated[bool, Opt("--dry-run", "Show what would be written, and write nothing.")] = False,
) -> None:
    """Write the log entries LO to HI, both included, as JSON lines.

    - first line: The cluster's id, the first and last index and their count (schema "raftctl.log.export/1").
    - each entry: Its index, term, kind, its bytes in base64 (data_b64), and if it has a time, ts, by and client.
    - last line: The SHA-256 of all bytes before it and the last entry that is known to be committed (schema
      "raftctl.log.export.end/1").

    If two members have the same entries, their exports differ in the last line at most. To check an export, compare the
    last line with the output of `head -n -1 FILE | sha256sum`.

    It selects entries and handles damage as `log range` does, but also exits with 3 if entry LO does not exist yet.

    The first line has conditions such as --key as `filter`, and the count is then only in the last line. With --raw, no
    JSON is written.

    Example: raftctl log export 1 1000 --file entries.jsonl
    """
    chosen = entry_filter(ctx, where, term, key, prefix, session, by, (since, until), raw=raw)
    _check_range(lo, hi)
    _check_output(ctx, file, force=force)
    with log_source(ctx, node, data_dir, checks_past=False) as source:
        hi = hi or source.last_index
        source.check_range(lo or source.first_index)
        last = min(hi, source.last_index)
        lo, wanted = _wanted(ctx, source, chosen, lo, last)
        selected = {"filter": chosen.record} if chosen.active else {}
        count = None if chosen.active else last - lo + 1
        head = {"cluster_id": source.cluster_id, "first": lo, "last": last, **selected, "count": count}
        if dry_run:
            next(source.read(*wanted), None)
            sha256 = None
        else:
            with destination(ctx.output, file, replace=force, mode=mode) as write:
                sha256, head["count"] = _write(ctx, source, head, chosen.select(source.read(*wanted)), chosen, write)
        if source.damage is not None:
            raise source.damage
    if hi > last:
        ctx.note(f"the log of {source.node} ends at entry {last}: nothing after it is in the export")
    if sha256 is None or not is_standard_output(file):
        _emit(ctx, source, head, file, sha256)


def _check_output(ctx: CommandContext, file: str, *, force: bool) -> None:
    if is_standard_output(file) and ctx.output.format in ("wide", "yaml", "name"):
        raise UsageError(
            f"an export cannot be printed as {ctx.output.format}",
            "an export is always JSON lines",
            "omit -o, or pass --file FILE",
        )
    check_target(file, replace=force)


def _write(
    ctx: CommandContext,
    source: LogSource,
    head: dict[str, Any],
    views: Iterable[LogEntryView],
    chosen: EntryFilter,
    write: Write,
) -> tuple[str, int]:
    """Write the entries, with a line before and after them unless --raw was given. Raises CommandError.

    Returns the SHA-256 of all but the last line, and how many entries were written.
    """
    digest = hashlib.sha256()
    report = ctx.progress()
    pending = bytearray() if chosen.raw else bytearray(_line("log.export", head))
    count = 0
    for view in views:
        pending += chosen.value(view) if chosen.raw else _line("log.export.entry", _record(view))
        count += 1
        if len(pending) >= CHUNK_BYTES:
            digest.update(pending)
            write(bytes(pending))
            pending.clear()
            share = (view.entry.index - head["first"]) / (head["last"] - head["first"] + 1)
            report(f"exported {counted(count, 'entry')}, up to entry {view.entry.index} of {head['last']}", share)
    digest.update(pending)
    sha256 = digest.hexdigest()
    if not chosen.raw:
        end = {"count": count, "sha256": sha256, "committed_to": min(source.committed_to, head["last"])}
        pending += _line("log.export.end", end)
    elif not count:
        raise no_value()
    write(bytes(pending))
    return sha256, count


def _record(view: LogEntryView) -> dict[str, Any]:
    entry = view.entry
    return {
        "index": entry.index,
        "term": entry.term,
        "kind": entry.kind.name.lower(),
        "data_b64": b64encode(data_of(view)).decode("ascii"),
        # An export of older entries keeps its bytes, and so its checksum.
        **(stamp_record(found) if (found := stamp(view)).time_ms else {}),
    }


def _line(schema: str, record: dict[str, Any]) -> bytes:
    return json_text(with_schema(schema, record)).encode() + b"\n"


def _emit(ctx: CommandContext, source: LogSource, head: dict[str, Any], file: str, sha256: str | None) -> None:
    committed_to = min(source.committed_to, head["last"])
    many = "only matching entries" if head["count"] is None else f"{head['count']} of them"
    what = f"entries {head['first']} to {head['last']} of {escape_text(source.node)}, {many}"
    what += f", to {'standard output' if is_standard_output(file) else escape_text(file)}"
    if committed_to < head["last"]:
        what += f"\n  only those up to entry {committed_to} are known to be committed"
    record = ctx.changed(
        True,
        f"wrote {what}\nsha256 {sha256}",
        f"would write {what}",
        file=file,
        node=source.node,
        **head,
        committed_to=committed_to,
        sha256=sha256,
    )
    ctx.output.emit(Report("log.export.done", *record, names=[file]))
