"""The table of log entries on a terminal. It also says whether a conditional write was applied."""

from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from datetime import date
from functools import partial
from typing import Final

from raftctl.cli.context import CommandContext
from raftctl.commands.log.rows import entry_columns, entry_row
from raftctl.log.outcomes import APPLIED, UNKNOWN, RecentChanges, is_conditional, outcome
from raftctl.log.source import LogSource
from raftctl.offline.log_entries import OPERATIONS, SHORT_KINDS, command_of, left_out, operation
from raftctl.output.output import Output, note
from raftctl.output.terminal import Row
from raftctl.output.text import escape_key, local_time
from raftnode.cli_common.text import printable
from raftnode.wire import kv, legacy
from raftnode.wire.client import LogEntryView
from raftnode.wire.entries import describe_data
from raftnode.wire.leases import Grant
from raftnode.wire.txn import DeleteRange

MAY_BE_CONDITIONAL: Final = frozenset(OPERATIONS.values()) - {OPERATIONS[each] for each in (kv.Renew, kv.Clock, Grant)}
"""The operations of which a bundle without values does not show whether they had a condition."""


class EntryTable:
    """Prints entries in the order of the log."""

    def __init__(self, output: Output, source: LogSource, changes: RecentChanges | None) -> None:
        self._output = output
        self._is_wide = output.format == "wide"
        self._source = source
        *header, summary, time = (column.name for column in entry_columns(source))
        kind = len("configuration" if self._is_wide else "command")
        self._table = output.flowing_table([*header, time, summary], [0, 0, kind])
        self._changes = changes
        self._has_unknown = False

    def show(self, views: Sequence[LogEntryView]) -> None:
        """Print the next entries."""
        self._output.emit_lines(self._table.lines([self._terminal_row(view) for view in views]))

    def explain(self) -> None:
        """Explain unknown outcomes if any was shown."""
        if self._has_unknown:
            note(
                f"{UNKNOWN}: the log does not record whether a condition was true, "
                "and a running leader remembers only its recent changes"
            )

    def _time(self, ts: str) -> str:
        """Return a local time. Today's date is left out, so that the summary has more room."""
        return local_time(ts).removeprefix("" if self._is_wide else f"{date.today()} ") if ts else "-"

    def _terminal_row(self, view: LogEntryView) -> Row:
        index, term, kind, *numbers, summary, ts = entry_row(self._source, view)
        command, result = None if left_out(view) else command_of(view), ""
        if command is not None:
            if not _has_ascii_keys(command):
                # A node's summary escapes every byte that is not ASCII.
                summary = printable(describe_data(view.entry.data, partial(kv.describe_command, show_key=_quoted)))
            if is_conditional(command):
                result = outcome(command, self._changes.of(view.entry.index) if self._changes else None)
        elif left_out(view) and operation(view) in MAY_BE_CONDITIONAL:
            result = UNKNOWN
        self._has_unknown |= result == UNKNOWN
        if not self._is_wide:
            kind, summary = SHORT_KINDS.get(kind, kind), legacy.without_session(summary)
        cells = [index, term, kind, *numbers, self._time(ts), f"{result}: {summary}" if result else summary]
        return Row(cells, "" if result in ("", APPLIED) else "yellow")


@contextmanager
def entry_table(ctx: CommandContext, source: LogSource) -> Iterator[EntryTable]:
    """Give the table for the entries of `source`. An empty table still has its header."""
    with ExitStack() as stack:
        changes = None
        if ctx.recording is None and source.data_dir is None:
            changes = RecentChanges(lambda: stack.enter_context(ctx.cluster()), uses_tls=ctx.trust is not None)
        table = EntryTable(ctx.output, source, changes)
        yield table
        table.show([])
        table.explain()


def _has_ascii_keys(command: kv.KvCommand) -> bool:
    keys = (command.prefix,) if isinstance(command, kv.DeletePrefix) else kv.written_keys(command)
    ends = (each.key + (each.end or b"") for each in kv.operations_of(command) if isinstance(each, DeleteRange))
    return all(key.isascii() for key in (*keys, *ends))


def _quoted(key: bytes) -> str:
    """Return a key in quotes, as `kv list` shows it. A long key is shortened, but not inside a character."""
    end = kv.DESCRIBED_BYTES_MAX
    while 0 < end < len(key) and key[end] & 0xC0 == 0x80:
        end -= 1
    return '"' + escape_key(key[:end]).replace('"', '\\"') + ('"...' if end < len(key) else '"')
