"""Old files lose their names at once, and a thread waits until their space is free."""

import os
import threading
from pathlib import Path
from queue import SimpleQueue

import pytest

from raftnode.core.errors import StorageError
from raftnode.daemon.deferred_unlink import FREE_BYTES_MIN, DeferredUnlinkFilesystem
from raftnode.storage.filesystem import PART_SUFFIX, RealFile

Closed = SimpleQueue[tuple[threading.Thread, int]]


@pytest.fixture
def closed(monkeypatch: pytest.MonkeyPatch) -> Closed:
    """For each file that is closed: the thread that did it, and how many names the file had."""
    found: Closed = SimpleQueue()
    close = RealFile.close

    def note(file: RealFile) -> None:
        names = os.fstat(file._descriptor).st_nlink
        close(file)
        found.put((threading.current_thread(), names))

    monkeypatch.setattr(RealFile, "close", note)
    return found


@pytest.fixture(autouse=True)
def much_room(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(DeferredUnlinkFilesystem, "free_bytes", lambda *_: FREE_BYTES_MIN)


def remove_new_file(path: Path) -> None:
    path.write_bytes(b"data")
    DeferredUnlinkFilesystem().remove(str(path))
    assert not path.exists()


def test_another_thread_frees_the_space(tmp_path: Path, closed: Closed) -> None:
    remove_new_file(tmp_path / "segment")
    thread, names = closed.get()
    assert (thread is threading.current_thread(), names) == (False, 0)


def test_the_space_is_freed_at_once_if_no_thread_can_start(
    tmp_path: Path, closed: Closed, monkeypatch: pytest.MonkeyPatch
) -> None:
    def refuse(thread: threading.Thread) -> None:
        raise RuntimeError("can't start new thread")

    monkeypatch.setattr(threading.Thread, "start", refuse)
    remove_new_file(tmp_path / "segment")
    assert closed.get_nowait() == (threading.current_thread(), 0)


@pytest.mark.parametrize(
    ("name", "free"), [(f"snapshot{PART_SUFFIX}", FREE_BYTES_MIN), ("segment", FREE_BYTES_MIN - 1), ("segment", None)]
)
def test_no_file_is_held_open_if_the_disk_may_be_full(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, name: str, free: int | None
) -> None:
    monkeypatch.setattr(DeferredUnlinkFilesystem, "free_bytes", lambda *_: free)
    monkeypatch.setattr(DeferredUnlinkFilesystem, "open", lambda *_: pytest.fail("it was opened"))
    remove_new_file(tmp_path / name)


def test_a_name_that_cannot_be_opened_is_removed(tmp_path: Path) -> None:
    (tmp_path / "link").symlink_to("missing")
    DeferredUnlinkFilesystem().remove(str(tmp_path / "link"))
    assert not list(tmp_path.iterdir())


def test_a_failed_removal_is_reported_and_leaves_nothing_open(tmp_path: Path, closed: Closed) -> None:
    with pytest.raises(StorageError, match="remove"):
        DeferredUnlinkFilesystem().remove(str(tmp_path))
    assert closed.get_nowait()[0] is threading.current_thread()
