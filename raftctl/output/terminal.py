"""Lays out tables for a terminal, so that no line is too long and no line ends inside a word or a number."""

from collections.abc import Iterator, Sequence
from itertools import zip_longest
from typing import Final, NamedTuple

from raftctl.output.table import (
    CELL_WHOLE,
    GAP,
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

SEPARATORS: Final = "/-_,:"
"""A word that is longer than a line is broken after one of these."""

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


def wrapped_title(title: str) -> str:
    """Return the title of a table, broken between words."""
    room, lines = terminal_columns(), []
    for line in title.split("\n"):
        text = line.lstrip(" ")
        lines += [line] if cell_width(line) <= room else hanging(line.removesuffix(text), text, room)
    return "\n".join(lines)


def whole_table(header: Sequence[str], rows: Sequence[Sequence[str]], *, color: bool) -> Iterator[str]:
    """Give the lines of a table.

    If it is too wide, long texts continue on the next lines, and the columns move closer together. Columns that still
    do not fit follow in another table, which repeats the first column.
    """
    room, widths = terminal_columns(), column_widths(header, rows)
    beside_first = room - widths[0] - GAP
    least = [_least(width, [row[at] for row in rows], beside_first) for at, width in enumerate(widths)]
    for number, block in enumerate(_blocks(least, room)):
        gaps = len(block) - 1
        gap = GAP if sum(least[at] for at in block) + GAP * gaps <= room else 1
        fitted = shrunk([widths[at] for at in block], [least[at] for at in block], room - gap * gaps)
        if number:
            yield ""
        yield aligned([header[at] for at in block], fitted, ["bold"] * len(block) if color else (), gap)
        for row in rows:
            cells = [row[at] for at in block]
            # A cell that did not widen its column may have megabytes. It stays whole, and the terminal breaks it.
            parts = [
                fold(cell, width, SEPARATORS) if cell_width(cell) <= widths[at] else [cell]
                for cell, width, at in zip(cells, fitted, block, strict=True)
            ]
            for line in zip_longest(*parts, fillvalue=""):
                yield aligned(line, fitted, state_styles(cells) if color else (), gap)


def _least(width: int, cells: Sequence[str], room: int) -> int:
    """Return how narrow a column may become. A word that is longer than `room` must be broken anyway."""
    if width <= CELL_WHOLE:
        return width
    words = (cell_width(word) for cell in cells for word in cell.split(" "))
    return min(width, max([min(TEXT_MIN, max(room, CELL_WHOLE // 2)), *(word for word in words if word <= room)]))


def _blocks(widths: Sequence[int], room: int) -> list[list[int]]:
    """Return the positions of the columns in groups that fit into `room`. Each begins with the first column."""
    gap = 1 if sum(widths) + len(widths) - 1 <= room else GAP
    blocks = [[0]]
    for at in range(1, len(widths)):
        if len(blocks[-1]) > 1 and sum(widths[column] + gap for column in blocks[-1]) + widths[at] > room:
            blocks.append([0])
        blocks[-1].append(at)
    return blocks
