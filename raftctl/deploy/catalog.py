"""Names and orders the backups that the machines keep. It does no I/O."""

import re
from collections.abc import Iterable, Mapping
from typing import Final, NamedTuple

from raftctl.deploy.facts import BackupFile, Facts, MachineReport
from raftctl.deploy.state import Placement
from raftnode.cli_common.advice import Advice, advise

_FILE: Final = re.compile(r"(?a)([\w.-]+)-(\d{4})(\d\d)(\d\d)T(\d\d)(\d\d)(\d\d\.\d{3})Z\.snap")
"""The names that `snapshot save --to` gives."""
STAGED: Final = "unfinished.snap"
"""The name for the backup that an unfinished restore has left on a machine."""


class KeptBackup(NamedTuple):
    """A backup, and the machine that has it."""

    place: Placement
    stored: BackupFile
    saved_at: str

    @property
    def name(self) -> str:
        """The argument of --restore."""
        return f"{self.place.name}/{self.stored.file}"


def is_backup_name(word: str) -> bool:
    """Return whether a word looks like `KeptBackup.name`, with or without the node."""
    return _FILE.fullmatch(word.split("/", 1)[-1]) is not None


def is_backup_of(cluster: str, stored: BackupFile) -> bool:
    named = _FILE.fullmatch(stored.file)
    return named is not None and named[1] == cluster


def staged_holders(facts: Facts, sha256: str) -> list[Placement]:
    """Return the machines that have kept this backup for an unfinished restore."""
    return [place for place, report in facts.listed_reports.items() if report.staged_sha256 == sha256]


def staged_name(facts: Facts, sha256: str) -> str:
    """Return the argument of --restore for such a backup; "" if no machine has it."""
    return next((f"{place.name}/{STAGED}" for place in staged_holders(facts, sha256)), "")


def kept_backups(
    cluster: str, cluster_id: str, places: Iterable[Placement], reports: Mapping[str, MachineReport]
) -> list[KeptBackup]:
    """Return the backups with a cluster's name, the newest first.

    Clocks may be wrong, so the log orders the backups of one cluster id. The present id comes first, and replaced
    clusters follow in the order of their last backups.
    """
    found = [
        KeptBackup(place, stored, named.expand(r"\2-\3-\4T\5:\6:\7Z"))
        for host, place in {place.host: place for place in places}.items()
        for stored in (reports[host].backups if host in reports else ())
        if (named := _FILE.fullmatch(stored.file)) and named[1] == cluster
    ]
    found.sort(key=lambda backup: backup.saved_at)
    last_saved = {backup.stored.cluster_id: backup.saved_at for backup in found if backup.stored.cluster_id}

    def newness(backup: KeptBackup) -> tuple[bool, str, int, str]:
        stored = backup.stored
        is_present = bool(cluster_id) and stored.cluster_id == cluster_id
        return is_present, last_saved.get(stored.cluster_id, backup.saved_at), stored.index, backup.saved_at

    return sorted(found, key=newness, reverse=True)


def restore_advice(facts: Facts) -> Advice:
    """Return the advice to restore the newest backup on the machines, or else one of the operator's."""
    path = facts.file.path
    found = kept_backups(facts.file.name, facts.cluster_id, [*facts.members, *facts.places], facts.reports)
    if not found:
        return advise("restore a backup", "deploy", path, "--restore", "BACKUP")
    return advise("restore the newest backup (--list-backups shows all)", "deploy", path, "--restore", found[0].name)
