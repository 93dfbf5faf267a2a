"""The settings, the times, the copies and the order of scheduled backups."""

import errno
import hashlib
import json
import os
import shutil
import time
from collections.abc import Callable
from datetime import datetime
from pathlib import Path

import pytest
from msgspec.structs import replace

from raftctl.deploy.catalog import kept_backups
from raftctl.deploy.facts import BackupFile
from raftctl.deploy.machine import backup
from raftctl.deploy.schedule import read_schedule
from raftctl.deploy.state import Placement
from raftnode.config import data_files
from raftnode.config.deployed import backup_status
from raftnode.config.disk_space import BACKUP_SNAPSHOTS, PAST_MARGIN_BYTES, spare_bytes
from raftnode.config.settings import SettingsError
from raftnode.wire.details import BackupStatus
from tests.deployment.loopback import PROGRAMS
from tests.deployment.world import EMPTY

YEAR = 365 * 86400
JOB = {"node": "n1", "remote": "", "schedule": "daily"}


def play(program: str, script: str) -> None:
    Path("bin", program).write_text(f"#!/bin/sh\n{script}\n")
    Path("bin", program).chmod(0o755)


def require(program: str) -> None:
    if not shutil.which(program):
        pytest.skip(f"{program} is not installed")


@pytest.fixture
def backups(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Return the backups' directory of a job that is installed in the working directory."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(backup, "__file__", str(tmp_path / "backup.py"))
    monkeypatch.setenv("PATH", str(tmp_path / "bin"), prepend=":")
    Path("rclone.conf").write_text("[disk]\ntype = local\n")
    Path("bin").mkdir()
    Path("backups").mkdir()
    return tmp_path / "backups"


@pytest.fixture(params=["stand-in", "real"])
def rclone(request: pytest.FixtureRequest, backups: Path) -> None:
    if request.param == "real":
        require("rclone")
    else:
        play("rclone", PROGRAMS["rclone"])


def store(backups: Path, name: str) -> Path:
    (backups / name).write_bytes(b"intact")
    (backups / f"{name}.json").write_text(json.dumps({"sha256": hashlib.sha256(b"intact").hexdigest()}))
    return backups / name


def outcome(backups: Path, installed: float = 0.0) -> BackupStatus:
    """Return the job's status as the node reads it."""
    note = Path(data_files.TLS, data_files.BACKUP_STATUS)
    note.parent.mkdir(exist_ok=True)
    note.write_text(str(backups / "status.json"))
    os.utime(note, (installed, installed))
    status = backup_status(".")
    assert status is not None
    return status


def copy(backups: Path) -> dict[str, bytes]:
    """Copy the backups to remote/n1, and return the files there."""
    backup.copy({**JOB, "remote": str(Path("remote").absolute())}, backups)
    return {path.name: path.read_bytes() for path in Path("remote/n1").iterdir()}


@pytest.mark.parametrize("schedule", ["off", "hourly", "03:15", "*-*-01", "Mon..Fri *:0/5 Europe/Berlin"])
def test_a_schedule_is_read_from_a_file_of_any_editor(tmp_path: Path, schedule: str) -> None:
    (tmp_path / "backup.toml").write_text(f'\ufeffschedule = "{schedule}"\r\n')
    assert read_schedule(tmp_path).schedule == schedule


@pytest.mark.parametrize(
    "line",
    [
        *(f'schedule = "{text}"' for text in ("", "12h", "0 */12 * * *", r"daily\nUnit=other")),
        *("schedule = false", "keep = 0", "keep = true", "kepp = 3", 'remote = "offsite"', "[backup]"),
    ],
)
def test_a_wrong_setting_is_refused(tmp_path: Path, line: str) -> None:
    (tmp_path / "backup.toml").write_text(line)
    with pytest.raises(SettingsError):
        read_schedule(tmp_path)


@pytest.mark.parametrize(("second", "expected"), [("00:02", 120), ("12:01", 3660)])
def test_a_backup_is_overdue_after_an_hour_or_at_the_next_one(
    monkeypatch: pytest.MonkeyPatch, second: str, expected: int
) -> None:
    lines = [
        "Next elapse: Thu 1970-01-01 01:01:00 CET",
        *(f"(in UTC): Thu 1970-01-01 {at}:00 UTC" for at in ("00:01", second)),
    ]
    monkeypatch.setattr(backup, "run", lambda *_: "\n".join(lines))
    assert backup.overdue_at("any") == expected


@pytest.mark.parametrize(
    "output",
    [
        "Next elapse: Thu 1970-01-01 00:01:00 GMT\n Iter. #2: Thu 1970-01-01 00:02:00 GMT",
        "Next elapse: Thu 1970-01-01 00:01:00 +00\n Iteration #2: Thu 1970-01-01 00:02:00 +00",
        "Normalized form: Thu 1970-01-01 00:01:00 UTC\n"
        "Next elapse: Thu 1970-01-01 00:01:00 UTC\n Iter. #2: Thu 1970-01-01 00:02:00 UTC",
    ],
    ids=["GMT", "+00", "date-in-schedule"],
)
def test_times_without_a_line_in_utc_are_in_utc(monkeypatch: pytest.MonkeyPatch, output: str) -> None:
    monkeypatch.setattr(backup, "run", lambda *_: output)
    assert backup.overdue_at("any") == 120


@pytest.mark.parametrize(
    ("zone", "schedule", "expected"),
    [
        *(
            (zone, "2099-01-01 03:00", "2099-01-01 04:00Z")
            for zone in ("UTC", "GMT", "Africa/Abidjan", "Europe/London")
        ),
        ("Europe/London", "2099-07-01 03:00", "2099-07-01 03:00Z"),
        ("UTC-3", "2099-01-01 03:00", "2099-01-01 01:00Z"),
        ("GMT", "2099-01-01 12:00 Asia/Tokyo", "2099-01-01 04:00Z"),
        ("Europe/Berlin", "2099-01-01 03:00 UTC", "2099-01-01 04:00Z"),
    ],
)
def test_the_job_agrees_with_systemd_in_any_zone(
    monkeypatch: pytest.MonkeyPatch, zone: str, schedule: str, expected: str
) -> None:
    require("systemd-analyze")
    if not Path("/usr/share/zoneinfo/Europe").exists():
        pytest.skip("tzdata is not installed")
    monkeypatch.setenv("TZ", zone)
    assert backup.overdue_at(schedule) == datetime.fromisoformat(expected).timestamp()


@pytest.mark.parametrize(("script", "hours"), [("exit 1", 25), ("echo news", 25), ("echo Next elapse: never", 0)])
def test_the_outcome_is_recorded_without_a_next_time(
    backups: Path, monkeypatch: pytest.MonkeyPatch, script: str, hours: int
) -> None:
    play("systemd-analyze", script)
    monkeypatch.setattr(backup, "save", lambda *_: None)
    start = int(time.time())
    assert backup.main(JOB, Path(), backups) == ""
    assert start <= outcome(backups).overdue_at - hours * 3600 <= time.time()


def test_the_newest_backup_has_the_most_entries_of_the_present_cluster() -> None:
    rows = [("prod", 1, "new", 9), ("prod", 2, "new", 8), ("prod", 3, "old", 99), ("prod-2", 4, "other", 999)]
    files = [BackupFile(f"{name}-2026010{day}T000000.000Z.snap", 1, *rest) for name, day, *rest in rows]
    found = kept_backups("prod", "new", [Placement("n1", "m1:1")], {"m1": replace(EMPTY, backups=files[::-1])})
    assert [each.stored for each in found] == files[:3]


def test_the_backups_of_a_replaced_cluster_are_also_ordered_by_their_entries() -> None:
    rows = [(2026, "old", 9), (2027, "old", 8), (2025, "older", 99)]
    files = [BackupFile(f"prod-{year}0101T000000.000Z.snap", 1, *rest) for year, *rest in rows]
    found = kept_backups("prod", "new", [Placement("n1", "m1:1")], {"m1": replace(EMPTY, backups=files[::-1])})
    assert [each.stored for each in found] == files


def test_a_job_that_was_installed_in_the_future_reports_its_failure(backups: Path) -> None:
    backup.write_status(backups / "status.json", [1, "no leader"])
    assert outcome(backups, installed=time.time() + YEAR).failure == "no leader"


def test_a_job_that_last_ran_in_the_future_is_overdue(backups: Path) -> None:
    """Otherwise a timer that has stopped would not be noticed for a year."""
    ran = int(time.time()) + YEAR
    backup.write_status(backups / "status.json", [ran + 3600, "", "no remote"])
    os.utime(backups / "status.json", (ran, ran))
    assert outcome(backups) == BackupStatus(0, "", "no remote")


def test_a_job_that_was_installed_in_the_future_and_never_ran_is_overdue(backups: Path) -> None:
    assert outcome(backups, installed=time.time() + YEAR) == BackupStatus(0)


@pytest.mark.parametrize("total", [1 << 30, 10 << 30, 1 << 40])
def test_the_job_has_the_same_rule_for_a_low_disk_as_the_node(tmp_path: Path, monkeypatch, total: int) -> None:
    """So a backup still succeeds when the node has given up the last of its past."""
    (tmp_path / "snapshots").mkdir()
    (tmp_path / "snapshots" / "1.snap").write_bytes(bytes(1000))
    least = -spare_bytes(0, total, 1000) - PAST_MARGIN_BYTES
    monkeypatch.setattr("shutil.disk_usage", lambda _: (total, 0, least + BACKUP_SNAPSHOTS))
    assert backup.room_for_backup(tmp_path, tmp_path) == 1001
    monkeypatch.setattr("shutil.disk_usage", lambda _: (total, 0, least))
    with pytest.raises(backup.Failure):
        backup.room_for_backup(tmp_path, tmp_path)


@pytest.mark.usefixtures("rclone")
@pytest.mark.parametrize("content", [b"intact", b"int"], ids=["other-time", "interrupted"])
def test_a_copy_succeeds_whatever_an_earlier_one_has_left(backups: Path, content: bytes) -> None:
    store(backups, "a.snap")
    copy(backups)
    Path("remote/n1/a.snap").write_bytes(content)
    os.utime("remote/n1/a.snap", (2**31, 2**31))
    assert copy(backups) == {"a.snap": b"intact"}


def test_an_interrupted_copy_of_full_size_is_completed(backups: Path) -> None:
    require("rclone")
    store(backups, "a.snap")
    copy(backups)
    Path("remote/n1/a.snap").write_bytes(b"int\0\0\0")
    assert copy(backups) == {"a.snap": b"intact"}


@pytest.mark.long
@pytest.mark.usefixtures("rclone")
@pytest.mark.parametrize("content", [b"int", b"intakt"])
@pytest.mark.parametrize("description", ["", '{"index": 1}'], ids=["with-sha256", "of-0.5.0"])
def test_a_damaged_backup_neither_replaces_its_copy_nor_holds_up_others(
    backups: Path, content: bytes, description: str
) -> None:
    damaged = store(backups, "a.snap")
    copy(backups)
    damaged.write_bytes(content)
    if description:
        Path(f"{damaged}.json").write_text(description)
    store(backups, "b.snap")
    with pytest.raises(backup.Failure, match=r"a\.snap"):
        copy(backups)
    assert [path.read_bytes() for path in Path("remote/n1").iterdir()] == [b"intact"] * 2


@pytest.mark.usefixtures("rclone")
def test_the_record_of_the_deployment_replaces_its_copy(backups: Path) -> None:
    store(backups, "a.snap")
    for content in (b"old", b"new"):
        (backups / "deployment.json").write_bytes(content)
        os.utime(backups / "deployment.json", (0, 0))
        assert copy(backups) == {"a.snap": b"intact", "deployment.json": content}


def write_record(backups: Path, serial: int) -> bytes:
    record = json.dumps({"state": {"stamp": {"serial": serial}}}).encode()
    (backups / "deployment.json").write_bytes(record)
    return record


@pytest.fixture
def write_once(backups: Path) -> None:
    """A remote that takes new files, and replaces none."""
    play("rclone", PROGRAMS["rclone"].replace('cp "$1/$file"', '[ ! -e "$2/$file" ] && cp "$1/$file"'))


@pytest.mark.usefixtures("write_once")
def test_an_unchanged_record_is_not_copied_again(backups: Path) -> None:
    record = write_record(backups, 1)
    for _ in range(3):
        assert copy(backups) == {"deployment.json": record}


@pytest.mark.usefixtures("write_once")
def test_a_record_that_cannot_replace_its_copy_gets_a_name_with_its_serial(backups: Path) -> None:
    first = write_record(backups, 1)
    copy(backups)
    second = write_record(backups, 2)
    name = f"deployment-2-{hashlib.sha256(second).hexdigest()[:8]}.json"
    for _ in range(2):
        assert copy(backups) == {"deployment.json": first, name: second}
    for damage in ("", "[1]"):
        (backups / "copied.json").write_text(damage)
        assert copy(backups) == {"deployment.json": first, name: second}


@pytest.mark.usefixtures("rclone")
def test_an_unchanged_record_is_copied_again_after_it_has_expired(backups: Path) -> None:
    record = write_record(backups, 1)
    copy(backups)
    Path("remote/n1/deployment.json").unlink()
    assert copy(backups) == {"deployment.json": record}


@pytest.mark.usefixtures("rclone")
def test_the_receipt_of_another_remote_does_not_count(backups: Path) -> None:
    """The records have the same size, so a remote without hashes cannot tell them apart."""
    write_record(backups, 1)
    copy(backups)
    record = write_record(backups, 2)
    backup.copy({**JOB, "remote": str(Path("other").absolute())}, backups)
    assert copy(backups) == {"deployment.json": record}


def test_a_record_that_is_refused_under_both_names_fails_the_copy_until_it_succeeds(backups: Path) -> None:
    play("rclone", PROGRAMS["rclone"])
    write_record(backups, 1)
    copy(backups)
    record = write_record(backups, 2)
    play("rclone", "! grep -q deployment")
    with pytest.raises(backup.Failure):
        copy(backups)
    play("rclone", PROGRAMS["rclone"])
    assert copy(backups) == {"deployment.json": record}


def fail_with(error: Exception) -> Callable[..., None]:
    def fail(*_: object) -> None:
        raise error

    return fail


@pytest.mark.parametrize("earlier", ["[0]", json.dumps([0, "a longer reason " * 9])], ids=["shorter", "longer"])
def test_a_failure_is_recorded_without_a_new_file(backups: Path, monkeypatch: pytest.MonkeyPatch, earlier: str) -> None:
    monkeypatch.setattr(backup, "save", fail_with(backup.Failure("full")))
    (backups / "status.json").write_text(earlier)
    (backups / "status.json.part").symlink_to("/dev/full")
    assert backup.main(JOB, Path(), backups) == outcome(backups).failure == "full"
    assert os.listdir(backups) == ["status.json"]


def test_a_status_that_cannot_be_written_is_a_failure(backups: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(backup, "save", lambda *_: None)
    monkeypatch.setattr(os, "fsync", fail_with(OSError(errno.ENOSPC, "full")))
    assert "full" in backup.main(JOB, Path(), backups)
    assert "disk" in outcome(backups).failure


@pytest.mark.parametrize("is_kept", [False, True], ids=["stale", "complete"])
def test_a_backup_fails_if_the_leader_is_lost_after_the_wait(
    backups: Path, monkeypatch: pytest.MonkeyPatch, is_kept: bool
) -> None:
    file = backups / "new.snap"
    file.touch()
    Path("identity.json").write_text('{"content": {"cluster_id": "c"}}')
    monkeypatch.setattr(
        backup, "run", lambda *_: json.dumps({"file": str(file), "index": 1, "sha256": "", "complete": is_kept})
    )
    monkeypatch.setattr(backup, "room_for_backup", lambda *_: 2**40)
    failure = backup.main(JOB | {"address": "127.0.0.1:1", "keep": 1}, Path(), backups)
    assert ("lost its leader" in failure, file.exists(), outcome(backups).failure) == (not is_kept, is_kept, failure)


def test_an_unexpected_error_is_recorded(backups: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(backup, "save", fail_with(KeyError("content")))
    assert backup.main(JOB, Path(), backups) == outcome(backups).failure == "KeyError('content')"
