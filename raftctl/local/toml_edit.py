"""Changes values in a TOML file that people also edit: comments, order and layout stay."""

import tomllib
from collections.abc import Iterator, Mapping
from typing import Any

import tomli_w

TablePath = tuple[str, ...]
"""The names that lead to a table; () is the top of the file."""


def change_toml(text: str, wanted: Mapping[str, Any]) -> str:
    """Return `text`, which is valid TOML, changed so that it holds `wanted`.

    If the file has forms that this function does not know, such as inline tables, it is rewritten without comments.
    """
    try:
        changed = _changed(text.replace("\r\n", "\n"), wanted)
        is_right = tomllib.loads(changed) == wanted
    except ValueError:
        is_right = False
    if not is_right:
        changed = tomli_w.dumps(wanted)
    return changed.replace("\n", "\r\n") if "\r\n" in text else changed


def _changed(text: str, wanted: Mapping[str, Any]) -> str:
    tables = dict(_tables(wanted, ()))
    result = ""
    for path, heading, body in _sections(text.splitlines(keepends=True)):
        if path in tables:
            result += heading + _with_values(body, tables.pop(path))
        else:
            # The comments at the end belong to the next table.
            content = [number for number, line in enumerate(body) if not _is_comment(line)]
            result += "".join(body[content[-1] + 1 if content else 0 :])
    for path, values in tables.items():
        if values:
            result += "" if result.endswith("\n") or not result else "\n"
            result += f"\n{_heading(path)}{tomli_w.dumps(values)}"
    return result


def _tables(table: Mapping[str, Any], path: TablePath) -> Iterator[tuple[TablePath, dict[str, Any]]]:
    """Yield each table with its values, without subtables."""
    yield path, {key: value for key, value in table.items() if not isinstance(value, dict)}
    for key, value in table.items():
        if isinstance(value, dict):
            yield from _tables(value, (*path, key))


def _sections(lines: list[str]) -> Iterator[tuple[TablePath, str, list[str]]]:
    """Yield each table's path, heading and other lines. The lines at the top come first, without a heading."""
    path: TablePath = ()
    heading, begin = "", 0
    for number, line in enumerate(lines):
        if line.lstrip().startswith("["):
            try:
                table: Any = tomllib.loads(line)
            except ValueError:
                # The line continues a list.
                continue
            yield path, heading, lines[begin:number]
            path, heading, begin = (), line, number + 1
            while isinstance(table, dict) and table:
                ((name, table),) = table.items()
                path = (*path, name)
    yield path, heading, lines[begin:]


def _with_values(lines: list[str], wanted: dict[str, Any]) -> str:
    """Return a table's lines with these values. New ones follow the others."""
    missing = dict(wanted)
    result = statement = comments = ""
    for line in lines:
        if not statement and _is_comment(line):
            comments += line
            continue
        statement += line
        try:
            values = tomllib.loads(statement)
        except ValueError:
            # The value continues in the next line.
            continue
        result += comments
        if all(key in wanted and wanted[key] == value for key, value in values.items()):
            result += statement
        else:
            new = {key: wanted[key] for key in values if key in wanted}
            result += tomli_w.dumps(new).rstrip("\n") + _end(statement, values) if new else ""
        missing = {key: value for key, value in missing.items() if key not in values}
        statement = comments = ""
    if missing:
        result += ("" if result.endswith("\n") or not result else "\n") + tomli_w.dumps(missing)
    return result + comments + statement


def _end(statement: str, values: dict[str, Any]) -> str:
    """Return what follows a statement's value: a comment, or only the end of the line."""
    for position, character in enumerate(statement):
        if character == "#":
            try:
                if tomllib.loads(statement[:position]) == values:
                    return f"  {statement[position:]}"
            except ValueError:
                # This # is inside the value.
                continue
    return "\n"


def _is_comment(line: str) -> bool:
    return not line.strip() or line.lstrip().startswith("#")


def _heading(path: TablePath) -> str:
    nested: dict[str, Any] = {"x": 0}
    for name in reversed(path):
        nested = {name: nested}
    return tomli_w.dumps(nested).removesuffix("x = 0\n")
