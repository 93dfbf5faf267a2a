"""`raftctl deploy --restore` and `--recover` on the machines of loopback.py."""

import shutil
import time
from pathlib import Path
from types import SimpleNamespace

import pytest

from raftctl.deploy import runner
from raftctl.deploy.steps import DeployStep, Do
from raftctl.recovery.dated_id import LONG, SHORT
from raftnode.config.values import rfc3339
from tests.deployment.loopback import Loopback


@pytest.fixture(autouse=True)
def waits(monkeypatch: pytest.MonkeyPatch) -> list[float]:
    """The waits for old locks, which are skipped."""
    found: list[float] = []
    monkeypatch.setattr(runner, "time", SimpleNamespace(time=time.time, sleep=found.append))
    return found


def test_a_lost_majority_is_recovered_from_the_best_survivor(site: Loopback, waits: list[float]) -> None:
    """The learner n1 survives too, without the last write."""
    begun = int(time.time())
    site.form(2, 3, learner=1)
    with site.client(2) as client:
        site.systemctl(1, "disable --now")
        client.put("lock", "held", ttl=577)
        client.put("last", "write")
    site.power_off(3)
    site.write_file(2)
    process = site.process(2)
    site.deploy("--recover", 2)
    assert site.process(2) == process, "nothing happens without a confirmation"

    site.deploy("--recover --yes")
    with site.client(2) as client:
        assert client.get("last").value == b"write"
        assert SHORT.index_at(begun) < client.put("new", "").revision <= SHORT.index_at(time.time() + 1)
    assert waits == [577]
    site.raftctl("whoami --credentials prod/pki/n3", 9)
    (aside,) = site.data(2).parent.glob("raftnode.old-*")
    site.raftctl(f"snapshot save old.snap --data-dir {aside} --entries all")
    assert site.raftctl("snapshot inspect old.snap")["keys"] == 2


def test_a_restore_waits_for_a_lock_that_was_taken_after_the_backup(site: Loopback, waits: list[float]) -> None:
    site.form(1)
    site.raftctl("snapshot save backup.snap")
    with site.client() as client:
        client.put("lock", "held", ttl=577)
    site.deploy("--restore backup.snap --yes")
    assert waits == [577]


def test_a_restore_is_undone_with_the_command_that_it_prints(site: Loopback, monkeypatch: pytest.MonkeyPatch) -> None:
    """That includes a write between the backup of the live cluster and its stop. The restore is to a point in time."""
    site.form(1)
    site.raftctl("kv delete early --if-exists")
    before = rfc3339(time.time())
    site.raftctl("kv put early write")
    site.raftctl(f"snapshot save empty.snap --at {before}")
    take = runner.Runner.take

    def write_before_the_stop(self: runner.Runner, step: DeployStep) -> None:
        if step.action is Do.STOP:
            assert list(Path("prod/deployed").glob("before-restore-*.snap"))
            with site.client() as client:
                client.put("late", "write")
        take(self, step)

    with monkeypatch.context() as patch:
        patch.setattr(runner.Runner, "take", write_before_the_stop)
        backup, live, undo = site.deploy("--restore empty.snap --yes")["notes"]
    assert (", 0 keys," in backup, ", 1 key," in live) == (True, True)
    assert site.raftctl("kv list --count")["count"] == 0
    site.follow(f"{undo} --yes")
    assert site.raftctl("kv list --count")["count"] == 2


def test_an_old_majority_that_comes_back_is_reported_and_stopped_by_name(site: Loopback) -> None:
    """The doctor needs no directory for that. A stale copy cannot start the old cluster again."""
    site.form(1)
    site.raftctl("snapshot save backup.snap")
    shutil.copytree("prod", "stale")
    site.power_off(1)
    site.write_file(2)
    assert any("--short-revisions" in note for note in site.deploy("--restore backup.snap --dry-run")["notes"])
    assert not any("digits" in n for n in site.deploy("--restore backup.snap --dry-run --short-revisions")["notes"])
    begun = time.time()
    site.deploy("--restore backup.snap --yes")
    assert site.raftctl("kv put new write")["revision"] > LONG.index_at(begun)
    shutil.copytree("prod/pki/admin", "monitor")
    site.boot(1)
    with site.client(1) as client:
        client.put("second", "cluster")
    for credentials in ("monitor", "prod/pki/admin"):
        first = site.raftctl(f"doctor --credentials {credentials}", 3)["findings"][0]
        assert (first["code"], first["severity"]) == ("cluster.replaced-runs", "critical")
        # A node of 0.4.0 does not read this file.
        (site.data(2) / "tls/unstopped").write_text("")
    assert "--stop 127.0.0.1" in site.deploy(code=6)["why"]
    site.deploy("--stop 127.0.0.1")
    assert (site.deploy(code=8, directory="stale")["code"], site.process(1)) == ("E_STALE", 0)


def test_revisions_stay_above_a_log_that_only_its_stopped_machine_shows(site: Loopback) -> None:
    """The backup is from before a restore by hand, whose id has no time."""
    site.form(1)
    site.raftctl("snapshot save backup.snap")
    file = Path("prod/cluster.toml")
    site.systemctl(1, "disable --now")
    site.data(1).rename("old")
    site.write_file(1)
    file.write_text(file.read_text().replace("[cluster]", '[cluster]\nid = "by-hand"'))
    site.raftctl(f"snapshot restore backup.snap -f {file} --name n1 --data-dir {site.data(1)} --skip-indexes {10**15}")
    Path("old/tls").rename(site.data(1) / "tls")
    assert any("by hand" in note for note in site.deploy("--restore backup.snap --dry-run")["notes"])
    site.deploy("--restore backup.snap --short-revisions --yes")
    with site.client() as client:
        assert client.put("new", "").revision > 10**15
