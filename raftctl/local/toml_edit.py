"""Changes values in a TOML file that people also edit: comments, order and layout stay."""

import tomllib
from collections.abc import Mapping, MutableMapping
from itertools import takewhile
from typing import Any

import tomli_w
import tomlkit
from tomlkit.exceptions import TOMLKitError
from tomlkit.items import AoT, Table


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
    except (TOMLKitError, LookupError, ValueError):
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
        elif isinstance(table.get(key), AoT) and isinstance(value, list) and len(value) == len(table[key]):
            for old, new in zip(table[key], value, strict=True):
                _update(old, new)
        elif table.get(key) != value:
            table[key] = value


def _delete(table: MutableMapping[str, Any], key: str) -> None:
    """Delete a key. The comments at the end of a deleted table stay, because they describe the next table."""
    keys = list(table)
    deleted, *following = (table[name] for name in keys[keys.index(key) :])
    if isinstance(deleted, Table) and following and isinstance(following[0], Table):
        ending = takewhile(lambda entry: entry[0] is None, reversed(deleted.value.body))
        comments = "".join(item.as_string() for _, item in reversed(list(ending)))
        following[0].trivia.indent = comments.lstrip("\n") + following[0].trivia.indent
    del table[key]
