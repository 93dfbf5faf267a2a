"""Cluster ids that end with a time, such as 5c1e9b7a@20261123T031500Z. They say where a restored log begins.

No backup shows which revisions and lock tokens were given after it, perhaps by a cluster that was restored earlier. The
clock bounds them: a cluster whose log begins at the clock's count, and that writes more slowly than the clock counts,
never overtakes it. The time is in the id because all nodes need the same index, and already share the id.

There are two scales. Every index of SHORT is below those of LONG, so a cluster can change only from SHORT to LONG.
"""

import calendar
import os
import re
import time
from typing import Final, NamedTuple

AHEAD_S_MAX: Final = 300
"""How far the time in an id may be ahead of a machine's clock, because it may come from another machine."""

_FORMAT: Final = "%Y%m%dT%H%M%SZ"


class Scale(NamedTuple):
    """How a time becomes an index. In an id, `suffix` follows the time."""

    suffix: str
    epoch: int
    indexes_per_s: int

    def index_at(self, now: float) -> int:
        """Return the index for a time in seconds since 1970."""
        return (int(now) - self.epoch) * self.indexes_per_s


LONG: Final = Scale("", 0, 1_000_000)
"""Stays below 2^53, which JSON readers need, until the year 2255."""
SHORT: Final = Scale("-short", calendar.timegm((2026, 1, 1, 0, 0, 0)), 100_000)
"""Stays below 10^14 until 2057. Lua's JSON encoder rounds larger numbers."""


def dated_id(now: float, scale: Scale = LONG) -> str:
    """Return a new cluster id with the time `now`, in seconds since 1970."""
    return f"{os.urandom(4).hex()}@{time.strftime(_FORMAT, time.gmtime(now))}{scale.suffix}"


def scale_of(cluster_id: str) -> Scale | None:
    """Return the scale of an id; None: it has no time."""
    ending = r"@[0-9]{8}T[0-9]{6}Z%s\Z"
    return next((scale for scale in (LONG, SHORT) if re.search(ending % scale.suffix, cluster_id)), None)


def index_of(cluster_id: str) -> int | None:
    """Return the index after which the log of this cluster begins; None: the id has no time.

    Raises ValueError if the time does not exist.
    """
    if (scale := scale_of(cluster_id)) is None:
        return None
    return scale.index_at(time_of(cluster_id, scale))


def time_of(cluster_id: str, scale: Scale) -> int:
    """Return the time in an id of this scale, in seconds since 1970. Raises ValueError if it does not exist."""
    return calendar.timegm(time.strptime(cluster_id.rpartition("@")[2], _FORMAT + scale.suffix))
