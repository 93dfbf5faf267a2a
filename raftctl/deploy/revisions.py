"""Chooses the scale of a restored cluster's revisions, without I/O. See `raftctl.recovery.dated_id`.

Clients in Lua need SHORT. But after a cluster on LONG, it would lower the revisions and lock tokens, and a backup does
not show what came after it. So SHORT needs evidence: the deployment knows the backup's cluster and all later ones, and
a machine confirms the last of them. --short-revisions replaces missing evidence, but never overrides any.
"""

from collections.abc import Iterator
from contextlib import suppress
from typing import Final, NamedTuple

from raftctl.deploy.facts import Facts, Wishes
from raftctl.recovery.dated_id import LONG, SHORT, Scale, index_of, scale_of
from raftctl.recovery.rescue import SKIP_TOKENS

_WARNING: Final = "warning: revisions will have 16 digits, which clients in Lua such as APISIX cannot send, because "


class Evidence(NamedTuple):
    """What the backup and the old data directories show."""

    backup_id: str
    last_index: int
    has_log: bool = True
    """False: the directories were examined, and none could be read."""


def choose_scale(facts: Facts, wishes: Wishes, evidence: Evidence, now: float) -> tuple[Scale, list[str]]:
    """Return the scale for a restore at this time, and any warning."""
    highest = max(evidence.last_index, facts.view.commit_index if facts.view else 0, *_starts(facts, evidence))
    if highest >= SHORT.index_at(now):
        return LONG, [f"{_WARNING}they must stay above those of an earlier cluster"]
    if not wishes.short_revisions and (doubt := _doubt(facts, evidence)):
        return LONG, [f"{_WARNING}{doubt}. If no earlier cluster had 16 digits, --short-revisions avoids that"]
    return SHORT, []


def _starts(facts: Facts, evidence: Evidence) -> Iterator[int]:
    """Give the indexes at which the known clusters began."""
    on_machines = (report.cluster_id for report in facts.reports.values() if report.cluster_name == facts.file.name)
    recorded = (facts.file.id, facts.state.cluster_id, *facts.state.old_ids)
    for cluster_id in (evidence.backup_id, facts.cluster_id, *recorded, *on_machines):
        # A time that does not exist has never set an index.
        with suppress(ValueError):
            yield index_of(cluster_id) or 0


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
