"""The findings of `raftctl doctor` that one node's report shows. The metrics and raftctl share these rules."""

from collections.abc import Mapping
from typing import Final

from raftnode.config.settings import TIMES_MAX, long_times
from raftnode.config.values import parse_duration
from raftnode.wire.client import NodeStatus, QuotaStatus
from raftnode.wire.details import NodeDetails
from raftnode.wire.limits import nearly_fills

BACKUP_FAILED: Final = "backup.failed"
BACKUP_OVERDUE: Final = "backup.overdue"
COPY_FAILED: Final = "backup.copy-failed"

RISKY_SETTINGS: Final = frozenset({"http.listen", "node.listen", "tls.mode"})
"""Even a valid value of these can stop the next start: an address may be taken, or a certificate missing."""


def node_findings(status: NodeStatus, details: NodeDetails) -> dict[str, bool]:
    """Return whether each code applies. These are the codes that need an alert, and that no other metric shows."""
    backup, quota = backup_finding(details), status.quota
    return {
        COPY_FAILED: backup == COPY_FAILED,
        BACKUP_FAILED: backup == BACKUP_FAILED,
        BACKUP_OVERDUE: backup == BACKUP_OVERDUE,
        "cluster.forming": bool(status.awaited_voters),
        "identity.twice": bool(status.copies),
        "machine.inexact": bool(details.machine_warnings),
        "member.joining": status.joining is not None,
        "quota.small-member": quota is not None and _is_small_member(quota),
        "quota.too-high": quota is not None and is_too_high(quota),
        "reload.failed": bool(status.reload_failures),
        "settings.long-time": bool(long_settings(details.settings | details.waiting_settings)),
        "settings.refused": bool(details.settings_problem or details.cluster_file_problem),
        "settings.waiting": not RISKY_SETTINGS.isdisjoint(details.waiting_settings),
        "tls.inherited": status.tls is not None and status.tls.inherited,
    }


def backup_finding(details: NodeDetails) -> str:
    """Return the code for the last scheduled backup on a node's machine, or "" if nothing is wrong."""
    backup = details.scheduled_backup
    if backup is None:
        return ""
    if backup.failure:
        return BACKUP_FAILED
    if backup.overdue_at * 1000 < details.clock_ms:
        return BACKUP_OVERDUE
    return COPY_FAILED if backup.copy_failure else ""


def _is_small_member(quota: QuotaStatus) -> bool:
    size = quota.data_bytes
    return nearly_fills(size, quota.own_quota_bytes) and not nearly_fills(size, quota.quota_bytes)


def is_too_high(quota: QuotaStatus) -> bool:
    """Return whether a node's quota exceeds half of its memory. It holds the data twice while it gets a snapshot."""
    return 0 < quota.memory_limit_bytes < 2 * quota.own_quota_bytes


def long_settings(settings: Mapping[str, str]) -> dict[str, str]:
    """Return the keys of the times that were probably meant as milliseconds, each with advice."""
    return dict(long_times({key: setting_seconds(settings.get(key, "")) for key in TIMES_MAX}))


def setting_seconds(text: str) -> float:
    """Return the seconds in a value of `NodeDetails.settings`, or 0 if it is not a duration."""
    try:
        return parse_duration(text.strip('"'))
    except ValueError:
        return 0.0
