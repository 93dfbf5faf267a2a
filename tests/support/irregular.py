"""What may stand by mistake in the place of a file, and would block its reader or give it bytes without end."""

import os
import socket
from pathlib import Path

KINDS = ("pipe", "link to a pipe", "socket", "device", "directory")
REASON = "not a regular file"
"""What every program says of them."""


def put(kind: str, path: Path) -> None:
    """Put one of KINDS in the place of a file."""
    path.unlink(missing_ok=True)
    match kind:
        case "pipe":
            os.mkfifo(path, 0o600)
        case "link to a pipe":
            os.mkfifo(path.with_suffix(".pipe"), 0o600)
            path.symlink_to(path.with_suffix(".pipe"))
        case "socket":
            with socket.socket(socket.AF_UNIX) as one:
                # A path in a socket's name must be short.
                descriptor = os.open(path.parent, os.O_RDONLY)
                one.bind(f"/proc/self/fd/{descriptor}/{path.name}")
                os.close(descriptor)
        case "device":
            path.symlink_to("/dev/zero")
        case "directory":
            path.mkdir()
