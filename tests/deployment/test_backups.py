"""The settings, the times and the order of scheduled backups."""

from pathlib import Path

import pytest
from msgspec.structs import replace

from raftctl.deploy.catalog import kept_backups
from raftctl.deploy.facts import BackupFile
from raftctl.deploy.machine import backup
from raftctl.deploy.schedule import read_schedule
from raftctl.deploy.state import Placement
from raftnode.config.disk_space import BACKUP_SNAPSHOTS, PAST_MARGIN_BYTES, spare_bytes
from raftnode.config.settings import SettingsError
from tests.deployment.world import EMPTY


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


def test_the_newest_backup_has_the_most_entries_of_the_present_cluster() -> None:
    rows = [("prod", 1, "new", 9), ("prod", 2, "new", 8), ("prod", 3, "old", 99), ("prod-2", 4, "other", 999)]
    files = [BackupFile(f"{name}-2026010{day}T000000.000Z.snap", 1, *rest) for name, day, *rest in rows]
    found = kept_backups("prod", "new", [Placement("n1", "m1:1")], {"m1": replace(EMPTY, backups=files[::-1])})
    assert [each.stored for each in found] == files[:3]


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
