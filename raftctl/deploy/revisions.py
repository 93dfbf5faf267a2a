"""Gathers what a deployment knows of earlier clusters' revisions, for `raftctl.recovery.revisions`. It does no I/O.

Short revisions need evidence: the deployment knows the backup's cluster and all later ones, and a machine confirms the
last of them.
"""

from typing import NamedTuple

from raftctl.deploy.catalog import is_backup_of
from raftctl.deploy.facts import Facts, Wishes
from raftctl.recovery import revisions
from raftctl.recovery.dated_id import AHEAD_S_MAX, LONG, SHORT, index_of, scale_of
from raftctl.recovery.rescue import SKIP_TOKENS


class Evidence(NamedTuple):
    """What the backup and the old data directories show."""

    backup_id: str
    last_index: int
    has_log: bool = True
    """False: the directories were examined, and none could be read."""


def choose_id(facts: Facts, wishes: Wishes, evidence: Evidence, now: float) -> tuple[str, list[str]]:
    """Return the id for a restore at this time, and any warnings. Raises RefusedError if no id is high enough."""
    return revisions.choose_id(earlier_clusters(facts, wishes, evidence), now, "a current copy of this directory")


def is_refused(cluster_id: str, now: float) -> bool:
    """Return whether the machines would refuse the id of a restore that an earlier version has begun.

    The first versions chose ids without a time, and 0.5.0 took the time from a clock that might be fast.
    """
    scale = scale_of(cluster_id)
    return scale is None or (scale is SHORT and _start_of(cluster_id) > SHORT.index_at(now + AHEAD_S_MAX))


def earlier_clusters(facts: Facts, wishes: Wishes, evidence: Evidence) -> revisions.EarlierClusters:
    """Return what is known of the revisions that a restored cluster must exceed."""
    doubt = "" if wishes.short_revisions else _doubt(facts, evidence)
    return revisions.EarlierClusters(_highest_known(facts, evidence), doubt)


def _highest_known(facts: Facts, evidence: Evidence) -> int:
    """Return the highest index that the directory, a node, a machine, a record or a backup shows."""
    state = facts.state
    indexes = [evidence.last_index, facts.view.commit_index if facts.view else 0]
    ids = [evidence.backup_id, facts.cluster_id, state.cluster_id, *facts.inheritance.cluster_ids]
    for report in facts.reports.values():
        if report.cluster_name == facts.file.name:
            ids.append(report.cluster_id)
        kept = [backup for backup in report.backups if is_backup_of(facts.file.name, backup)]
        indexes += [backup.index for backup in kept]
    unfinished = state.founding.cluster_id if state.founding else ""
    for cluster_id in (facts.file.id, unfinished, *state.old_ids):
        # An unfinished cluster has given out no revision. But if it is long, it has seen a log that is now set aside.
        if cluster_id != unfinished or scale_of(unfinished) is LONG:
            ids.append(cluster_id)
    return max(*indexes, *map(_start_of, ids))


def _start_of(cluster_id: str) -> int:
    try:
        return index_of(cluster_id) or 0
    except ValueError:
        # A time that does not exist has never set an index.
        return 0


def _doubt(facts: Facts, evidence: Evidence) -> str:
    """Return why an unknown cluster may have had higher revisions; "" if none can."""
    holders = [report for report in facts.reports.values() if report.identity and report.cluster_id == facts.cluster_id]
    if not holders or not evidence.has_log:
        return "no machine shows the last cluster's revisions"
    if evidence.backup_id not in {facts.cluster_id, facts.state.cluster_id, *facts.state.old_ids} - {""}:
        return "the backup is from another deployment"
    if not scale_of(facts.cluster_id) and (evidence.last_index >= SKIP_TOKENS or any(r.is_restored for r in holders)):
        return "the cluster was restored by hand from an unknown one"
    return ""
