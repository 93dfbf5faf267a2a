"""The only place that prints data: reports, in the format that `-o` names, on standard output.

Everything that is not data goes to standard error through `note()`. A warning about the data goes through
`Output.warn()`, so that programs get it too.
"""

import os
import stat
import sys
from collections.abc import Iterable, Iterator, Sequence
from contextlib import AbstractContextManager, redirect_stdout, suppress

from raftnode.cli_common.streams import ReaderGone
from raftnode.cli_common.text import printable
lazy from raftctl.output.formats import (
    json_lines,
    json_pieces,
    json_text,
    name_lines,
    table_lines,
    with_schema,
    yaml_pieces,
    yaml_text,
)
lazy from raftctl.output.report import Column, Json, Report, StreamedList
lazy from raftctl.output.screen import Screen, full_screen
lazy from raftctl.output.shell_commands import terminal_width, wrap_lines, wrap_message
lazy from raftctl.output.table import TableWriter, painted_title, terminal_columns
lazy from raftctl.output.terminal import FlowingTable, whole_table

_in_place = False
"""Whether the terminal shows a progress line. This is global because the process has only one terminal."""


class Output:
    """Prints reports in one format, by default as a table. `color` is auto, always or never."""

    def __init__(self, output_format: str | None = None, color: str = "auto") -> None:
        self.format = output_format or "table"
        self._chosen = output_format is not None
        self._color = color
        self._stream: TableWriter | None = None
        """Writes those records of a stream that are rows."""
        self.origin: Json = {}
        """Fields for JSON and YAML that name the data's origin, if it does not come from live nodes."""
        self._warnings: list[str] = []
        """The warnings that wait for the next report. Only structured output has any."""

    @property
    def structured(self) -> bool:
        """Whether the output is for programs."""
        return self.format in ("json", "jsonl", "yaml")

    @property
    def is_terminal_table(self) -> bool:
        """Whether the output is a table on a terminal. Only people read that, so it may change between versions."""
        return self.format in ("table", "wide") and sys.stdout.isatty()

    @property
    def pipe(self) -> int | None:
        """Standard output's descriptor if it is a pipe, whose reader may close it while we wait; else None."""
        try:
            descriptor = sys.stdout.fileno()
        except OSError:
            # Standard output was replaced by an object without a descriptor.
            return None
        return descriptor if stat.S_ISFIFO(os.fstat(descriptor).st_mode) else None

    @property
    def _streams_json(self) -> bool:
        return self.structured or (not self._chosen and not sys.stdout.isatty())

    def warn(self, *lines: str) -> None:
        """Warn that data may be stale, incomplete or at risk. Call it before the report is complete.

        People get the lines at once. Programs get them in the report's `warnings`, or on standard error after output
        that has no place for them. So an error without a report stays the only text on standard error.
        """
        if self.structured:
            self._warnings.append("; ".join(lines))
        else:
            note(*lines)

    def _closing_fields(self) -> Json:
        """Return the fields that end a document in JSON or YAML."""
        return {**self.origin, **self._take_warnings()}

    def _take_warnings(self) -> Json:
        warnings, self._warnings = self._warnings, []
        return {"warnings": [text.removeprefix("warning: ") for text in warnings]} if warnings else {}

    def flush_warnings(self) -> None:
        """Print the warnings that no record has taken."""
        while self._warnings:
            note(self._warnings.pop(0))

    def emit(self, report: Report) -> None:
        """Print the whole report. Raises OutputFailed if it cannot be written.

        If the reader closes the pipe, the rest is dropped and the command continues: its exit code still counts.
        """
        with suppress(ReaderGone):
            self._print(report)

    def _print(self, report: Report) -> None:
        """Print the whole report. Raises OutputFailed, ReaderGone."""
        wipe_progress()
        match self.format:
            case "json":
                _line(_json(report.schema, {**report.data, **self._closing_fields()}))
            case "jsonl":
                for item in report.data[report.items] if report.items else [{**report.data, **self._take_warnings()}]:
                    _line(_json(report.item_schema or report.schema, item))
            case "yaml":
                _line(yaml_text(with_schema(report.schema, {**report.data, **self._closing_fields()})))
            case "name":
                for name in report.names:
                    _line(printable(name))
            case _:
                self._table(report)
        sys.stdout.flush()
        self.flush_warnings()

    def emit_list[T](self, listing: StreamedList[T], parts: Iterable[Sequence[T]]) -> bool:
        """Print a long list part by part, each as soon as it arrives. Raises OutputFailed, and the errors of `parts`.

        Returns False if the reader closed the pipe before the end. No further parts are read then.
        """
        try:
            for piece in self._pieces(listing, _flushed(parts)):
                wipe_progress()
                sys.stdout.write(piece)
            sys.stdout.flush()
        except ReaderGone:
            return False
        self.flush_warnings()
        return True

    def _pieces[T](self, listing: StreamedList[T], parts: Iterable[Sequence[T]]) -> Iterator[str]:
        match self.format:
            case "json":
                return json_pieces(listing, parts, self._closing_fields)
            case "jsonl":
                return json_lines(listing, parts)
            case "yaml":
                return yaml_pieces(listing, parts, self._closing_fields)
            case "name":
                return name_lines(listing, parts)
            case _:
                return table_lines(listing, parts, self._writer(listing.around.columns))

    def emit_beside(self, report: Report) -> None:
        """Print a report on standard error, because standard output has the file that the report describes."""
        with redirect_stdout(sys.stderr):
            self.emit(report)

    def emit_record(self, schema: str, record: Json, line: str, name: str = "") -> None:
        """Print one record of a stream at once: `line` on a terminal or with -o table, else a line of JSON.

        `name` is for -o name; a record without a name, such as a gap, then goes to standard error. Raises OutputFailed,
        and ReaderGone to end the stream.
        """
        if self.format == "name":
            _line(printable(name)) if name else note(line)
        else:
            _line(_json(schema, record) if self._streams_json else printable(line))
        sys.stdout.flush()

    def emit_row(self, schema: str, record: Json, columns: Sequence[Column], row: Sequence[str], name: str) -> None:
        """Print one record of a stream like `emit_record`; if it is a line, in aligned columns below a header."""
        if self._streams_json or self.format == "name":
            self.emit_record(schema, record, "", name)
            return
        if self._stream is None:
            self._stream = self._writer(columns, is_stream=True)
        self.emit_lines(self._stream.lines([row]))

    def flowing_table(self, header: Sequence[str], widths: Sequence[int] = ()) -> FlowingTable:
        """Return a table for a terminal. Print its lines with `emit_lines()`."""
        return FlowingTable(header, color=self._wants_color(), widths=widths)

    def emit_lines(self, lines: Iterable[str]) -> None:
        """Print the next lines of a stream unchanged. Raises OutputFailed, and ReaderGone to end the stream."""
        for line in lines:
            _line(line)
        sys.stdout.flush()

    def emit_bytes(self, data: bytes) -> None:
        """Write bytes unchanged. Raises OutputFailed, and ReaderGone because more may follow."""
        wipe_progress()
        sys.stdout.flush()
        sys.stdout.buffer.write(data)
        sys.stdout.buffer.flush()

    def emit_text(self, text: str) -> None:
        """Print text unchanged. Raises OutputFailed. A closed pipe is treated as in `emit()`."""
        with suppress(ReaderGone):
            _line(text)
            sys.stdout.flush()

    def emit_again(self, report: Report) -> None:
        """Print a report again with new data; in a pipe, as one JSON object a line. See also `screen()`.

        Raises OutputFailed, and ReaderGone to end the stream.
        """
        output = Output("jsonl") if not self._chosen and self._streams_json else self
        output._print(report)

    def screen(self) -> AbstractContextManager[Screen] | None:
        """Return the screen on which tables replace each other; None if they are printed one after the other."""
        if not self.is_terminal_table or os.environ.get("TERM") == "dumb":
            return None

        return full_screen(color=self._wants_color())

    def _table(self, report: Report) -> None:
        if report.title:
            title = printable(report.title, keep="\n")
            if self.is_terminal_table and not report.is_wrapped:
                title = wrap_lines(title, terminal_columns())
            if self._wants_color():
                title = painted_title(title, report.highlights)
            _line(title)
        if report.columns:
            for text in self._table_lines(report):
                _line(text)

    def _table_lines(self, report: Report) -> Iterator[str]:
        writer = self._writer(report.columns)
        if not self.is_terminal_table or not writer.header:
            return writer.lines(report.rows)

        return whole_table(writer.header, [writer.cells(row) for row in report.rows], color=self._wants_color())

    def _writer(self, columns: Sequence[Column], *, is_stream: bool = False) -> TableWriter:
        return TableWriter(
            columns,
            wide=self.format == "wide",
            color=self._wants_color() and not is_stream,
            is_terminal=sys.stdout.isatty(),
            is_stream=is_stream,
        )

    def _wants_color(self) -> bool:
        if self._color == "always":
            return True
        if self._color == "never" or os.environ.get("NO_COLOR"):
            return False
        return sys.stdout.isatty() and os.environ.get("TERM") != "dumb"


def _json(schema: str, data: Json) -> str:
    return json_text(with_schema(schema, data))


def note(*lines: str) -> None:
    """Print a message for people on standard error, one or more lines. Never data. A terminal gets them wrapped."""
    wipe_progress()
    if sys.stderr.isatty():
        lines = tuple(part for line in lines for part in wrap_message(line, terminal_width(sys.stderr)))
    print(*map(printable, lines), sep="\n", file=sys.stderr, flush=True)


def draw_progress(line: str) -> None:
    """Show a line on the terminal in place of the last one. Any other output removes it."""
    global _in_place
    sys.stderr.write(f"\r\x1b[K{line}")
    _in_place = True
    sys.stderr.flush()


def wipe_progress() -> None:
    """Remove the progress line, if there is one, before other output or at the end of the work."""
    global _in_place
    if _in_place:
        _in_place = False
        sys.stderr.write("\r\x1b[K")
        sys.stderr.flush()


def _flushed[T](parts: Iterable[T]) -> Iterator[T]:
    """Give each part, and flush the output before waiting for the next one."""
    for part in parts:
        yield part
        del part
        sys.stdout.flush()


def _line(text: str) -> None:
    wipe_progress()
    sys.stdout.write(text + "\n")
