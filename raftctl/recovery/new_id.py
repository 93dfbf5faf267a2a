"""Checks the id of a restored cluster, and derives where its log begins. No revision or lock token may be used twice.

Every way to restore ends here. The result depends only on the id and the snapshot, so it is the same on every machine.
"""

import time
from typing import Final

from raftctl.recovery.dated_id import AHEAD_S_MAX, LONG, SHORT, dated_id, index_of, scale_of, time_of
from raftctl.recovery.rescue import SKIP_TOKENS
from raftnode.cli_common.errors import RefusedError, UsageError
from raftnode.config.cluster_file import ClusterFile
from raftnode.config.values import rfc3339
from raftnode.storage.snapshot_file import StoredSnapshot

_REPEATS: Final = "so revisions and lock tokens from after the snapshot could be used again"


def indexes_to_skip(cluster: ClusterFile, stored: StoredSnapshot, given: int) -> int:
    """Return how many indexes to skip after a snapshot. `given` is --skip-indexes, or 0.

    Raises UsageError or RefusedError with an id that works.
    """
    now, scale = time.time(), scale_of(cluster.id)
    advice = _advice(cluster, stored, now)
    if not cluster.given_id:
        why = "the new cluster needs an id that all its nodes share and no other cluster has"
        raise UsageError(f"{cluster.path}: cluster.id is missing", why, advice)
    if cluster.id == stored.cluster_id:
        raise RefusedError(
            "the new cluster would have the old one's id",
            f"both are {cluster.id}: members of the old cluster could join and mix two histories",
            advice,
            code="E_SAME_CLUSTER",
        )
    # `deploy` passes --skip-indexes with a short id, and this machine's clock must still agree.
    if given and scale is not SHORT:
        return given
    if scale is None:
        raise RefusedError(
            f"the id {cluster.id} does not end with a time", f"only a time raises the revisions, {_REPEATS}", advice
        )
    try:
        dated = time_of(cluster.id, scale)
    except ValueError:
        what = f"the time in the id {cluster.id} does not exist"
        raise UsageError(what, "its form is YYYYMMDDTHHMMSSZ", advice) from None
    if dated > now + AHEAD_S_MAX:
        raise RefusedError(
            f"the time in the id {cluster.id} is in the future",
            "a later restore could repeat this cluster's revisions and lock tokens",
            _advice(cluster, stored, now, doubts_clock=True),
        )
    start, too_early = scale.index_at(dated), f"the time in the id {cluster.id} is too early for this snapshot"
    if start <= stored.index:
        why = f"the log would begin after index {start}, and the snapshot ends at {stored.index}"
        raise RefusedError(too_early, why, advice)
    # Another cluster may have been restored since that time. A snapshot from a clock that was ahead proves nothing.
    if not given and rfc3339(dated + AHEAD_S_MAX) < stored.created_at <= rfc3339(now):
        raise RefusedError(too_early, f"the old cluster still ran at {stored.created_at}, {_REPEATS}", advice)
    return max(given, start - stored.index)


def indexes_to_reach(cluster_id: str, stored: StoredSnapshot) -> int:
    """Return the same for an id from `choose_id()`, which is above the snapshot, but may be ahead of the clock."""
    return (index_of(cluster_id) or 0) - stored.index


def _advice(cluster: ClusterFile, stored: StoredSnapshot, now: float, *, doubts_clock: bool = False) -> str:
    """Return how to get an id that every machine accepts. It is short only if the refused one was meant to be."""
    is_short = scale_of(cluster.id) is SHORT and stored.index < SHORT.index_at(now)
    new_id = dated_id(now, SHORT if is_short else LONG)
    advice = f'write id = "{new_id}" under [cluster] in {cluster.path}, the same on every machine'
    is_ahead = stored.index >= LONG.index_at(now)
    if is_ahead:
        advice += (
            f", and restore every node with --skip-indexes {SKIP_TOKENS} because the snapshot is ahead of the clock; "
            "see A RESTORE WITHOUT THE SCRIPT in raft-operations(7)"
        )
    return f"check this machine's clock: date -u; if it is correct, {advice}" if doubts_clock or is_ahead else advice
