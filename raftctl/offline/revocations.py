"""Reads the revocations that the node of a data directory enforces, and whether it uses TLS."""

import os
from pathlib import Path
from typing import NamedTuple

from raftnode.config.data_files import SETTINGS
from raftnode.config.paths import exists
lazy from raftnode.config.access_file import ACCESS_FILE, AccessList
lazy from raftnode.config.settings import NodeSettings, SettingsError
lazy from raftnode.config.tls_path import recorded_tls_dir, tls_dir_of
lazy from raftnode.storage.filesystem import RealFilesystem
lazy from raftnode.storage.inspect import StorageError
lazy from raftnode.storage.revocation_file import read_revocations


class Gathered(NamedTuple):
    """The revocations for a backup, and whether its cluster has TLS."""

    revocations: frozenset[str] = frozenset()
    gaps: tuple[str, ...] = ()
    """Why some may be missing."""
    has_tls: bool = False


def tls_mode_of(data_dir: str) -> str:
    """Return the tls.mode of the node of a data directory. Its certificate may be elsewhere, and out of reach."""
    try:
        mode = NodeSettings.load(Path(data_dir, SETTINGS)).tls_mode
    except SettingsError:
        mode = ""
    return mode or ("required" if recorded_tls_dir(data_dir) or os.path.lexists(tls_dir_of(data_dir)) else "off")


def revocations_in_directory(data_dir: str) -> Gathered:
    """Return the node's copy of the shared list, and the revocations in its access.toml.

    An unusable file is only a gap, because it must not prevent the rescue of the data.
    """
    revocations: set[str] = set()
    gaps = []
    try:
        revocations.update(read_revocations(RealFilesystem(), data_dir).revocations)
    except StorageError as error:
        gaps.append(str(error))
    tls_dir = tls_dir_of(data_dir)
    try:
        revocations.update(AccessList.load(tls_dir / ACCESS_FILE).revocations)
        if recorded_tls_dir(data_dir) and not exists(tls_dir):
            gaps.append(f"{tls_dir}, where the node has read its {ACCESS_FILE}, does not exist here")
    except (SettingsError, OSError) as error:
        gaps.append(str(error))
    return Gathered(frozenset(revocations), tuple(gaps))
