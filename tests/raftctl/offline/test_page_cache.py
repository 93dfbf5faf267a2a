"""Checks for damage read the disk. Linux drops only the folios that a range covers completely."""

import os
from pathlib import Path

import pytest

from raftctl.local.atomic_write import whole_file
from raftnode.storage.snapshots import SnapshotStore
from tests.raftctl.conftest import Cli
from tests.raftctl.data_dirs import SEGMENT, configuration, make_data_dir

FOLIO_BYTES = 2 << 20


class Cache:
    """Records which folios of which files Linux would drop."""

    def __init__(self) -> None:
        self.dropped: set[tuple[int, int]] = set()

    def advise(self, descriptor: int, offset: int, size: int, advice: int) -> None:
        assert advice == os.POSIX_FADV_DONTNEED
        file = os.fstat(descriptor)
        for begin in range(0, file.st_size, FOLIO_BYTES):
            if offset <= begin and (not size or begin + FOLIO_BYTES <= offset + size):
                self.dropped.add((file.st_ino, begin))

    def has(self, path: Path | str) -> bool:
        file = os.stat(path)
        return any((file.st_ino, begin) not in self.dropped for begin in range(0, file.st_size, FOLIO_BYTES))


@pytest.fixture
def cache(monkeypatch: pytest.MonkeyPatch) -> Cache:
    cache = Cache()
    monkeypatch.setattr(os, "posix_fadvise", cache.advise)
    return cache


def test_the_scrub_drops_every_folio_of_a_snapshot(cache: Cache, tmp_path: Path) -> None:
    store = SnapshotStore(tmp_path)
    writer = store.writer(1, 1, configuration())
    for _ in range(40):
        writer.write(bytes(500_000))
    path = writer.finish().path
    cache.dropped.clear()
    assert sum(store.scrub(path)) == 20_000_000
    assert not cache.has(path)


@pytest.mark.parametrize("command", ["log verify --data-dir", "doctor --data-dir", "snapshot verify"])
def test_a_verifying_command_drops_its_files(cache: Cache, cli: Cli, tmp_path: Path, command: str) -> None:
    make_data_dir(data := tmp_path / "n1")
    (snapshot,) = data.glob("snapshots/*.snap")
    has_log = command.endswith("--data-dir")
    cache.dropped.clear()
    cli(command, str(data if has_log else snapshot))
    assert (cache.has(snapshot), cache.has(data / SEGMENT)) == (False, not has_log)


def test_a_saved_file_is_read_back_from_the_disk(cache: Cache, tmp_path: Path) -> None:
    with whole_file(str(tmp_path / "backup"), replace=False) as write:
        write(b"data")
    assert not cache.has(tmp_path / "backup")
