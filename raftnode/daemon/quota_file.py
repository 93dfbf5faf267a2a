"""quotas.json: the members' quotas. With it, a restarted node still respects the quota of a member that is down.

The members repeat their quotas on each connection, so a node only warns if it cannot read or write the file.
"""

import posixpath

import msgspec

from raftnode.config import data_files
from raftnode.core.errors import StorageError
from raftnode.core.types import Number
from raftnode.daemon.log import LogWriter
from raftnode.storage.data_dir import DataDir
from raftnode.storage.filesystem import RealFilesystem, read_whole, write_atomically


def read_quotas(data_dir: str, log: LogWriter) -> dict[int, int]:
    """Return the quotas in bytes, by the members' ids."""
    fs, path = RealFilesystem(), posixpath.join(data_dir, data_files.QUOTAS)
    try:
        return msgspec.json.decode(read_whole(fs, path), type=dict[Number, Number]) if fs.exists(path) else {}
    except (StorageError, msgspec.MsgspecError, UnicodeDecodeError) as error:
        log.line("warn", "quota.file_failed", file=path, reason=str(error))
        return {}


def save_quotas(data_dir: DataDir, quotas: dict[int, int], log: LogWriter) -> None:
    """Replace the file."""
    path = posixpath.join(data_dir.path, data_files.QUOTAS)
    try:
        write_atomically(data_dir.fs, path, msgspec.json.encode(quotas) + b"\n")
    except StorageError as error:
        log.line("warn", "quota.file_failed", file=path, reason=str(error))
