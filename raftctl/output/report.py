"""The output of a command: one report for all formats."""

from collections.abc import Callable, Mapping, Sequence
from typing import Any, NamedTuple

from raftctl.output.text import escape_text

Json = Mapping[str, Any]


class Column(NamedTuple):
    """A table's column. `wide`: shown only with `-o wide`. `is_time`: its cells are times, local on a terminal.

    `of` selects the column's value from a JSON record: a key, or a function. By default, the key is the column's name.
    """

    name: str
    wide: bool = False
    is_time: bool = False
    of: str | Callable[[Json], str | None] = ""

    def cell(self, record: Json) -> str | None:
        """Return the record's text in this column; None if it has no value."""
        if callable(self.of):
            return self.of(record)
        value = record.get(self.of or self.name.lower().replace(" ", "_"))
        if isinstance(value, bool):
            return "yes" if value else "no"
        return None if value is None else escape_text(str(value))


class Highlight(NamedTuple):
    """A word of a title that has a color, such as HEALTHY. `before` is all of the title before that word."""

    before: str
    word: str


class Report(NamedTuple):
    """The output of a command, for all formats.

    `data` is the JSON object without its schema. `items` names the list in it whose items `jsonl` prints one a line;
    without it, the whole object is one line. `names` is for `-o name`. `rows` may have None for "no value".
    """

    schema: str
    data: Json
    title: str = ""
    columns: Sequence[Column] = ()
    rows: Sequence[Sequence[str | None]] = ()
    items: str = ""
    item_schema: str = ""
    names: Sequence[str] = ()
    highlights: Sequence[Highlight] = ()
    """In the order of the title."""
    is_wrapped: bool = False
    """Whether the title is already laid out for the terminal."""

    def after(self, text: str) -> Report:
        """Return the report with `text` at the start of its title."""
        moved = [Highlight(text + before, word) for before, word in self.highlights]
        return self._replace(title=text + self.title, highlights=moved)


def table_rows(columns: Sequence[Column], records: Sequence[Json]) -> list[list[str | None]]:
    """Return the rows of a table that shows JSON records."""
    return [[column.cell(record) for column in columns] for record in records]


def list_report(
    schema: str, data: Json, items: str, item_schema: str, columns: Sequence[Column], *, name: str, title: str = ""
) -> Report:
    """Return the report of a list: the records in `data[items]` are its rows, and `name` is the key of their names."""
    records = data[items]
    names = [record[name] for record in records]
    return Report(schema, data, title, columns, table_rows(columns, records), items, item_schema, names)


class StreamedList[T](NamedTuple):
    """A list that is printed while it is read: the report around it, and an item's form in each format.

    `around` is a report without rows and names, with an empty list in its data in place of the items.
    """

    around: Report
    record: Callable[[T], Json]
    row: Callable[[T], Sequence[str | None]]
    name: Callable[[T], str]
