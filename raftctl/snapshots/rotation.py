"""Names the backups of `snapshot save --to DIR`, and removes the old ones.

The name of a backup is CLUSTER-TIME.snap, with the time in UTC, so that names sort by time:
demo-20261123T031012.677Z.snap

Simultaneous commands take turns to remove backups. But their lock may be unavailable, or may not reach another machine
that shares the directory. So all commands also spare the same file: of those with the most entries, the last by name.
"""

import os
import re
import time
from contextlib import ExitStack, suppress
from dataclasses import dataclass, replace
from typing import Final, NamedTuple

from raftctl.cluster.view import View
from raftctl.local.atomic_write import cannot_read
from raftnode.cli_common.errors import CommandError, InternalError, UsageError
from raftnode.config.system import locked_directory
from raftnode.storage.filesystem import RealFilesystem
from raftnode.storage.snapshot_file import (
    read_head,
)
from raftnode.wire.address import parse_node_name
lazy from raftctl.offline.data_dir import storage_errors

_TIME: Final = r"\d{8}T\d{6}\.\d{3}Z"


class Rotation(NamedTuple):
    """The backups that a new one replaces, the oldest first."""

    old: list[str]
    exception: str = ""
    """Which backup stays although it is too old, and why; empty: none."""


@dataclass(frozen=True)
class Backups:
    """The backups of one cluster in a directory. The newest `keep` stay; None: all stay."""

    directory: str
    cluster: str
    cluster_id: str
    keep: int | None

    @classmethod
    def of(cls, view: View, directory: str, keep: int | None) -> Backups:
        """Return the backups of this cluster. Raises UsageError if its name cannot be part of a file name."""
        try:
            return cls(directory, parse_node_name(view.name), view.cluster_id, keep)
        except ValueError as error:
            raise UsageError(
                f"the cluster name {view.name!r} cannot be used in a file name",
                f"a name {error}",
                "pass FILE instead of --to",
            ) from error

    def keeping_all(self) -> Backups:
        """Return the same backups, of which none is removed."""
        return replace(self, keep=None)

    def new_file(self, now: float) -> str:
        """Return the path of a backup that is made at `now`, in seconds since 1970."""
        seconds, milliseconds = divmod(int(now * 1000), 1000)
        made = time.strftime("%Y%m%dT%H%M%S", time.gmtime(seconds))
        return os.path.join(self.directory, f"{self.cluster}-{made}.{milliseconds:03}Z.snap")

    def rotation(self, newest: str, index: int) -> Rotation:
        """Return which files to remove once `newest` is there, which ends at entry `index`. Raises UsageError.

        Only regular files with such a name and a snapshot of this cluster count. Damaged files, and those of another
        cluster with the same name, are neither counted nor removed. The backup with the most entries always stays.
        """
        if self.keep is None:
            return Rotation([])
        pattern = re.compile(rf"{re.escape(self.cluster)}-{_TIME}\.snap")
        try:
            with os.scandir(self.directory) as entries:
                named = sorted(
                    e.path for e in entries if pattern.fullmatch(e.name) and e.is_file(follow_symlinks=False)
                )
        except OSError as error:
            raise cannot_read(self.directory, error) from error
        # Keep the newest backup even if its name is not the last one because the clock was set back.
        others = [path for path in named if os.path.basename(path) != os.path.basename(newest)]
        ours = {path: last for path in others if (last := self._last_index(path)) is not None}
        # Names give the order, because indexes can fall after a restore. But a backup with a later name and fewer
        # entries than the new one was saved under a clock that was ahead, and would otherwise displace the good ones.
        later = [path for path in ours if os.path.basename(path) > os.path.basename(newest)]
        misnamed = {path: ours[path] for path in later if ours[path] < index}
        by_age = sorted(misnamed, key=lambda path: ours[path]) + [path for path in ours if path not in misnamed]
        old = by_age[: max(len(ours) + 1 - self.keep, 0)]
        best = max(reversed(ours), key=lambda path: ours[path], default=None)
        if best is None or best not in old:
            return Rotation(old)
        if ours[best] > index:
            why = f"it has the most entries (up to {ours[best]}), so newer backups may lack acknowledged writes"
        elif ours[best] == index and best in later:
            why = "it has as many entries and a later name, so a simultaneous command may have saved it"
        else:
            return Rotation(old)
        old.remove(best)
        return Rotation(old, f"{best}: {why}")

    def _last_index(self, path: str) -> int | None:
        """Return the last entry of a backup; None: it is damaged, or of another cluster."""
        with suppress(CommandError), storage_errors():
            head = read_head(path, RealFilesystem())
            return head.index if head.cluster_id == self.cluster_id else None
        return None

    def remove_old(self, newest: str, index: int) -> tuple[Rotation, CommandError | None]:
        """Remove the old files, now that `newest` is saved. Return what was done, and the error if there was one."""
        if self.keep is None:
            return Rotation([]), None
        with ExitStack() as lock:
            with suppress(OSError):
                lock.enter_context(locked_directory(self.directory))
            if not os.path.exists(newest):
                # A simultaneous command has removed it, so it replaces no backup.
                return Rotation([]), None
            return self._remove_old(newest, index)

    def _remove_old(self, newest: str, index: int) -> tuple[Rotation, CommandError | None]:
        removed: list[str] = []
        try:
            planned = self.rotation(newest, index)
            for path in planned.old:
                # Another command may have removed it.
                with suppress(FileNotFoundError):
                    os.unlink(path)
                    removed.append(path)
        except OSError as error:
            return Rotation(removed), InternalError(
                f"{newest} is saved, but the older backups could not all be removed",
                f"{error.filename or newest}: {error.strerror}",
                "check the permissions of the directory, and remove the oldest ones",
                code="E_FILE",
            )
        except CommandError as error:
            return Rotation(removed), error
        return planned._replace(old=removed), None
