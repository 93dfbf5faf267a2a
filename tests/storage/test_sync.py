"""What makes a file durable on Linux and on macOS."""

import errno
import fcntl
import os
import stat
from pathlib import Path

import pytest

from raftctl.local.atomic_write import whole_file
from raftnode.cli_common.errors import UsageError
from raftnode.storage.filesystem import RealFilesystem, write_atomically

F_FULLFSYNC = 51


class Syncs:
    """Records each sync as its call and the kind of file. F_FULLFSYNC fails with `error`, if that is set."""

    def __init__(self, patch: pytest.MonkeyPatch, *, is_macos: bool) -> None:
        self.calls: list[str] = []
        self.error = 0
        patch.setattr(os, "fsync", lambda descriptor: self._record("fsync", descriptor))
        patch.setattr(os, "fdatasync", lambda descriptor: self._record("fdatasync", descriptor))
        if is_macos:
            patch.delattr(os, "fdatasync")
            patch.delattr(os, "posix_fadvise")
            patch.setattr(fcntl, "F_FULLFSYNC", F_FULLFSYNC, raising=False)
            patch.setattr(fcntl, "fcntl", self._fcntl)

    def _record(self, call: str, descriptor: int) -> None:
        self.calls.append(f"{call} {'directory' if stat.S_ISDIR(os.fstat(descriptor).st_mode) else 'file'}")

    def _fcntl(self, descriptor: int, command: int) -> None:
        assert command == F_FULLFSYNC
        if self.error:
            raise OSError(self.error, os.strerror(self.error))
        self._record("full", descriptor)


def save_both_kinds(directory: Path) -> None:
    """Write an operator's file, which is synced again before it is read back, and a file of a data directory."""
    with whole_file(str(directory / "backup")) as write:
        write(b"data")
    write_atomically(RealFilesystem(), str(directory / "identity"), b"data")


def test_linux_uses_fsync_and_fdatasync(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    syncs = Syncs(monkeypatch, is_macos=False)
    save_both_kinds(tmp_path)
    assert syncs.calls == ["fsync file", "fdatasync file", "fsync directory", "fdatasync file", "fsync directory"]


@pytest.mark.parametrize(
    ("error", "call"),
    [(0, "full"), *((number, "fsync") for number in (errno.ENOTSUP, errno.EINVAL, errno.ENOTTY, errno.ENODEV))],
)
def test_macos_uses_fsync_only_if_the_full_sync_is_refused(
    error: int, call: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    syncs = Syncs(monkeypatch, is_macos=True)
    syncs.error = error
    save_both_kinds(tmp_path)
    assert syncs.calls == [f"{call} {kind}" for kind in ("file", "file", "directory", "file", "directory")]


def test_a_failed_full_sync_is_not_retried_with_fsync(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The retry could succeed although the data is lost."""
    syncs = Syncs(monkeypatch, is_macos=True)
    syncs.error = errno.EIO
    with pytest.raises(UsageError, match="cannot write"):
        save_both_kinds(tmp_path)
    assert (syncs.calls, os.listdir(tmp_path)) == ([], [])
