"""The real and the simulated disk answer one script alike; the simulated one loses what it may."""

import errno
import os
from collections.abc import Callable
from contextlib import nullcontext
from pathlib import Path
from types import SimpleNamespace

import pytest

from raftnode.core.errors import StorageError
from raftnode.storage.filesystem import (
    File,
    Filesystem,
    LockHeldError,
    MissingFileError,
    NoSpaceError,
    RealFilesystem,
    read_whole,
    storage_error,
    write_atomically,
)
from tests.support.filesystem import Fault, SimulatedFilesystem


def make_filesystem(kind: str, tmp_path: Path) -> tuple[Filesystem, str]:
    """Return a filesystem and a directory in it."""
    if kind == "real":
        return RealFilesystem(), str(tmp_path)
    fs = SimulatedFilesystem()
    fs.make_directory("/top")
    return fs, "/top"


def run_script(fs: Filesystem, top: str) -> list[object]:
    """Use every call; return everything that can be seen."""
    seen: list[object] = []
    fs.make_directory(f"{top}/a/b")
    fs.make_directory(f"{top}/a/b")
    file = fs.create(f"{top}/a/x")
    file.pwrite(b"hello world", 0)
    file.pwrite(b"far", 20)
    seen += [file.pread(100, 0), file.pread(5, 6), file.pread(5, 22), file.pread(5, 50), file.size()]
    file.sync()
    file.truncate(4)
    seen += [file.pread(100, 0), file.size()]
    file.truncate(6)
    seen.append(file.pread(100, 0))
    file.close()
    file.close()
    fs.rename(f"{top}/a/x", f"{top}/a/y")
    fs.sync_directory(f"{top}/a")
    seen += [fs.list_directory(f"{top}/a"), fs.exists(f"{top}/a/x"), fs.exists(f"{top}/a/y")]
    seen += [fs.is_directory(f"{top}/a/b"), fs.is_directory(f"{top}/a/y"), fs.is_directory(f"{top}/none")]
    write_atomically(fs, f"{top}/a/y", b"new")
    seen += [read_whole(fs, f"{top}/a/y"), fs.list_directory(f"{top}/a")]
    reader = fs.open(f"{top}/a/y")
    seen.append(reader.is_in_place())
    write_atomically(fs, f"{top}/a/y", b"newer")
    seen.append(reader.is_in_place())
    fs.remove(f"{top}/a/y")
    seen += [reader.pread(10, 0), reader.is_in_place(), fs.list_directory(f"{top}/a")]
    for attempt in (
        lambda: reader.pwrite(b"x", 0),
        lambda: fs.open(f"{top}/a/y"),
        lambda: fs.remove(f"{top}/a/y"),
        lambda: fs.rename(f"{top}/a/y", f"{top}/a/z"),
        lambda: fs.list_directory(f"{top}/none"),
        lambda: fs.create(f"{top}/none/x"),
    ):
        with pytest.raises(StorageError) as caught:
            attempt()
        seen += [type(caught.value), str(caught.value).replace(top, "")]
    lock = fs.lock(f"{top}/LOCK", "me")
    with pytest.raises(LockHeldError) as held:
        fs.lock(f"{top}/LOCK", "you")
    seen.append(held.value.holder)
    lock.release()
    fs.lock(f"{top}/LOCK", "you").release()
    seen.append(len(fs.entropy(8)))
    return seen


def test_the_real_and_the_simulated_disk_answer_alike(tmp_path: Path) -> None:
    """One script of every call gives the same on both."""
    real = run_script(*make_filesystem("real", tmp_path))
    simulated = run_script(*make_filesystem("simulated", tmp_path))
    assert real == simulated


def test_errors_carry_the_file_and_the_reason_and_a_full_disk_its_own_type() -> None:
    """ENOSPC and EDQUOT are NoSpaceError, ENOENT is MissingFileError, the rest StorageError."""
    for number, kind in (
        (errno.ENOSPC, NoSpaceError),
        (errno.EDQUOT, NoSpaceError),
        (errno.ENOENT, MissingFileError),
        (errno.EIO, StorageError),
    ):
        error = storage_error("write to", "/data/x", OSError(number, "whatever"))
        assert type(error) is kind
        assert str(error) == f"cannot write to /data/x: {os.strerror(number)}"


def test_what_the_system_reads_and_writes_in_parts_is_put_together(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A short count is not the end: the rest is asked for."""
    pread, pwrite = os.pread, os.pwrite
    monkeypatch.setattr(os, "pread", lambda descriptor, size, at: pread(descriptor, min(size, 3), at))
    monkeypatch.setattr(os, "pwrite", lambda descriptor, data, at: pwrite(descriptor, bytes(data)[:4], at))
    file = RealFilesystem().create(str(tmp_path / "x"))
    file.pwrite(b"hello world", 0)
    assert file.size() == 11
    assert file.pread(100, 0) == b"hello world"
    file.close()


@pytest.mark.parametrize(
    ("call", "action"),
    [
        ("fdatasync", lambda file: file.sync()),
        ("pwrite", lambda file: file.pwrite(b"x", 0)),
        ("pread", lambda file: file.pread(1, 0)),
        ("ftruncate", lambda file: file.truncate(0)),
    ],
)
def test_no_failure_of_the_disk_goes_unnoticed(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, call: str, action: Callable[[File], object]
) -> None:
    """Whichever call it is, the caller hears of it."""

    def fail(*arguments: object) -> None:
        raise OSError(errno.EIO, "as told")

    file = RealFilesystem().create(str(tmp_path / "x"))
    monkeypatch.setattr(os, call, fail)
    with pytest.raises(StorageError, match="Input/output error"):
        action(file)
    file.close()


def test_a_real_full_disk_is_recognised() -> None:
    """/dev/full answers every write with ENOSPC."""
    file = RealFilesystem().open("/dev/full", writable=True)
    with pytest.raises(NoSpaceError, match="/dev/full: No space left"):
        file.pwrite(b"x", 0)
    file.close()


def test_the_free_space_leaves_out_what_is_reserved(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Not known where the system does not say it: on some network disks, and of a path that is gone."""
    fs = RealFilesystem()
    assert fs.free_bytes(str(tmp_path))
    assert fs.free_bytes(str(tmp_path / "gone")) is None
    # ext4 keeps these blocks for itself, and root cannot write to them either.
    monkeypatch.setattr(os, "statvfs", lambda path: SimpleNamespace(f_blocks=9, f_frsize=4096, f_bfree=1, f_bavail=0))
    for user in (0, 1000):
        monkeypatch.setattr(os, "geteuid", lambda user=user: user)
        assert fs.free_bytes("/") == 0
    monkeypatch.setattr(os, "statvfs", lambda path: SimpleNamespace(f_blocks=0))
    assert fs.free_bytes("/") is None


@pytest.mark.parametrize(("number", "is_error"), [(errno.EINVAL, False), (errno.ENOTSUP, False), (errno.EIO, True)])
def test_a_file_system_without_fsync_for_directories_can_be_used(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, number: int, is_error: bool
) -> None:
    """Any other failure counts."""

    def fail(descriptor: int) -> None:
        raise OSError(number, os.strerror(number))

    monkeypatch.setattr(os, "fsync", fail)
    with pytest.raises(StorageError) if is_error else nullcontext():
        write_atomically(RealFilesystem(), str(tmp_path / "file"), b"data")
    assert (tmp_path / "file").read_bytes() == b"data"


def test_a_crash_loses_unsynced_data_names_and_lengths_in_any_combination() -> None:
    """The simulated disk keeps exactly the pieces that were asked for."""
    fs = SimulatedFilesystem()
    fs.make_directory("/d")
    file = fs.create("/d/f")
    file.pwrite(b"a" * 100, 0)
    file.sync()
    assert fs.crash().files() == []
    fs._dead = False
    fs.sync_directory("/d")
    assert fs.crash().contents("/d/f") == b"a" * 100
    fs._dead = False
    file.pwrite(b"b" * 1000, 100)
    assert fs.unsynced() == 4
    assert fs.crash(lambda piece: piece == 0).contents("/d/f") == b"a" * 100 + bytes(1000)
    assert fs.crash(lambda piece: piece == 1).contents("/d/f") == b"a" * 100 + b"b" * 412
    assert fs.crash(lambda piece: piece == 2).contents("/d/f") == b"a" * 100 + bytes(412) + b"b" * 512
    assert fs.kill().contents("/d/f") == b"a" * 100 + b"b" * 1000


def test_data_of_a_failed_fsync_never_becomes_durable() -> None:
    """As on Linux: a second fsync that succeeds says nothing about what the first one lost."""
    fs = SimulatedFilesystem()
    fs.make_directory("/d")
    file = fs.create("/d/f")
    fs.sync_directory("/d")
    file.pwrite(b"lost", 0)
    fs.faults.append(Fault("sync", path="/d/*"))
    with pytest.raises(StorageError, match="Input/output error"):
        file.sync()
    file.sync()
    assert file.pread(4, 0) == b"lost"
    assert fs.crash(lambda piece: True).contents("/d/f") == b""
    assert fs.fired == [("sync", "/d/f")]


def test_a_full_disk_does_not_keep_a_lock_from_being_taken(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Only its holder's process id is missing then."""

    def find_no_room(*_: object) -> None:
        raise NoSpaceError("no space left")

    fs, path = RealFilesystem(), str(tmp_path / "LOCK")
    monkeypatch.setattr("raftnode.storage.filesystem.RealFile.pwrite", find_no_room)
    lock = fs.lock(path, "1\n")
    with pytest.raises(LockHeldError):
        fs.lock(path, "2\n")
    lock.release()


@pytest.mark.parametrize("shared", ["data", "data/n1"])
def test_a_directory_that_another_node_makes_at_the_same_time_is_no_error(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, shared: str
) -> None:
    """Nodes that start together may all find the parent of their data directories missing."""
    mkdir = os.mkdir

    def lose_the_race(path, mode):
        if Path(path) == tmp_path / shared:
            mkdir(path)
        mkdir(path, mode)

    monkeypatch.setattr(os, "mkdir", lose_the_race)
    RealFilesystem().make_directory(str(tmp_path / "data" / "n1"))
    assert (tmp_path / "data" / "n1").is_dir()


@pytest.mark.parametrize("wanted", ["file", "file/n1", "dangling", "dangling/n1"])
def test_no_directory_is_made_in_place_of_another_entry(tmp_path: Path, wanted: str) -> None:
    (tmp_path / "file").touch()
    (tmp_path / "dangling").symlink_to(tmp_path / "unmounted")
    with pytest.raises(StorageError, match="cannot make the directory"):
        RealFilesystem().make_directory(str(tmp_path / wanted))
    assert not (tmp_path / "unmounted").exists()


def test_a_new_directory_and_its_new_parent_are_private(tmp_path: Path) -> None:
    path = tmp_path / "data" / "n1"
    RealFilesystem().make_directory(str(path))
    assert [made.stat().st_mode & 0o777 for made in (path.parent, path)] == [0o700, 0o700]
