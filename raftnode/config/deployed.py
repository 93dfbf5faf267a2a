"""Reads what `raftctl deploy` leaves beside a node's certificate. Only advice depends on it, so nothing here fails."""

import os
from pathlib import Path

from raftnode.config import data_files
from raftnode.config.settings import SettingsError, read_file
from raftnode.wire.files import open_regular


def deployment_note(data_dir: str, name: str) -> str:
    """Return the text of such a file; empty if it cannot be read."""
    try:
        return os.fsdecode(read_file(Path(data_dir, data_files.TLS, name), missing_ok=True, opener=open_regular) or b"")
    except SettingsError:
        return ""


def deployed_from(*data_dirs: str) -> str:
    """Return the path of the cluster file on the operator's machine; empty if these nodes were not deployed."""
    return next(filter(None, (deployment_note(path, data_files.DEPLOYED_FROM) for path in data_dirs)), "")
