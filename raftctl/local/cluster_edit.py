"""Writes ids and new nodes into a cluster file, and deletes nodes from it. Its comments stay."""

import os
import tomllib
from collections.abc import Collection, Mapping
from itertools import count
from typing import Any

from raftctl.local.atomic_write import whole_file
from raftctl.local.toml_edit import change_toml
from raftnode.cli_common.errors import ConflictError
from raftnode.config.cluster_file import ClusterFile, ClusterNode, node_table
from raftnode.config.settings import SettingsError
from raftnode.wire.files import decode_text


def unique_ids(file: ClusterFile, assigned: Mapping[str, int]) -> dict[str, int]:
    """Return the ids that a leader has assigned, and one for each other node of the file, by name.

    Such a node keeps its id in the file, unless a member has got it.
    """
    ids = dict(assigned)
    free = count(max(*ids.values(), *(node.id for node in file.nodes)) + 1)
    for node in file.nodes:
        if node.name not in ids:
            ids[node.name] = next(free) if node.id in ids.values() else node.id
    return ids


def write_ids(file: ClusterFile, cluster_id: str, node_ids: Mapping[str, int]) -> None:
    """Change ids in the cluster file."""
    text, document = _read(file)
    _set_ids(document, cluster_id, node_ids)
    write_text(file, change_toml(text, document))


def text_with_node(file: ClusterFile, cluster_id: str, node: ClusterNode) -> str | None:
    """Return the file's text with the cluster's id and this node; None if it has both.

    In a table that exists, only the id and the kind change. Raises ConflictError if the file would be invalid.
    """
    text, document = _read(file)
    table = next((table for table in document["node"] if table["name"] == node.name), None)
    if table is None:
        data_dir = os.path.relpath(node.data_path, file.path.parent)
        document["node"].append(node_table(node) | {"data_dir": data_dir})
    elif table.get("kind", "voter") != node.kind:
        table["kind"] = node.kind
    _set_ids(document, cluster_id, unique_ids(file, {node.name: node.id}))
    if document == tomllib.loads(text):
        return None
    changed = change_toml(text, document)
    try:
        ClusterFile.parse(file.path, changed.encode(), tolerate=lambda _flaw: None)
    except SettingsError as error:
        raise ConflictError(
            f"{node.name} does not fit into {file.path}",
            f"with it, {error.key} {error.allowed}",
            "correct or delete that [[node]], then repeat the command",
        ) from error
    return changed


def text_without_node(file: ClusterFile, cluster_id: str, name: str, voters: Collection[str]) -> str | None:
    """Return the file's text with the cluster's id, and without this node; None if it would have none of the `voters`.

    A file needs a voter. If no table would say so, those of the `voters` are corrected.
    """
    text, document = _read(file)
    document["node"] = [table for table in document["node"] if table["name"] != name]
    text = change_toml(text, document)
    if all(table.get("kind", "voter") != "voter" for table in document["node"]):
        if not (promoted := [table for table in document["node"] if table["name"] in voters]):
            return None
        for table in promoted:
            table["kind"] = "voter"
    _set_ids(document, cluster_id, {})
    return change_toml(text, document)


def write_text(file: ClusterFile, text: str) -> None:
    """Replace the file's content. Its mode and owner stay."""
    with whole_file(str(file.path), replace=True, keep_access=True) as write:
        write(text.encode())


def _read(file: ClusterFile) -> tuple[str, dict[str, Any]]:
    text = decode_text(file.path.read_bytes())
    return text, tomllib.loads(text)


def _set_ids(document: dict[str, Any], cluster_id: str, node_ids: Mapping[str, int]) -> None:
    document["cluster"]["id"] = cluster_id
    for table in document["node"]:
        table["id"] = node_ids.get(table["name"], table["id"])
