"""Converts data to JSON, in which every schema is defined, and to YAML; and long lists to all formats, piece by piece.

Only one part of a long list is in memory at a time. Its output begins with the first item or the end of the list, so an
earlier error leaves no output.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping
from typing import Any, Final
lazy from json import dumps

from raftctl.output.report import Json, StreamedList
from raftnode.cli_common.text import printable
lazy from raftctl.output.table import TableWriter


def json_text(value: Any) -> str:
    """Return `value` as one line of JSON, with escapes for all characters that control a terminal."""
    text = dumps(value, ensure_ascii=False, separators=(",", ":"))
    return text if text.isprintable() else text.translate(_ESCAPES)


class _JsonEscapes(dict[int, str]):
    """The escapes of characters that `dumps` does not escape.

    Characters beyond 0xffff stay: they control no terminal, and YAML would read JSON's escape as two.
    """

    def __missing__(self, code: int) -> str:
        character = chr(code)
        self[code] = found = character if character.isprintable() or code > 0xFFFF else f"\\u{code:04x}"
        return found


_ESCAPES: Final = _JsonEscapes()


def with_schema(schema: str, data: Json) -> dict[str, Any]:
    """Return `data` with its schema in front."""
    return {"schema": f"raftctl.{schema}/1", **data}


def yaml_text(value: Any, indent: int = 0) -> str:
    """Return plain JSON data as YAML. Texts are quoted as in JSON, which YAML reads as the same text."""
    pad = "  " * indent
    if isinstance(value, Mapping) and value:
        return "\n".join(f"{pad}{_yaml_key(k)}:{_yaml_child(v, indent)}" for k, v in value.items())
    if isinstance(value, list | tuple) and value:
        return "\n".join(f"{pad}- {yaml_text(item, indent + 1).lstrip()}" for item in value)
    return pad + _yaml_scalar(value)


def _yaml_scalar(value: Any) -> str:
    text = json_text(value)
    # YAML 1.1 reads 1e-05 as a string: a float needs its point.
    return text.replace("e", ".0e") if isinstance(value, float) and "." not in text else text


def _yaml_key(key: str) -> str:
    return (
        key
        if key.isidentifier() and key.lower() not in ("y", "n", "yes", "no", "on", "off", "null", "true", "false")
        else json_text(key)
    )


def _yaml_child(value: Any, indent: int) -> str:
    if isinstance(value, Mapping | list | tuple) and value:
        return "\n" + yaml_text(value, indent + 1)
    return " " + _yaml_scalar(value)


def json_pieces[T](
    listing: StreamedList[T], parts: Iterable[Iterable[T]], closing: Callable[[], Json]
) -> Iterator[str]:
    """Give the same JSON document as a report with the whole list, and a line end. `closing` adds fields."""
    before, after = _around(listing)
    opening = f"{json_text(before)[:-1]},{json_text(listing.around.items)}:["
    separator = opening
    for part in parts:
        for item in part:
            yield separator + json_text(listing.record(item))
            separator = ","
    after = {**after, **closing()}
    yield (opening if separator is opening else "") + "]" + (f",{json_text(after)[1:]}" if after else "}") + "\n"


def yaml_pieces[T](
    listing: StreamedList[T], parts: Iterable[Iterable[T]], closing: Callable[[], Json]
) -> Iterator[str]:
    """Give the same YAML document as a report with the whole list, and a line end. `closing` adds fields."""
    before, after = _around(listing)
    opening = f"{yaml_text(before)}\n{listing.around.items}:"
    for part in parts:
        for item in part:
            yield f"{opening}\n{yaml_text([listing.record(item)], 1)}"
            opening = ""
    after = {**after, **closing()}
    yield (f"{opening} []" if opening else "") + (f"\n{yaml_text(after)}" if after else "") + "\n"


def json_lines[T](listing: StreamedList[T], parts: Iterable[Iterable[T]]) -> Iterator[str]:
    """Give a line of JSON for each item."""
    schema = listing.around.item_schema or listing.around.schema
    for part in parts:
        for item in part:
            yield json_text(with_schema(schema, listing.record(item))) + "\n"


def name_lines[T](listing: StreamedList[T], parts: Iterable[Iterable[T]]) -> Iterator[str]:
    """Give a line for each item's name."""
    for part in parts:
        for item in part:
            yield printable(listing.name(item)) + "\n"


def table_lines[T](listing: StreamedList[T], parts: Iterable[Iterable[T]], table: TableWriter) -> Iterator[str]:
    """Give the lines of a table. An empty table still has its header."""
    is_empty = True
    for part in parts:
        if rows := list(map(listing.row, part)):
            is_empty = False
            yield from (f"{line}\n" for line in table.lines(rows))
    if is_empty:
        yield from (f"{line}\n" for line in table.lines([]))


def _around[T](listing: StreamedList[T]) -> tuple[Json, Json]:
    """Return the fields before the list, and those after it."""
    fields = list(with_schema(listing.around.schema, listing.around.data).items())
    at = [name for name, _ in fields].index(listing.around.items)
    return dict(fields[:at]), dict(fields[at + 1 :])
