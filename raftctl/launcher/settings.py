"""Gives a new node the settings of the members.

A member's settings are those of its next start, because a change may have reached the files and still wait for a
restart. The settings that the user has written for the new node always stay.
"""

from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any, Final, NamedTuple

from raftctl.cluster.view import View
from raftctl.local.toml_edit import change_toml
from raftnode.cli_common.errors import Unreachable
from raftnode.cli_common.text import name_list
from raftnode.config import data_files
from raftnode.config.cluster_file import ClusterNode
from raftnode.config.settings import (
    SETTINGS,
    NodeSettings,
    SettingsError,
    defaults_beside,
    parse_toml,
    parse_values,
    read_file,
    template,
)
from raftnode.provisioning.format import formatting
from raftnode.storage.filesystem import RealFilesystem, write_atomically
from raftnode.wire.details import NodeDetails

NOT_COPIED: Final = frozenset({"node.listen", "http.listen", "raft.priority"})
"""Each node has its own. A second node with the same address could not start."""

_BY_KEY: Final = {setting.key: setting for setting in SETTINGS}

_OFF: Final = 'mode = "off"'
_WARNING: Final = (
    "# Anyone who can reach this node's port can read and change everything. To use TLS, see node.toml(5)."
)

Shown = Mapping[str, str]
"""Settings by their dotted keys, each with its value as it is written in node.toml."""


class MemberSettings(NamedTuple):
    """The settings of all members that could be read."""

    by_name: Mapping[str, Shown]
    leader: str
    """It is in `by_name`, or is "" if there is no leader."""
    warnings: Sequence[str]


class SettingsCopy(NamedTuple):
    """The change of a new node's node.toml."""

    copied: Shown
    """The settings to add; empty if the file needs no change."""
    text: str
    """The file's new content."""
    warnings: Sequence[str]


NO_COPY: Final = SettingsCopy({}, "", ())


def read_members(view: View | None, details: Mapping[int, NodeDetails], local: Sequence[ClusterNode]) -> MemberSettings:
    """Return each member's settings, from its `details` or else from its directory among the `local` members.

    Raises Unreachable if the leader's settings are unknown.
    """
    directories = {node.name: node.data_path for node in local}
    names = {node.id: node.name for node in local}
    if view is not None:
        names = {member.id: member.name for member in view.members}
    found: dict[str, Shown] = {}
    warnings = []
    for node_id, name in names.items():
        if (answer := details.get(node_id)) is not None and answer.settings:
            found[name] = answer.settings | answer.waiting_settings
            if answer.settings_problem:
                warnings.append(f"the settings in force count for {name}, not its file: {answer.settings_problem}")
            elif waiting := sorted(answer.waiting_settings.keys() - NOT_COPIED):
                warnings.append(f"the file of {name} counts, although it has not loaded {name_list(waiting)} yet")
        elif name not in directories:
            warnings.append(f"the settings of {name} are not compared: it does not answer, and has no readable data")
        else:
            try:
                settings = NodeSettings.load(Path(directories[name], data_files.SETTINGS))
            except SettingsError as error:
                warnings.append(f"the settings of {name} are not compared: {error}")
            else:
                found[name] = {setting.key: setting.show(setting.value_in(settings)) for setting in SETTINGS}
    leader = "" if view is None or view.leader is None else view.leader.node_name
    if leader and leader not in found:
        why = "a new node gets the leader's settings, and it has not reported them"
        raise Unreachable(f"cannot read the settings of {leader}", why, "repeat the command")
    return MemberSettings(found, leader, warnings)


def plan_copy(node: ClusterNode, members: MemberSettings) -> SettingsCopy:
    """Return what a node's file lacks of the members' settings. Raises SettingsError if the result would be invalid."""
    path = Path(node.data_path, data_files.SETTINGS)
    content = read_file(path, missing_ok=True) or b""
    document = parse_toml(path, content)
    written = parse_values(path, document)
    warnings = [*members.warnings, *_own_settings(members, written)]
    wanted = {}
    for key in _BY_KEY:
        values = {name: settings[key] for name, settings in members.by_name.items() if key in settings}
        if key in NOT_COPIED or key in written or not values:
            continue
        if len(set(values.values())) == 1:
            wanted[key] = next(iter(values.values()))
            continue
        choice = "the default"
        if members.leader in values:
            wanted[key], choice = values[members.leader], f"the leader's, {values[members.leader]}"
        listed = ", ".join(f"{name} has {value}" for name, value in values.items())
        warnings.append(f"the nodes differ in {key}: {listed}; {node.name} gets {choice}")

    copied = _not_default(wanted, [*written])
    # A copied setting may change the default of another.
    copied |= _not_default(wanted, [*written, *copied])
    if copied and path.is_symlink():
        warnings.append(f"{path} is a link, and is not changed, so {node.name} lacks {assignments(copied)}")
        copied = {}
    added = parse_toml(path, "\n".join(f"{key} = {value}" for key, value in copied.items()).encode())
    parsed = parse_values(path, added)
    try:
        NodeSettings.from_values(path, written | parsed)
    except SettingsError as error:
        if copied:
            error.details = (f"{node.name} gets these settings from the members: {assignments(copied)}",)
        raise
    if content in (b"", template().encode()):
        return SettingsCopy(copied, settings_text(parsed), warnings)
    for section, table in added.items():
        document.setdefault(section, {}).update(table)
    return SettingsCopy(copied, change_toml(content.decode("utf-8-sig"), document), warnings)


def _not_default(wanted: Shown, chosen: Sequence[str]) -> dict[str, str]:
    """Return the `wanted` settings that differ from their defaults in a file with the `chosen` keys."""
    defaults = defaults_beside(chosen)
    return {key: value for key, value in wanted.items() if value != _BY_KEY[key].show(defaults[key])}


def _own_settings(members: MemberSettings, written: Mapping[str, Any]) -> Iterator[str]:
    """Yield a warning for each setting that a member has changed, and that is not copied."""
    for key in sorted(NOT_COPIED - written.keys()):
        default = _BY_KEY[key].show(_BY_KEY[key].default)
        if names := [name for name, settings in members.by_name.items() if settings.get(key, default) != default]:
            yield f"{key} of {name_list(names)} is not copied, because each node has its own"


def assignments(settings: Shown) -> str:
    return ", ".join(f"{key} = {value}" for key, value in settings.items())


def settings_text(chosen: Mapping[str, object]) -> str:
    """Return a new node.toml with these values. If they turn TLS off, it explains what that means."""
    return template(chosen).replace(_OFF, f"{_WARNING}\n{_OFF}")


def write_settings(data_dir: Path, text: str) -> None:
    """Write the node.toml of a directory, which is created if it is missing. Raises CommandError."""
    with formatting(data_dir):
        write_atomically(RealFilesystem(), str(data_dir / data_files.SETTINGS), text.encode())
