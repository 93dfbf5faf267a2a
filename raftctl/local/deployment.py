"""Finds the cluster file through which a node is operated, and the id of a deployed cluster."""

import os
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import Final

import msgspec

from raftctl.local.contexts import share_address
from raftnode.cli_common.errors import CommandError, ConditionFalse
from raftnode.config import data_files
from raftnode.wire.files import decode_text
lazy from raftctl.local.cluster_files import load_cluster_file
lazy from raftnode.config.cluster_file import ClusterFile
lazy from raftnode.config.deployed import deployed_from

_STATE: Final = "deployed/state.json"


class _Member(msgspec.Struct):
    address: str


class _Recorded(msgspec.Struct):
    """The fields of the deployment's `State` that other commands need."""

    cluster_id: str = ""
    members: tuple[_Member, ...] = ()


def is_deployment(directory: Path) -> bool:
    """Return whether `raftctl deploy` has used this directory."""
    return os.path.exists(directory / _STATE)


def with_deployed_id(file: ClusterFile, warn: Callable[[str], None] | None) -> ClusterFile:
    """Return a cluster file with the id that `raftctl deploy` has recorded for its nodes, if it gives none.

    Without `warn`, an unusable record raises ConditionFalse, because another cluster may have the file's name.
    """
    if file.given_id or not is_deployment(file.path.parent):
        return file
    path = file.path.parent / _STATE
    try:
        recorded = msgspec.json.decode(decode_text(path.read_bytes()), type=_Recorded)
    except (OSError, ValueError, msgspec.DecodeError) as error:
        if warn is None:
            next_step = f"repair it, or write the cluster's id under [cluster] in {file.path}"
            why = f"{path} cannot be used: {error}"
            raise ConditionFalse("the cluster's id is not known", why, next_step, code="E_DAMAGED") from error
        warn(f"warning: the cluster's id is not checked, because {path} cannot be used: {error}")
        return file
    # Until its restore, a drill in a copy of the directory has production's record, but other nodes.
    is_own = share_address([member.address for member in recorded.members], [node.address for node in file.nodes])
    if not is_own or not recorded.cluster_id:
        return file
    return replace(file, id=recorded.cluster_id, given_id=recorded.cluster_id)


def deployment_of(credentials: str) -> str:
    """Return the cluster file of `raftctl deploy`, if the credentials are in its pki/ or on one of its nodes."""
    parent = Path(os.path.abspath(credentials)).parent
    if not is_deployment(parent.parent):
        return deployed_from(str(parent))
    paths = sorted(parent.parent.glob("*.toml"), key=lambda path: (path.name != "cluster.toml", path))
    return next((str(file.path) for file in _cluster_files(paths)), "")


def local_cluster_of(data_dirs: Iterable[str]) -> ClusterFile | None:
    """Return the file of `cluster init` that has made one of these directories on this machine."""
    for path in map(os.path.abspath, data_dirs):
        home = Path(path).parent.parent
        renamed = sorted(home.glob("*.toml")) if ran_under_cluster_up(path) else []
        for file in _cluster_files([home / "cluster.toml", *renamed]):
            if any(node.data_dir and os.path.abspath(node.data_path) == path for node in file.nodes):
                return file
    return None


def ran_under_cluster_up(data_dir: str) -> bool:
    """Return whether `cluster up` or `add` has started a node on this directory. Only they make the log file."""
    return os.path.exists(os.path.join(data_dir, data_files.LOG))


def _cluster_files(paths: Iterable[Path]) -> Iterator[ClusterFile]:
    """Yield those of the files that are usable cluster files."""
    for path in filter(os.path.isfile, paths):
        with suppress(CommandError):
            yield load_cluster_file(str(path), data_dirs=False, warn=lambda *_: None)
