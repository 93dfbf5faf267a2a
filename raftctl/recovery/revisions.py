"""Chooses where a restored cluster's revisions begin, without I/O. See `raftctl.recovery.dated_id`.

Clients in Lua need SHORT. But after a cluster on LONG, it would lower the revisions and lock tokens, and a backup does
not show what came after it. So SHORT needs evidence that no later cluster was on LONG. --short-revisions replaces
missing evidence, but never overrides any.
"""

from typing import Final, NamedTuple

from raftctl.recovery.dated_id import LONG, SHORT, Scale, dated_id
from raftnode.cli_common.errors import RefusedError
from raftnode.config.values import rfc3339

MARGIN_S: Final = 600
"""A cluster that is ahead of the clock may have written more than any record shows. This is 600 million entries."""
JSON_INTEGER_MAX: Final = 2**53

_WARNING: Final = "warning: revisions will have 16 digits, which clients in Lua such as APISIX cannot send, because "


class EarlierClusters(NamedTuple):
    """What is known of the revisions that the new cluster must exceed."""

    highest_index: int
    doubt: str
    """Why an unknown cluster may have had higher revisions; "" if none can, or with --short-revisions."""


def choose_id(earlier: EarlierClusters, now: float, safe_source: str) -> tuple[str, list[str]]:
    """Return the id for a restore at this time, and any warnings. Raises RefusedError if no id is high enough.

    `safe_source` names what will show the new cluster's revisions to a later restore, if they are ahead of the clock.
    """
    scale, warnings = choose_scale(earlier, now)
    highest = earlier.highest_index
    if highest < scale.index_at(now):
        return dated_id(now, scale), warnings
    later = highest // LONG.indexes_per_s + MARGIN_S
    if LONG.index_at(later) >= JSON_INTEGER_MAX:
        raise RefusedError(
            "the old log is too far ahead of the clock",
            f"it reaches index {highest}, and an id's time cannot give revisions above that",
            "see RESTORE A BACKUP BY HAND in raft-operations(7)",
        )
    warnings.append(
        f"warning: an earlier cluster is ahead of the clock, with revision {highest}, so the new id has the time "
        f"{rfc3339(later)}. Until then, restore only from {safe_source}"
    )
    return dated_id(later, LONG), warnings


def choose_scale(earlier: EarlierClusters, now: float) -> tuple[Scale, list[str]]:
    """Return the scale for a restore at this time, and any warning."""
    if earlier.highest_index >= SHORT.index_at(now):
        return LONG, [f"{_WARNING}they must stay above those of an earlier cluster"]
    if earlier.doubt:
        return LONG, [f"{_WARNING}{earlier.doubt}. If no earlier cluster had 16 digits, --short-revisions avoids that"]
    return SHORT, []
