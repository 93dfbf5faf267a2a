"""Checks the backups: those that `raftctl deploy` has scheduled, and any others."""

from collections.abc import Iterator
from typing import Final

from raftctl.diagnosis.findings import UNKNOWN_TIME, Facts, Finding, Severity
from raftctl.diagnosis.remedies import Step
from raftctl.output.text import human_duration
from raftnode.cli_common.advice import advise_shell
from raftnode.cli_common.text import name_list
from raftnode.config.values import rfc3339
from raftnode.findings import BACKUP_FAILED, BACKUP_OVERDUE, backup_finding

BACKUP_AGE_MAX_S: Final = 7 * 86400.0
"""The age from which a backup is old."""


def find_failed_backups(facts: Facts) -> Iterator[Finding]:
    """Machines whose last scheduled backup has failed, was not copied, or is overdue."""
    evidence = (advise_shell("for details, run on its machine", "journalctl -u raftnode-backup -n 20"),)
    for name, node in facts.nodes.items():
        status, code = node.details.scheduled_backup, backup_finding(node.details)
        if status is None or not code:
            continue
        step = Step("systemctl start raftnode-backup", facts.machine_of(name), ("correct the cause first",))
        if code == BACKUP_FAILED:
            text = f"the last scheduled backup of {name} failed: {status.failure}"
            shared: tuple[str, str | None] = "the last scheduled backups of {} failed", status.failure
        elif code == BACKUP_OVERDUE:
            text = f"the scheduled backup of {name} is overdue since {rfc3339(status.overdue_at)}"
            shared = "the scheduled backups of {} " + ("are overdue" if status.overdue_at else "may be overdue"), None
            if not status.overdue_at:
                text = f"the scheduled backup of {name} may be overdue, because its machine's clock was set back"
            step = Step("systemctl enable --now raftnode-backup.timer && systemctl restart raftnode-backup", step.on)
        else:
            text = f"the last backup of {name} was not copied: {status.copy_failure}"
            shared = "the last backups of {} were not copied", status.copy_failure
        yield Finding(Severity.WARNING, code, name, text, evidence=evidence).with_step(step).shared(*shared)


def find_unchecked_backups(facts: Facts) -> Iterator[Finding]:
    """Deployed nodes before 0.5.0, which do not report on their machine's job."""
    old = [m.name for m in facts.view.members if m.status and not m.status.reports_backups]
    step = facts.remedies.list_scheduled_backups()
    if old and step is not None:
        text = f"the scheduled backups of {name_list(old)} were not checked, because that needs an upgrade"
        yield Finding(Severity.NOTE, "backup.unchecked", "", text).with_step(step)


def find_old_backups(facts: Facts) -> Iterator[Finding]:
    """No backup, or only an old one. Checked only if there is a leader, which can make one.

    Each node records the backups that it gave, but loses the record with its disk, so all nodes must answer.
    """
    if facts.view.leader is None or facts.unread or any(m.name not in facts.nodes for m in facts.view.members):
        return
    saved = [e.ts for e in facts.events if e.type == "snapshot.saved"]
    save = facts.remedies.save_backup().command
    if not saved:
        text = (
            "no reachable node has recorded a backup: replication protects against machine failures, not against "
            "accidental deletion"
        )
        yield Finding(Severity.NOTE, "backup.none", "", text, save)
    elif max(saved) == UNKNOWN_TIME:
        text = "the age of the last recorded backup is unknown, because it is dated in the future"
        yield Finding(Severity.NOTE, "backup.old", "", text, save)
    elif max(saved) < rfc3339(facts.now - BACKUP_AGE_MAX_S):
        made = f"it was made at {max(saved)}"
        text = f"the last recorded backup is older than {human_duration(BACKUP_AGE_MAX_S)}: {made}"
        yield Finding(Severity.NOTE, "backup.old", "", text, save)
