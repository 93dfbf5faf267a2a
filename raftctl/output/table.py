"""Prints tables as aligned text, on a terminal with states in color. Nothing is ever cut off."""

import os
from collections.abc import Iterator, Sequence
from contextlib import suppress
from itertools import zip_longest
from typing import Final

lazy from rich.cells import cell_len
lazy from rich.table import Table
lazy from rich.text import Text

from raftctl.output.report import Column, Highlight, Report
from raftctl.output.text import local_time
from raftnode.cli_common.text import printable
from raftnode.config.values import parse_whole

CELL_WHOLE: Final = 26
"""A cell of at most this many characters is never broken on a terminal: a time has 24."""

CELL_ALIGNED: Final = 64
"""A cell of at most this many characters always widens its column."""

BLANKS_MAX: Final = 4096
"""How many blanks a longer cell may add to its column, or as many as the column has text, if that is more."""

TERMINAL_MAX: Final = 10_000
"""The most columns and lines of a terminal; a variable that says more is ignored."""

TERMINAL_COLUMNS: Final = 80
"""The width to use if the terminal does not report its size."""

GAP: Final = 2
"""The spaces after a column."""

SEPARATORS: Final = ",/:-_"
"""A word that is longer than a line is broken after one of these, the best first."""

_STYLES: Final = {
    "healthy": "green",
    "leader": "bold",
    "lagging": "yellow",
    "joining": "yellow",
    "no-leader": "yellow",
    "damaged": "red",
    "isolated": "red",
    "rejected": "red",
    "foreign": "red",
    "electing": "yellow",
    "full": "yellow",
    "down": "red",
    "unreachable": "red",
}

_HIGHLIGHTS: Final = {
    "HEALTHY": "bold green",
    "DEGRADED": "bold yellow",
    "NO QUORUM": "bold red",
    "NO LEADER": "bold red",
    "SILENT": "bold red",
    "DOWN": "bold red",
    "critical": "bold red",
    "warning": "bold yellow",
}

_CODES: Final = {"bold": "1", "dim": "2", "red": "31", "green": "32", "yellow": "33"}


class TableWriter:
    """Writes a table, all at once or part by part.

    The header is printed above the first part. Later parts may widen the columns. On a terminal or with `color`, long
    cells continue on the next line. `is_stream`: each part is one row, so a long cell widens no column and stays whole.
    """

    def __init__(
        self,
        columns: Sequence[Column],
        *,
        wide: bool,
        color: bool = False,
        is_terminal: bool = False,
        is_stream: bool = False,
    ) -> None:
        self._shown = [i for i, c in enumerate(columns) if wide or not c.wide]
        self._times = [i for i, c in enumerate(columns) if c.is_time and is_terminal]
        self.header = [columns[i].name for i in self._shown]
        self._color = color
        self._room = terminal_columns() if color or (is_terminal and not is_stream) else None
        self._separators = SEPARATORS if is_terminal else ""
        self._width_max = CELL_ALIGNED if is_stream else None
        self._widths: list[int] = []

    def lines(self, rows: Sequence[Sequence[str | None]]) -> Iterator[str]:
        """Give the lines of the next rows."""
        if not self.header:
            return
        texts = [self.cells(row) for row in rows]
        is_first = not self._widths
        widths = column_widths(self.header, texts)
        if self._width_max is not None:
            widths = [min(width, self._width_max) for width in widths]
        self._widths = widths if is_first else list(map(max, widths, self._widths, strict=True))
        if self._room is None:
            if is_first:
                yield aligned(self.header, self._widths)
            for cells in texts:
                yield aligned(cells, self._widths)
            return
        fitted = fit(self._widths, self._room)
        if is_first:
            yield aligned(self.header, fitted, ["bold"] * len(fitted) if self._color else ())
        for cells in texts:
            yield from self._folded(cells, fitted)

    def cells(self, row: Sequence[str | None]) -> list[str]:
        """Return the texts of a row's cells in the columns of the header."""
        if self._times:
            row = [local_time(cell) if i in self._times and cell else cell for i, cell in enumerate(row)]
        return [_text(row[i]) for i in self._shown]

    def _folded(self, cells: Sequence[str], fitted: Sequence[int]) -> Iterator[str]:
        """Give a row's lines. A cell that did not widen its column stays whole: the terminal breaks its line."""
        styles = state_styles(cells) if self._color else ()
        parts = [
            fold(cell, width, self._separators) if width < whole and width < cell_width(cell) <= whole else [cell]
            for cell, width, whole in zip(cells, fitted, self._widths, strict=True)
        ]
        for line in zip_longest(*parts, fillvalue=""):
            yield aligned(line, fitted, styles)


def state_styles(cells: Sequence[str]) -> list[str]:
    """Return the style of each cell: a state has a color."""
    return [_STYLES.get(cell, "") for cell in cells]


def _text(cell: str | None) -> str:
    return "-" if cell is None else printable(cell)


def aligned(row: Sequence[str], widths: Sequence[int], styles: Sequence[str] = (), gap: int = GAP) -> str:
    """Return a row as a line, with these widths and styles."""
    blanks = [" " * (w - cell_width(c)) for c, w in zip(row, widths, strict=True)]
    if any(styles):
        row = [painted(c, style) for c, style in zip(row, styles, strict=True)]
    return (" " * gap).join(map(str.__add__, row, blanks, strict=True)).rstrip()


def painted(text: str, style: str) -> str:
    """Return a text in a style, such as "bold red"."""
    return f"\x1b[{';'.join(_CODES[word] for word in style.split())}m{text}\x1b[0m" if text and style else text


def painted_title(title: str, highlights: Sequence[Highlight]) -> str:
    """Return a title with its highlights in color. A highlight that is not in its place is skipped."""
    for before, word in reversed(highlights):
        if title.startswith(before + word):
            title = before + painted(word, _HIGHLIGHTS.get(word, "")) + title.removeprefix(before + word)
    return title


def cell_width(text: str) -> int:
    """Return a text's width on a terminal, where a wide character takes two cells."""
    if text.isascii():
        return len(text)

    return cell_len(text)


def plain_lines(report: Report, *, wide: bool) -> list[str]:
    """Return a report as lines of plain text, its title first."""
    title = [printable(report.title, keep="\n")] if report.title else []
    return [*title, *TableWriter(report.columns, wide=wide).lines(report.rows)]


def fold(text: str, width: int, separators: str = "") -> list[str]:
    """Return a text as lines of at most this width, broken between words, or else after one of the `separators`."""
    lines = []
    begin = 0
    while begin < len(text):
        end = _fitting(text, begin, width)
        space = text.rfind(" ", begin, end + 1) if end < len(text) else -1
        if space > begin:
            lines.append(text[begin:space])
            begin = space + 1
        else:
            if end < len(text):
                # A separator in the first half would leave too short a line.
                ends = [text.rfind(mark, begin + 1, end) + 1 for mark in separators]
                end = next((at for at in ends if at > (begin + end) // 2), max(ends, default=0) or end)
            lines.append(text[begin:end])
            begin = end
    return lines or [""]


def _fitting(text: str, begin: int, width: int) -> int:
    """Return the end of the part of `text` that begins at `begin` and has at most this width."""
    end = begin + width
    while end > begin + 1 and cell_width(text[begin:end]) > width:
        end -= 1
    return end


def fit(widths: Sequence[int], room: int) -> list[int]:
    """Return the columns' widths, reduced to fit into `room` if possible.

    Ids, indexes and times stay whole: only columns of long cells shrink, the widest first, to no less than
    half of CELL_WHOLE.
    """
    least = [width if width <= CELL_WHOLE else CELL_WHOLE // 2 for width in widths]
    return shrunk(widths, least, room - GAP * len(widths))


def shrunk(widths: Sequence[int], least: list[int], total: int) -> list[int]:
    """Return widths that add up to at most `total` if `least` allows it. The widest shrinks first."""
    fitted = list(widths)
    excess = sum(widths) - total
    while excess > 0 and fitted != least:
        widest = max((at for at in range(len(fitted)) if fitted[at] > least[at]), key=fitted.__getitem__)
        fitted[widest] -= 1
        excess -= 1
    return fitted


def most_important(
    header: Sequence[str], widths: Sequence[int], importance: Sequence[str], room: int, gap: int = GAP
) -> list[int]:
    """Return the positions of the columns that fit into `room`, chosen by importance. The first is always there."""
    chosen: list[int] = []
    for name in importance:
        at = header.index(name)
        room -= min(widths[at], CELL_WHOLE // 2 if widths[at] > CELL_WHOLE else widths[at]) + gap * bool(chosen)
        if room < 0 and chosen:
            break
        chosen.append(at)
    return sorted(chosen)


def terminal_columns() -> int:
    """Return the terminal's width, even if standard output goes through a pager."""
    with suppress(ValueError):
        return parse_whole(os.environ.get("COLUMNS", ""), 1, TERMINAL_MAX)
    for descriptor in (1, 2, 0):
        with suppress(OSError):
            if columns := os.get_terminal_size(descriptor).columns:
                return columns
    return TERMINAL_COLUMNS


def column_widths(header: Sequence[str], rows: Sequence[Sequence[str]]) -> list[int]:
    """Return how many cells of the terminal each column needs."""
    return [_column_width(list(map(cell_width, column))) for column in zip(header, *rows, strict=True)]


def _column_width(cells: list[int]) -> int:
    """Return the width of a column's widest cell, without a few long cells that would fill the column with blanks."""
    if max(cells) <= CELL_ALIGNED:
        return max(cells)
    cells.sort()
    text = sum(cells)
    while cells[-1] > CELL_ALIGNED and cells[-1] * len(cells) - text > max(text, BLANKS_MAX):
        text -= cells.pop()
    return cells[-1]


def rich_table(header: Sequence[str], rows: Sequence[Sequence[str]], widths: Sequence[int], gap: int) -> Table:
    """Return the table with its states in color, for a screen."""
    table = Table(box=None, pad_edge=False, padding=(0, gap, 0, 0), header_style="bold")
    for name, width in zip(header, widths, strict=True):
        table.add_column(name, overflow="fold", no_wrap=False, width=width)
    for row in rows:
        table.add_row(*(Text(cell, style=_STYLES.get(cell, "")) for cell in row))
    return table
