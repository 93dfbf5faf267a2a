"""Finds the node that is installed on this machine, for commands that name no cluster."""

import os
import re
from collections.abc import Iterator
from typing import Final
lazy import glob

from raftnode.config import data_files

DATA_DIR: Final = "/var/lib/raftnode"
OPT_DATA_DIRS: Final = "/opt/raft/data"
"""Has the data directory, named after the node, on a machine that was installed under /opt/raft."""

GATEWAY_DIR: Final = "/etc/raftnode-gateway"
"""Belongs to the user of the gateway's service, and has its directory `tls`."""

DATA_DIRS: Final = (DATA_DIR, f"{OPT_DATA_DIRS}/*", "/data")
"""The usual data directories, as patterns. The last one is the container's."""

UNITS: Final = ("/etc/systemd/system/raftnode.service.d/*.conf", "/etc/systemd/system/raftnode.service")
"""The files that may give the service another data directory, as patterns."""


def local_data_dir() -> str:
    """Return the data directory of this machine's node; "" if there is none that this user may read."""
    return next((path for path in _candidates() if os.access(os.path.join(path, data_files.IDENTITY), os.R_OK)), "")


def needs_sudo() -> bool:
    """Return whether this machine seems to have a node whose data directory this user may not enter."""
    return any(os.path.isdir(path) and not os.access(path, os.X_OK) for path in _candidates())


def _candidates() -> Iterator[str]:
    """Yield the places where a node's data may be, beginning with the one that the service uses."""
    # The last drop-in takes precedence.
    for unit in (path for pattern in UNITS for path in sorted(glob.glob(pattern), reverse=True)):
        if os.path.isfile(unit) and os.access(unit, os.R_OK):
            with open(unit, "rb") as file:
                found = re.findall(rb'(?m)^ExecStart=.* --data-dir[ =](?:"([^"\n]+)"|(\S+))', file.read())
            yield from (os.fsdecode(quoted or plain) for quoted, plain in found)
    for pattern in DATA_DIRS:
        yield from sorted(glob.glob(pattern))
