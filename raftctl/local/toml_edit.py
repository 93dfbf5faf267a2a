"""Changes values in a TOML file that people also edit: comments, order and layout stay."""

import tomllib
from collections.abc import Mapping, MutableMapping, Sequence
from itertools import takewhile
from typing import Any

import tomli_w
import tomlkit
from tomlkit.exceptions import TOMLKitError
from tomlkit.items import AoT, Array, Item, Table, Whitespace


def change_toml(text: str, wanted: Mapping[str, Any]) -> str:
    """Return `text`, which is valid TOML, changed so that it holds `wanted`.

    tomlkit gets some rare layouts wrong, such as a new table among dotted keys. The file is then written anew, without
    its comments.
    """
    try:
        document = tomlkit.parse(text.replace("\r\n", "\n"))
        _update(document, wanted)
        changed = tomlkit.dumps(document)
        is_right = tomllib.loads(changed) == wanted
    except TOMLKitError, LookupError, ValueError:
        is_right = False
    if not is_right:
        changed = tomli_w.dumps(wanted)
    return changed.replace("\n", "\r\n") if "\r\n" in text else changed


def _update(table: MutableMapping[str, Any], wanted: Mapping[str, Any]) -> None:
    """Make a table equal to `wanted`, and touch only the values that differ."""
    for key in [key for key in table if key not in wanted]:
        _delete(table, key)
    for key, value in wanted.items():
        if isinstance(value, dict) and isinstance(table.get(key), dict):
            _update(table[key], value)
        elif _are_tables(table.get(key)) and _are_tables(value):
            _drop_surplus(table[key], value)
            for old, new in zip(table[key], value, strict=False):
                _update(old, new)
            for new in value[len(table[key]) :]:
                _append(table[key], new)
        elif isinstance(table, Table) and key not in table and not isinstance(value, dict):
            _add(table, key, value)
        elif table.get(key) != value:
            table[key] = value


def _add(table: Table, key: str, value: object) -> None:
    """Add a key before the comments at the end of a table, because they describe the next table."""
    ending = _ending(table)
    del table.value.body[len(table.value.body) - len(ending) :]
    table[key] = value
    for item in ending:
        table.raw_append(None, item)


def _ending(table: Table) -> list[Item]:
    """Return the comments and blank lines after the last key of a table."""
    entries = takewhile(lambda entry: entry[0] is None, reversed(table.value.body))
    return [item for _, item in entries][::-1]


def _are_tables(value: object) -> bool:
    return isinstance(value, list) and bool(value) and all(isinstance(item, dict) for item in value)


def _append(tables: AoT | Array, values: Mapping[str, Any]) -> None:
    """Add a table to an array of them. If they have headers, a blank line precedes it."""
    if isinstance(tables, Array):
        tables.append(values)
        return
    table, last = tomlkit.table(), tables[-1].as_string()
    table.update(values)
    if last.endswith("\n\n"):
        table.add(tomlkit.nl())
    else:
        table.trivia.indent = "\n" if last.endswith("\n") else "\n\n"
    tables.append(table)


def _drop_surplus(tables: AoT | Array, wanted: Sequence[Mapping[str, Any]]) -> None:
    """Delete the tables that a shorter array lacks. The comments around one stay."""
    for index in reversed(range(len(tables))):
        if len(tables) <= len(wanted) or tables[index] in wanted:
            continue
        if isinstance(tables, AoT) and index == 0:
            _pass_comments_on(tables[0], tables[1])
        elif isinstance(tables, AoT):
            body = tables[index - 1].value.body
            while body and isinstance(body[-1][1], Whitespace):
                body.pop()
            body += [(None, item) for item in _ending(tables[index])]
        del tables[index]


def _pass_comments_on(deleted: Table, following: Table) -> None:
    """Keep the comments at the end of a deleted table, because they describe the next table."""
    comments = "".join(item.as_string() for item in _ending(deleted))
    following.trivia.indent = comments.lstrip("\n") + following.trivia.indent


def _delete(table: MutableMapping[str, Any], key: str) -> None:
    keys = list(table)
    deleted, *following = (table[name] for name in keys[keys.index(key) :])
    if isinstance(deleted, Table) and following and isinstance(following[0], Table):
        _pass_comments_on(deleted, following[0])
    del table[key]
