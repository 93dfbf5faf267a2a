"""The settings beside the cluster file: node.toml for all nodes, node.NAME.toml for one node, and gateway.toml."""

import re
from collections.abc import Mapping
from pathlib import Path
from typing import Any, Final, NamedTuple

import tomli_w

from raftctl.deploy.schedule import SCHEDULE_FILE
from raftctl.deploy.state import Placement
from raftnode.config.gateway_options import DEFAULTS, PARSERS, option_for
from raftnode.config.settings import SETTINGS, NodeSettings, SettingsError, parse_toml, parse_values, read_file, unknown

GATEWAY_FILE: Final = "gateway.toml"
HEAD: Final = "# Each deployment replaces this file. Edit the node.toml beside the cluster file instead.\n\n"


class SettingsFile(NamedTuple):
    """The node.toml for one machine."""

    text: str
    values: Mapping[str, Any]


def is_settings_file(name: str) -> bool:
    return name in (SCHEDULE_FILE, GATEWAY_FILE) or re.fullmatch(r"node(\.[\w.-]+)?\.toml", name) is not None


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


def gateway_arguments(directory: Path) -> tuple[str, ...]:
    """Return the gateways' options, with the defaults; none without the file. Raises SettingsError."""
    path, values = directory / GATEWAY_FILE, DEFAULTS._asdict()
    if (data := read_file(path, missing_ok=True)) is None:
        return ()
    for key, value in parse_toml(path, data).items():
        if key not in values:
            raise SettingsError(path, key, None, unknown("key", key, values))
        try:
            values[key] = PARSERS[key](str(value))
        except ValueError as error:
            raise SettingsError(path, key, value, str(error)) from None
    return tuple(f"{option_for(key)}={value}" for key, value in values.items())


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
