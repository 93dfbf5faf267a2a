"""Runs `check_log_storage()` on real files. A simulated power failure leaves only what was fsynced."""

import os
import tempfile
from collections.abc import Callable
from itertools import count
from pathlib import Path
from typing import IO, Final
from unittest.mock import patch

from raftnode.core.storage import LogStorage
from raftnode.testing.conformance import check_log_storage

_KILL: Final = "kill -9"
_POWER: Final = "a power failure"
_TORN: Final = "a power failure in the middle of a write"
_CRASHES: Final = (_POWER, _TORN, _KILL)


def check_file_storage[S: LogStorage](
    open_at: Callable[[Path], S],
    *,
    sync: Callable[[S], object] | None = None,
    close: Callable[[S], object] | None = None,
) -> None:
    """Check a storage that keeps its data in files, as `check_log_storage()` does, and that it fsyncs what it promises.

    `open_at(directory)` opens the storage in a directory, which is empty or holds what a crash left. `sync(storage)`
    makes everything durable; without it, each call must be durable when it returns. `close(storage)` closes its files.

        check_file_storage(Wal.open, sync=Wal.sync, close=Wal.close)

    During the check, `os.fsync` and `os.fdatasync` only record a file's contents or a directory's names. A power
    failure leaves what was recorded, and sometimes a part of the later writes. A new or renamed file is lost unless its
    directory was fsynced too. Syncs that cannot be seen count as missing: those by C code, such as that of sqlite3;
    `O_SYNC` and `O_DSYNC`; and functions that were imported by name before, as in `from os import fsync`.

    Raises as `check_log_storage()` does, with a note of what was fsynced before the last crash. Linux only.
    """
    with tempfile.TemporaryDirectory() as path:
        disk = _Disk(Path(path).resolve(), open_at, close)
        try:
            with patch.multiple(os, fsync=disk.fsync, fdatasync=disk.fsync):
                check_log_storage(disk.begin, sync=sync, reopen=disk.crash)
        except Exception as error:
            error.add_note(disk.report)
            raise
        finally:
            disk.release()


class _Disk[S: LogStorage]:
    """Has one storage at a time, in its own directory, and records which of its data is durable.

    Files and directories are identified by their inodes, which a rename does not change. Each is held open, so that its
    inode number is not used again.
    """

    def __init__(self, path: Path, open_at: Callable[[Path], S], close: Callable[[S], object] | None) -> None:
        self._path, self._open_at, self._close = path, open_at, close
        self._system_fsync = os.fsync
        self._places, self._stories = count(), count()
        self._storage: S | None = None
        self._held: dict[int, int] = {}
        self._contents: dict[int, bytes] = {}
        self._names: dict[int, dict[str, int]] = {}
        self._fsynced: list[str] = []
        self.report = "no crash came before"

    def begin(self) -> S:
        """Open a new storage. The kinds of crash take turns, also from one storage to the next."""
        self._crashes = next(self._stories)
        place = self._path / str(next(self._places))
        place.mkdir()
        return self._open(place, {})

    def crash(self, storage: S) -> S:
        """Crash the storage, and open it again on what is left."""
        crash = _CRASHES[self._crashes % len(_CRASHES)]
        self._crashes += 1
        self.report = f"the last crash was {crash}; fsynced before it: {', '.join(self._fsynced) or 'nothing'}"
        place = self._path / str(next(self._places))
        return self._open(place, self._copy(self._hold(self._place), place, crash))

    def fsync(self, file: int | IO[bytes]) -> None:
        """Take the place of `os.fsync`."""
        descriptor = file if isinstance(file, int) else file.fileno()
        path = Path(f"/proc/self/fd/{descriptor}")
        name = path.readlink()
        if name.is_relative_to(self._place):
            self._note(path)
            self._fsynced.append(f"{name.relative_to(self._place)}{'/' * path.is_dir()}")
        elif not name.is_relative_to(self._path):
            self._system_fsync(descriptor)

    def release(self) -> None:
        """Close all files."""
        storage, self._storage = self._storage, None
        if storage is not None and self._close is not None:
            self._close(storage)
        while self._held:
            os.close(self._held.popitem()[1])

    def _open(self, place: Path, durable: dict[Path, bytes]) -> S:
        """Open the storage in `place`. All names there are durable, and the contents that `durable` has."""
        self.release()
        self._place, self._fsynced = place, []
        self._contents = {self._hold(file): data for file, data in durable.items()}
        self._names = {}
        for directory, _, _ in os.walk(place):
            self._note(Path(directory))
        self._storage = self._open_at(place)
        return self._storage

    def _copy(self, directory: int, target: Path, crash: str) -> dict[Path, bytes]:
        """Write what a crash leaves of a directory; return the durable contents of each file."""
        target.mkdir()
        durable: dict[Path, bytes] = {}
        for name, inode in (self._names.get(directory, {}) if crash == _POWER else self._list(directory)).items():
            file = target / name
            if self._at(inode).is_dir():
                durable |= self._copy(inode, file, crash)
                continue
            old, new = self._contents.get(inode, b""), self._at(inode).read_bytes()
            torn = new[: (len(old) + len(new)) // 2] if new.startswith(old) else old
            left = {_KILL: new, _POWER: old, _TORN: torn}[crash]
            file.write_bytes(left)
            durable[file] = old if crash == _KILL else left
        return durable

    def _note(self, path: Path) -> None:
        """Note that a file or a directory is durable as it is now."""
        inode = self._hold(path)
        if path.is_dir():
            self._names[inode] = self._list(inode)
        else:
            self._contents[inode] = path.read_bytes()

    def _list(self, directory: int) -> dict[str, int]:
        return {path.name: self._hold(path) for path in self._at(directory).iterdir()}

    def _at(self, inode: int) -> Path:
        return Path(f"/proc/self/fd/{self._held[inode]}")

    def _hold(self, path: Path) -> int:
        inode = path.stat().st_ino
        if inode not in self._held:
            self._held[inode] = os.open(path, os.O_RDONLY)
        return inode
