"""Reads where a node keeps its TLS files. It records the `credentials=` of its program, or its `--credentials`."""

import os
from pathlib import Path

from raftnode.config import data_files
from raftnode.wire.files import open_regular, read_limited


def recorded_tls_dir(data_dir: str | os.PathLike[str]) -> Path | None:
    """Return the directory from which a node read its TLS files at its last start.

    None: there is no readable record. A daemon without that option, a node without TLS and one of 0.2.0 write none.
    """
    try:
        with open(Path(data_dir, data_files.TLS_PATH), "rb", opener=open_regular) as file:
            path = os.fsdecode(read_limited(file)).removesuffix("\n")
    except OSError, ValueError:
        return None
    return Path(data_dir, path) if path and "\0" not in path else None


def tls_dir_of(data_dir: str | os.PathLike[str]) -> Path:
    """Return where to look for the TLS files of a data directory's node."""
    return recorded_tls_dir(data_dir) or Path(data_dir, data_files.TLS)


def inherited_tls_dir(data_dir: Path) -> Path | None:
    """Return the `--credentials` of a daemon's last start, unless its data directory has a certificate now.

    Otherwise, a start without that option could turn TLS off.
    """
    return None if os.path.lexists(data_dir / data_files.TLS / "node.crt") else recorded_tls_dir(data_dir)
