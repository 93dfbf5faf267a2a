"""Reads what `raftctl deploy` leaves beside a node's certificate. Only advice depends on it, so nothing here fails."""

import os
import time
from pathlib import Path
from typing import Final

import msgspec

from raftnode.cli_common.text import printable
from raftnode.config import data_files
from raftnode.config.settings import SettingsError, read_file
from raftnode.config.values import FUTURE_S
from raftnode.wire.details import BackupStatus
from raftnode.wire.files import open_regular

FIRST_BACKUP_SECONDS: Final = 3600
"""How long a new job may take for its first backup."""


def deployment_note(data_dir: str, name: str) -> str:
    """Return the text of such a file; empty if it cannot be read."""
    try:
        return os.fsdecode(read_file(Path(data_dir, data_files.TLS, name), missing_ok=True, opener=open_regular) or b"")
    except SettingsError:
        return ""


def deployed_from(*data_dirs: str) -> str:
    """Return the path of the cluster file on the operator's machine; empty if these nodes were not deployed."""
    return next(filter(None, (deployment_note(path, data_files.DEPLOYED_FROM) for path in data_dirs)), "")


def backup_status(data_dir: str) -> BackupStatus | None:
    """Return what the backup job has recorded since it was installed; None if there is no job."""
    if not (path := deployment_note(data_dir, data_files.BACKUP_STATUS)):
        return None
    try:
        installed = Path(data_dir, data_files.TLS, data_files.BACKUP_STATUS).stat().st_mtime
        content = read_file(Path(path), missing_ok=True, opener=open_regular)
        future = time.time() + FUTURE_S
        if content is None or os.path.getmtime(path) < installed <= future:
            return BackupStatus(int(installed) + FIRST_BACKUP_SECONDS if installed <= future else 0)
        if not content:
            return BackupStatus(0, "it could not record its outcome, so its disk is probably full")
        status = msgspec.json.decode(content, type=BackupStatus)
        # A deadline from the future would hide a stopped timer until then.
        return status if os.path.getmtime(path) <= future else msgspec.structs.replace(status, overdue_at=0)
    except (SettingsError, OSError, ValueError, msgspec.DecodeError) as error:
        return BackupStatus(0, printable(f"its outcome cannot be read: {error}"))
