"""Finds damage in the retained past of a data directory. A large past is not read, because it cannot stop a start."""

import os
from dataclasses import dataclass
from typing import Final

from raftnode.config import data_files
from raftnode.storage.filesystem import RealFilesystem
lazy from raftnode.storage.event_files import EventFiles
lazy from raftnode.storage.inspect import DataDirReader

READ_BYTES_MAX: Final = 16 << 20
"""A past of this size takes about a second to check, if it has the smallest writes."""


@dataclass
class PastCheck:
    """The damage that costs only the past."""

    damage: tuple[str, ...] = ()

    def run(self, reader: DataDirReader) -> None:
        """Read a small past. Of a large one, take what the node has recorded. Raises StorageError."""
        sizes = reader.past_files()
        size = sum(sizes.values())
        if size <= READ_BYTES_MAX:
            reader.check_past()
            reader.check_snapshots()
        damage = {each.file: str(each) for each in reader.past_damage}
        if size > READ_BYTES_MAX:
            recorded = _recorded_damage(reader.path)
            for path in sizes:
                if reason := recorded.get(os.path.basename(path)):
                    damage.setdefault(path, reason)
        self.damage = tuple(damage.values())


def _recorded_damage(data_dir: str) -> dict[str, str]:
    """Return the reason for each file that the node has found damaged, or "" if it has healed the file since.

    The files are known by their names, because the directory may have been moved.
    """
    directory = os.path.join(data_dir, data_files.EVENTS)
    reasons: dict[str, str] = {}
    if not os.path.isdir(directory):
        return reasons
    for kept in EventFiles(directory, RealFilesystem()).newest_first():
        if kept.type in ("storage.damaged", "storage.healed"):
            data = kept.event.data
            reason = str(data.get("reason")) if kept.type == "storage.damaged" else ""
            reasons.setdefault(os.path.basename(str(data.get("file"))), reason)
    return reasons
