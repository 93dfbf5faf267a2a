"""Simultaneous runs of `snapshot save --to DIR --keep N`, in every order of their steps."""

import errno
import fcntl
import os
from collections.abc import Iterator
from functools import cache
from itertools import product
from pathlib import Path
from typing import NamedTuple

import pytest

from raftctl.snapshots.rotation import Backups
from raftnode.config.system import locked_directory
from tests.raftctl.data_dirs import log_entries, make_snapshot
from tests.support.fake_node import CLUSTER_ID

NOW, YEAR = 1.8e9, 365 * 86400.0
INDEXES = (1, 2, 3)


class Backup(NamedTuple):
    time: float
    entries: int


class Directory:
    def __init__(self, path: Path, keep: int) -> None:
        self.path = path / "backups"
        self.path.mkdir()
        self.backups = Backups(str(self.path), "demo", CLUSTER_ID, keep)
        self._snapshots = {n: make_snapshot(path / str(n), log_entries(n), CLUSTER_ID).path for n in INDEXES}
        self.removed_by = cache(self._removed_by)

    def _removed_by(self, run: Backup, present: frozenset[Backup]) -> tuple[Backup, ...]:
        """Return what a run removes if it finds these backups."""
        for file in self.path.iterdir():
            file.unlink()
        files = {self.backups.new_file(backup.time): backup for backup in present}
        for name, backup in files.items():
            os.link(self._snapshots[backup.entries], name)
        rotation, failure = self.backups.remove_old(self.backups.new_file(run.time), run.entries)
        assert failure is None
        return tuple(files[name] for name in rotation.old)

    def outcomes(self, runs: list[Backup], earlier: list[Backup], *, has_lock: bool) -> Iterator[frozenset[Backup]]:
        """Yield what can remain. Each run saves, lists, and removes one file at a time; a lock joins the last two."""
        pending = [(frozenset(earlier), (("save", "list"),) * len(runs))]
        seen = set(pending)
        while pending:
            present, steps = pending.pop()
            if not any(steps):
                yield present
            for n, run in enumerate(runs):
                match steps[n]:
                    case ("save", *rest):
                        after = present | {run}
                    case ("list",) if has_lock:
                        after, rest = present.difference(self.removed_by(run, present)), ()
                    case ("list",):
                        after, rest = present, self.removed_by(run, present)
                    case (removed, *rest):
                        after = present - {removed}
                    case _:
                        continue
                state = after, (*steps[:n], tuple(rest), *steps[n + 1 :])
                if state not in seen:
                    seen.add(state)
                    pending.append(state)


@pytest.mark.long
@pytest.mark.parametrize("keep", [1, 2])
@pytest.mark.parametrize("count", [2, 3])
@pytest.mark.parametrize("has_lock", [True, False], ids=["one machine", "no common lock"])
def test_the_most_complete_backup_remains(tmp_path: Path, keep: int, count: int, has_lock: bool) -> None:
    """The runs share a second. Their order is independent of their names and indexes, as with wrong clocks."""
    directory = Directory(tmp_path, keep)
    histories = [[], *([Backup(NOW + error, n)] for error in (-YEAR, YEAR) for n in INDEXES)]
    for earlier, indexes in product(histories, product(INDEXES, repeat=count)):
        runs = [Backup(NOW + n / 4, index) for n, index in enumerate(indexes)]
        most = max(backup.entries for backup in runs + earlier)
        for left in directory.outcomes(runs, earlier, has_lock=has_lock):
            assert most in {backup.entries for backup in left}, (runs, earlier)
            assert (keep if has_lock else 1) <= len(left) <= keep + 1, (runs, earlier)


OLD, NEW = Backup(NOW, 1), Backup(NOW + 1, 2)


def test_the_directory_is_locked_while_backups_are_removed(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    directory = Directory(tmp_path, 1)

    def unlink(path: str) -> None:
        with pytest.raises(TimeoutError), locked_directory(str(directory.path)):
            pass

    with monkeypatch.context() as patch:
        patch.setattr("raftnode.config.system.LOCK_TIMEOUT_S", 0.0)
        patch.setattr(os, "unlink", unlink)
        assert directory.removed_by(NEW, frozenset([OLD, NEW])) == (OLD,)


@pytest.mark.parametrize("code", [errno.ENOLCK, errno.EWOULDBLOCK], ids=["no locks", "under flock DIR"])
def test_old_backups_are_removed_without_the_lock(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, code: int) -> None:
    def flock(*_: int) -> None:
        raise OSError(code, os.strerror(code))

    directory = Directory(tmp_path, 1)
    monkeypatch.setattr("raftnode.config.system.LOCK_TIMEOUT_S", 0.0)
    monkeypatch.setattr(fcntl, "flock", flock)
    assert directory.removed_by(NEW, frozenset([OLD, NEW])) == (OLD,)
