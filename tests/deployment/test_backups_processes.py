"""Scheduled backups, and the quota in a plan, on the machines of loopback.py."""

import shutil
import subprocess
from pathlib import Path

import pytest

from raftctl.deploy import backups
from raftctl.deploy.machine import backup as job
from tests.deployment.loopback import FIRST, Loopback


def names(site: Loopback) -> list[str]:
    return [backup["name"] for backup in site.deploy("--list-backups")["backups"]]


def warnings(site: Loopback) -> list[str]:
    return [code for code, found in site.findings().items() if "backup" in code and found["severity"] == "warning"]


def test_the_printed_commands_bring_back_the_keys_of_wiped_machines(
    site: Loopback, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(backups, "UNKNOWN_TTL_MS", 0)
    site.form(1, learner=2)
    assert [(site.root(number) / "enabled.timer").exists() for number in (1, 2)] == [True, False]
    for value in ("old", "new"):
        site.raftctl(f"kv put key {value}")
        site.systemctl(1, "start raftnode-backup")
    newer, older = site.deploy("--list-backups")["backups"]
    assert newer["index"] > older["index"] > 0
    for number in (1, 2):
        site.wipe(number)
    newest, oldest = names(site)
    stored = site.root(1) / "var/lib/raftnode-backups" / Path(oldest).name
    assert stored.stat().st_mode & 0o077 == 0
    stored.write_bytes(stored.read_bytes()[:-1])
    for unusable in (oldest, newest.replace("n1/", "n2/")):
        assert "--list-backups" in site.deploy(f"--restore {unusable} --yes", 3)["next"]

    advice = site.raftctl("status", 4)["next"].partition(";")[0]
    assert advice.endswith("--dry-run")
    refused = site.follow(advice, 6)
    assert refused["next"].endswith(newest)
    site.follow(refused["next"] + " --yes")
    assert site.raftctl("kv get key")["value"] == "new"
    assert not site.follow(refused["next"] + " --yes")["changed"]

    site.raftctl("context set prod --cluster-id drill")
    advice = site.raftctl("kv put key lost", 2)["next"]
    assert ("--dry-run" in advice, "--cluster-id ''" in advice) == (True, False)
    assert (site.root(1) / "enabled.timer").exists()


@pytest.mark.long
def test_the_job_follows_its_settings_and_the_doctor_reports_on_it(
    site: Loopback, monkeypatch: pytest.MonkeyPatch
) -> None:
    site.form(1)
    Path("prod/backup.toml").write_text(f'keep = 1\nremote = "{Path("off site").absolute()}"\n')
    site.deploy()
    assert warnings(site) == []
    # The disk may be full by the time of the first job.
    assert (site.root(1) / "var/lib/raftnode-backups/status.json").stat().st_size > 0
    with pytest.raises(subprocess.CalledProcessError):
        site.systemctl(1, "start raftnode-backup")
    assert warnings(site) == ["backup.copy-failed"]

    Path("prod/rclone.conf").write_text("secret")
    site.deploy()
    assert (site.root(1) / "etc/raftnode-backup/rclone.conf").stat().st_mode & 0o077 == 0
    assert "secret" not in (site.data(1) / "tls/deployment.json").read_text()
    with monkeypatch.context() as patch:
        patch.setenv("NEXT_BACKUP", "2 hours ago")
        site.systemctl(1, "start raftnode-backup")
    for command in site.finding("backup.overdue")["next"].split("&&"):
        site.systemctl(1, command.replace("systemctl", ""))
    (kept,) = names(site)
    assert (warnings(site), Path("off site", kept).exists()) == ([], True)

    # The description of 0.5.0 has no SHA-256.
    stored = site.root(1) / "var/lib/raftnode-backups" / Path(kept).name
    Path(f"{stored}.json").write_text('{"index": 1}')
    job.check_intact(stored)

    # First the disk is too full. Then only the data is too large, which no snapshot shows yet.
    site.raftctl(f"kv put large {'x' * 100_000}")
    directory = site.root(1) / "var/lib/raftnode-backups"
    settings = {"node": "n1", "address": f"127.0.0.1:{site.port}", "keep": 1, "remote": "", "schedule": "daily"}
    monkeypatch.setattr(job, "overdue_at", lambda _: 2**40)
    for free in (100_000, 300_000):
        monkeypatch.setattr(shutil, "disk_usage", lambda _, free=free: (1_000_000, 0, free))
        assert "disk" in job.main(settings, site.data(1), directory)
        assert (warnings(site), len(list(directory.iterdir()))) == (["backup.failed"], 5)

    Path("prod/backup.toml").write_text('schedule = "off"\n')
    site.deploy()
    assert (warnings(site), names(site), (site.root(1) / "enabled.timer").exists()) == ([], [kept], False)


def test_a_node_without_a_leader_keeps_its_backups(site: Loopback, monkeypatch: pytest.MonkeyPatch) -> None:
    site.form(1, 2)
    site.systemctl(1, "start raftnode-backup")
    directory = site.root(1) / "var/lib/raftnode-backups"
    (good,) = directory.glob("*.snap")
    # After a restart, n1 cannot still take itself or n2 for the leader.
    site.power_off(2)
    site.systemctl(1, "restart")
    monkeypatch.setattr(job, "CLUSTER_SECONDS", 5)
    settings = {"node": "n1", "address": f"127.0.0.1:{site.port}", "keep": 1, "remote": "", "schedule": "daily"}
    failure = job.main(settings, site.data(1), directory)
    assert list(directory.glob("*.snap")) == [good]
    assert "leader" in failure


def test_a_deployment_shows_the_next_times_of_a_new_schedule(site: Loopback) -> None:
    site.write_file(1, 2)
    assert "next backups" not in str(site.deploy(f"--package {FIRST}")["notes"])
    times = ["Thu 2099-01-01 03:00:00", "Thu 2099-01-01 03:15:00", "Fri 2099-01-02 03:00:00"]

    def notes(schedule: str, *zones: str) -> list[str]:
        for number, zone in enumerate(zones, 1):
            lines = ["Normalized form: Thu 2099-01-01 00:00:00"]
            for label, time in zip(("Next elapse", "Iter. #2", "Iteration #3"), times, strict=True):
                lines += [f"  {label}: {time} {zone}  ", f"  (in UTC): {time} UTC", "  From now: 72 years left"]
            (site.root(number) / "calendar").write_text("\n".join(lines))
        Path("prod/backup.toml").write_text(f'schedule = "{schedule}"')
        return [note for note in site.deploy()["notes"] if "2099" in note]

    assert notes("03:00,15:00", "WET", "WET") == ["next backups: " + ", ".join(f"{time} WET" for time in times)]
    first, other = notes("3:00,15:00", "WET", "GMT")
    assert first.startswith("next backups: ")
    assert other.startswith("next backups on n2: " if "GMT" in other else "next backups on n1: ")


def test_a_plan_shows_that_a_machine_or_a_setting_lowers_the_quota(site: Loopback) -> None:
    site.form(1)
    (site.root(2) / "proc").mkdir()
    (site.root(2) / "proc/meminfo").write_text("MemTotal:  262144 kB\n")
    for voters, learner, falls in (((1, 2), 0, True), ((1,), 2, False)):
        site.write_file(*voters, learner=learner)
        assert ("-> 32.0 MiB" in str(site.deploy("--dry-run")["notes"])) == falls
    Path("prod/node.toml").write_text('[limits]\nquota_bytes = "2MiB"\n')
    assert "-> 2.0 MiB" in str(site.deploy("--dry-run --restart")["notes"])
