"""The settings of the scheduled backups: backup.toml and rclone.conf beside the cluster file."""

import hashlib
import json
import re
from collections.abc import Mapping
from pathlib import Path
from typing import Final, NamedTuple

from raftctl.deploy.state import Placement
from raftnode.config.settings import SettingsError, parse_toml, read_file, unknown

SCHEDULE_FILE: Final = "backup.toml"
RCLONE_FILE: Final = "rclone.conf"
OFF: Final = "off"
KEEP_MAX: Final = 1000

_ALLOWED: Final = {
    "schedule": 'it must be "off", or a calendar event of systemd, such as "hourly", "03:15" or "00/6:00" (every 6 h)',
    "keep": f'it must be a number from 1 to {KEEP_MAX}; for no backups, write schedule = "off"',
    "remote": 'it must be a remote of rclone, such as "offsite:raft", or an absolute path',
}
_CALENDAR: Final = re.compile(r"(?a)(?=[A-Za-z]|.*:|\S+-)[\w*][\w*:,./~+ -]*")
"""Excludes durations, the lines of cron, and what a unit file would interpret. systemd checks the rest."""


class Schedule(NamedTuple):
    """What each voter's machine does."""

    schedule: str = "00/12:00"
    keep: int = 5
    remote: str = ""
    rclone_conf: bytes | None = None
    """None: the machines keep theirs. The file has secrets, so a colleague's directory may lack it."""

    @property
    def has_default_times(self) -> bool:
        return self.schedule == Schedule().schedule

    def in_folder(self, folder: str) -> Schedule:
        """Return the schedule that copies into a folder of the remote."""
        if not self.remote or not folder:
            return self
        separator = "" if self.remote.endswith((":", "/")) else "/"
        return self._replace(remote=self.remote + separator + folder)

    def files_for(self, place: Placement) -> dict[str, bytes]:
        """Return the files of a machine's job."""
        job = {"node": place.name, "address": place.address, **{key: getattr(self, key) for key in _ALLOWED}}
        script = (Path(__file__).with_name("machine") / "backup.py").read_bytes()
        secrets = {RCLONE_FILE: self.rclone_conf} if self.rclone_conf is not None else {}
        return {"job.json": json.dumps(job).encode(), "backup.py": script, **secrets}

    def is_installed(self, place: Placement, digests: Mapping[str, str]) -> bool:
        """Return whether a machine whose job has these files is up to date."""
        files = self.files_for(place)
        return all(digests.get(name) == hashlib.sha256(content).hexdigest() for name, content in files.items())

    def __str__(self) -> str:
        when = "every 12 hours" if self.has_default_times else self.schedule
        return f"{when}, keep {self.keep}" + (f", copy to {self.remote}" if self.remote else "")


def read_schedule(directory: Path) -> Schedule:
    """Return the checked settings of a deployment. Raises SettingsError."""
    path = directory / SCHEDULE_FILE
    values = parse_toml(path, read_file(path, missing_ok=True) or b"")
    for key, value in values.items():
        if not _is_valid(key, value):
            raise SettingsError(path, key, value, _ALLOWED.get(key) or unknown("setting", key, _ALLOWED))
    rclone_conf = read_file(directory / RCLONE_FILE, missing_ok=True) if values.get("remote") else None
    return Schedule(**values, rclone_conf=rclone_conf)


def _is_valid(key: str, value: object) -> bool:
    match key, value:
        case "schedule", str(text):
            return _CALENDAR.fullmatch(text) is not None
        case "keep", int(number):
            return not isinstance(number, bool) and 1 <= number <= KEEP_MAX
        case "remote", str(text):
            return text.isprintable() and (not text or ":" in text or text.startswith("/"))
    return False
