"""Log entries as JSON, and as the rows of a table."""

from typing import Any

from raftctl.log.source import LogSource
from raftctl.offline.log_entries import data_field, data_length, stamp, stamp_record, summary_of, timestamp
from raftctl.output.report import Column
from raftnode.cli_common.text import printable
from raftnode.wire.client import LogEntryView


def entry_columns(source: LogSource) -> list[Column]:
    """Return the columns of `entry_row()`. TIME is the last one, because scripts count the others."""
    known = [] if source.data_dir is None else ["COMMITTED"]
    return [Column(name) for name in ("INDEX", "TERM", "KIND", "BYTES", *known, "SUMMARY", "TIME")]


def entry_row(source: LogSource, view: LogEntryView) -> list[str]:
    """Return an entry as a table's row."""
    *numbers, summary = entry_cells(view)
    known = [] if source.data_dir is None else [source.committed_word(view)]
    return [*numbers, *known, summary, timestamp(stamp(view).time_ms) or ""]


def entry_cells(view: LogEntryView) -> list[str]:
    """Return an entry's index, term, kind, size and summary."""
    entry = view.entry
    return [
        str(entry.index),
        str(entry.term),
        entry.kind.name.lower(),
        str(data_length(view)),
        printable(summary_of(view)),
    ]


def entry_record(view: LogEntryView, source: LogSource | None = None) -> dict[str, Any]:
    """Return an entry as JSON. An entry of a data directory needs its `source`."""
    entry, written = view.entry, stamp_record(stamp(view))
    return {
        "index": entry.index,
        "term": entry.term,
        "kind": entry.kind.name.lower(),
        "bytes": data_length(view),
        "summary": summary_of(view),
        "by": written.pop("by"),
        **data_field(view),
        **(
            {}
            if source is None or source.data_dir is None
            else {"committed": entry.index <= source.committed_to or None}
        ),
        **written,
    }
