"""Lays out tables for a terminal, so that no line is too long and no line ends inside a word or a number."""

from collections.abc import Iterator, Sequence
from itertools import zip_longest
from typing import Final, NamedTuple

from raftctl.output.table import (
    CELL_WHOLE,
    GAP,
    SEPARATORS,
    aligned,
    cell_width,
    column_widths,
    fold,
    painted,
    shrunk,
    state_styles,
    terminal_columns,
)
from raftnode.cli_common.text import printable

TEXT_MIN: Final = 20
"""The least width of a column with long texts."""

INDENT: Final = 4
"""Where a text continues if its column is too narrow for it."""


def hanging(start: str, text: str, room: int) -> list[str]:
    """Return the lines of a text that follows `start`. They stay in the text's column if its words fit there."""
    column, longest = cell_width(start), _longest_word(text)
    if room - column >= max(longest, TEXT_MIN):
        first, *rest = fold(text, room - column)
        return [(start + first).rstrip(), *(" " * column + line for line in rest)]
    first = fold(text, room - column)[0] if cell_width(text.partition(" ")[0]) < room - column else ""
    indent = min(INDENT, room - longest) if longest <= room else min(INDENT, room // 2)
    left = text.removeprefix(first).removeprefix(" ")
    rest = fold(left, room - indent, SEPARATORS) if left else []
    return [(start + first).rstrip(), *(" " * indent + line for line in rest)]


def padded(cells: Sequence[str], widths: Sequence[int]) -> str:
    """Return the beginning of a row, up to the column after these cells."""
    return "".join(cell + " " * (width + GAP - cell_width(cell)) for cell, width in zip(cells, widths, strict=True))


def _longest_word(text: str) -> int:
    return max(map(cell_width, text.split(" ")))


class Row(NamedTuple):
    """The cells of a row, and the style of all its lines."""

    cells: Sequence[str]
    style: str = ""


class FlowingTable:
    """A table that is printed part by part. Its last column is a text, which continues on the next lines."""

    def __init__(self, header: Sequence[str], *, color: bool, widths: Sequence[int] = ()) -> None:
        """`widths`: the least widths of the first columns, so that later rows do not move them."""
        self._header = header
        self._color = color
        self._widths = [*widths, *[0] * (len(header) - 1 - len(widths))]
        self._has_header = False

    def lines(self, rows: Sequence[Row]) -> Iterator[str]:
        """Give the lines of the next rows; the first time, also the header."""
        if not self._has_header:
            self._has_header = True
            rows = [Row(self._header, "bold"), *rows]
        texts = [list(map(printable, row.cells)) for row in rows]
        self._widths = [max([width, *(cell_width(t[at]) for t in texts)]) for at, width in enumerate(self._widths)]
        room = terminal_columns()
        for (*cells, text), row in zip(texts, rows, strict=True):
            for line in hanging(padded(cells, self._widths), text, room):
                yield painted(line, row.style) if self._color else line


def whole_table(header: Sequence[str], rows: Sequence[Sequence[str]], *, color: bool) -> Iterator[str]:
    """Give the lines of a table.

    If it is too wide, long texts continue on the next lines, and the columns move closer together. Cells that still do
    not fit stand below their row, each after the name of its column.
    """
    room, widths = terminal_columns(), column_widths(header, rows)
    beside_first = room - widths[0] - GAP
    least = [_least(width, [row[at] for row in rows], beside_first) for at, width in enumerate(widths)]
    count, gap = _columns_that_fit(least, room)
    fitted = shrunk(widths[:count], least[:count], room - gap * (count - 1))
    labels = [f"{name}: " for name in header[count:]]
    below = column_widths([""] * len(labels), [row[count:] for row in rows])
    yield aligned(header[:count], fitted, ["bold"] * count if color else (), gap)
    for row in rows:
        cells = row[:count]
        # A cell that did not widen its column may have megabytes. It stays whole, and the terminal breaks it.
        parts = [
            fold(cell, width, SEPARATORS) if cell_width(cell) <= whole else [cell]
            for cell, width, whole in zip(cells, fitted, widths, strict=False)
        ]
        for line in zip_longest(*parts, fillvalue=""):
            yield aligned(line, fitted, state_styles(cells) if color else (), gap)
        if set(row[count:]) - {"-", ""}:
            yield from _labeled(labels, row[count:], below, room)


def _labeled(labels: Sequence[str], cells: Sequence[str], widths: Sequence[int], room: int) -> Iterator[str]:
    """Give cells after their labels, as many in a line as fit. The `widths` align them with those of other rows."""
    line = ""
    for label, cell, width in zip(labels, cells, widths, strict=True):
        if line and cell_width(line) + GAP + len(label) + width > room:
            yield line.rstrip()
            line = ""
        line += " " * GAP + label
        if cell_width(line) + width > room:
            yield from hanging(line, cell, room)
            line = ""
        else:
            line += cell + " " * (width - cell_width(cell))
    if line:
        yield line.rstrip()


def _least(width: int, cells: Sequence[str], room: int) -> int:
    """Return how narrow a column may become. A word that is longer than `room` must be broken anyway."""
    if width <= CELL_WHOLE:
        return width
    words = (cell_width(word) for cell in cells for word in cell.split(" "))
    return min(width, max([min(TEXT_MIN, max(room, CELL_WHOLE // 2)), *(word for word in words if word <= room)]))


def _columns_that_fit(widths: Sequence[int], room: int) -> tuple[int, int]:
    """Return how many of the first columns fit into `room`, at least one, and the gap between them."""
    count = len(widths)
    if sum(widths) + count - 1 <= room < sum(widths) + GAP * (count - 1):
        return count, 1
    while count > 1 and sum(widths[:count]) + GAP * (count - 1) > room:
        count -= 1
    return count, GAP
