"""Finds the node that is installed on this machine, for commands that name no cluster."""

import glob
import os
from typing import Final

from raftnode.config import data_files

DATA_DIR: Final = "/var/lib/raftnode"

DATA_DIRS = (DATA_DIR, "/opt/raft/data/*", "/data")
"""Where the package, the scripts of 0.2.0 and the container keep a node's data."""


def local_data_dir() -> str:
    """Return the data directory of this machine's node; "" if there is none that this user may read."""
    found = (path for pattern in DATA_DIRS for path in sorted(glob.glob(pattern)))
    return next((path for path in found if os.access(os.path.join(path, data_files.IDENTITY), os.R_OK)), "")
