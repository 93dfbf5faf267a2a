"""The settings beside the cluster file: node.toml for all nodes, and node.NAME.toml for the exceptions of one."""

import re
from collections.abc import Mapping
from pathlib import Path
from typing import Any, Final, NamedTuple

import tomli_w

from raftctl.deploy.schedule import SCHEDULE_FILE
from raftctl.deploy.state import Placement
from raftnode.config.settings import SETTINGS, NodeSettings, SettingsError, parse_toml, parse_values, read_file

HEAD: Final = "# Each deployment replaces this file. Edit the node.toml beside the cluster file instead.\n\n"


class SettingsFile(NamedTuple):
    """The node.toml for one machine."""

    text: str
    values: Mapping[str, Any]


def is_settings_file(name: str) -> bool:
    return name == SCHEDULE_FILE or re.fullmatch(r"node(\.[\w.-]+)?\.toml", name) is not None


def settings_files(directory: Path) -> list[Path]:
    return sorted(path for path in directory.glob("*.toml") if is_settings_file(path.name) and path.is_file())


def wanted_settings(directory: Path, place: Placement) -> SettingsFile | None:
    """Return a node's checked settings; None if the directory has none for it. Raises SettingsError."""
    document: dict[str, dict[str, Any]] = {}
    values: dict[str, Any] = {}
    last = None
    for path in (directory / "node.toml", directory / f"node.{place.name}.toml"):
        if (data := read_file(path, missing_ok=True)) is None:
            continue
        own = parse_toml(path, data.replace(b"{host}", place.address.rpartition(":")[0].encode()))
        values |= parse_values(path, own)
        for section, table in own.items():
            document.setdefault(section, {}).update(table)
        if values.get("tls.mode") == "off":
            raise SettingsError(path, "tls.mode", "off", "a deployed cluster uses TLS")
        last = path
    if last is None:
        return None
    NodeSettings.from_values(last, values)
    return SettingsFile(HEAD + tomli_w.dumps(document), values)


def values_in(text: str) -> dict[str, Any] | None:
    """Return the values in a machine's node.toml; None if the file is invalid."""
    path = Path("node.toml")
    try:
        return parse_values(path, parse_toml(path, text.encode()))
    except SettingsError:
        return None


def changed_keys(wanted: SettingsFile, text: str) -> set[str]:
    """Return the settings that differ from those in a machine's file. An invalid file differs as a whole."""
    found = values_in(text)
    if found is None:
        return {"all settings"}
    return {s.key for s in SETTINGS if wanted.values.get(s.key, s.default) != found.get(s.key, s.default)}
