"""Which backups backup-cron.sh keeps. raftctl and the node are real, but a test decides how a command ends."""

import os
import shlex
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from raftnode.storage.filesystem import RealFilesystem
from raftnode.storage.snapshot_file import read_head
from tests.raftctl.data_dirs import log_entries, make_snapshot
from tests.support.paths import ROOT
from tests.support.processes import ProcessCluster, python_module, running_cluster

RAFTCTL = f"""#!/bin/sh
case $* in
  "snapshot rehearse "*) exit $REHEARSAL ;;
  "wait --leader "*) [ -z "$WAIT" ] || exit $WAIT ;;
  *--dry-run*) [ -z "$DRY_RUN" ] || exit $DRY_RUN ;;
esac
exec {shlex.join(python_module("raftctl"))} "$@"
"""


class Cron:
    def __init__(self, path: Path, cluster: ProcessCluster) -> None:
        self.cluster, self.path = cluster, path
        self.directory = path / 'b\\ack "*ups ü'
        self.directory.mkdir()
        (path / "raftctl").write_text(RAFTCTL)
        (path / "raftctl").chmod(0o755)

    def run(self, keep: str, code: int = 0, **outcomes: str) -> subprocess.CompletedProcess[str]:
        variables = {"PATH": f"{self.path}:{os.environ['PATH']}", "RAFTCTL_ENDPOINTS": self.cluster.endpoints[0]}
        done = subprocess.run(
            [ROOT / "examples/clusters/backup-cron.sh", self.directory, "--keep", keep],
            env=os.environ | variables | {"REHEARSAL": "0"} | outcomes,
            capture_output=True,
            text=True,
            timeout=200,
        )
        assert done.returncode == code, done.stderr
        return done

    def save(self, keep: str = "14") -> Path:
        """Write a key, and take a backup that passes. Return the one new file."""
        self.cluster.raftctl("kv", "put", "k", "v")
        before = self.files()
        assert self.run(keep).stderr == ""
        (new,) = self.files() - before
        return new

    def files(self) -> set[Path]:
        return set(self.directory.glob("*.snap"))


@pytest.fixture
def cron(tmp_path: Path) -> Iterator[Cron]:
    with running_cluster(tmp_path, size=1) as cluster:
        yield Cron(tmp_path, cluster)


def dated(backup: Path, year: int) -> Path:
    return backup.rename(backup.with_name(f"{backup.name.rpartition('-')[0]}-{year}0101T000000.000Z.snap"))


def test_a_failed_rehearsal_removes_no_backup(cron: Cron) -> None:
    good = cron.save("1")
    cron.run("1", 3, REHEARSAL="3")
    assert (cron.files(), len(list(cron.directory.glob("*.failed")))) == ({good}, 1)
    # This exit code says nothing about the new file.
    cron.run("1", 1, REHEARSAL="1")
    assert cron.files() > {good}
    new = cron.save("1")
    assert cron.files() == {new}


def test_the_rule_is_that_of_snapshot_save(cron: Cron) -> None:
    """A damaged file neither counts nor goes, and a backup from a clock that was ahead goes first."""
    damaged = dated(cron.save(), 2001)
    damaged.write_text("damaged")
    oldest, ahead = cron.save(), dated(cron.save(), 2999)
    assert cron.files() == {damaged, oldest, ahead}
    second = cron.save("02")
    assert cron.files() == {damaged, oldest, second}
    third = cron.save("2")
    assert cron.files() == {damaged, second, third}


def test_the_new_backup_stays_beside_one_that_the_rule_spares(cron: Cron) -> None:
    """The cluster is idle, so the backup with the later name has as many entries."""
    ahead = dated(cron.save(), 2999)
    cron.run("1")
    assert (len(cron.files()), ahead in cron.files()) == (2, True)


def test_the_backup_with_the_most_entries_stays_and_is_named(cron: Cron, tmp_path: Path) -> None:
    longest = cron.save()
    cluster_id = read_head(longest, RealFilesystem()).cluster_id
    (tmp_path / "made").mkdir()
    Path(make_snapshot(tmp_path / "made", log_entries(100), cluster_id).path).replace(longest)
    said = cron.run("1").stderr
    assert (len(cron.files()), longest in cron.files()) == (2, True)
    assert f"{longest.name}: it has the most entries" in said


def test_a_backup_is_tested_and_kept_if_the_rotation_fails(cron: Cron) -> None:
    cron.save("1")
    assert "is a good backup, but older ones were not removed" in cron.run("1", 2, DRY_RUN="4").stderr
    assert len(cron.files()) == 2


def test_without_a_leader_the_script_fails_and_the_backups_stay(cron: Cron) -> None:
    good = cron.save("1")
    cron.run("1", 5, WAIT="5")
    assert cron.files() == {good}


def test_a_wrong_number_saves_nothing(cron: Cron) -> None:
    for keep in "0", "-1", "1x", "a[$(exit 9)]":
        assert "--keep cannot be" in cron.run(keep, 2).stderr
    assert cron.files() == set()
