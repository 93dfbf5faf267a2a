"""Cluster ids that end with a time, such as 5c1e9b7a@20261123T031500Z. They say where a restored log begins.

No backup shows which revisions and lock tokens were given after it, perhaps by a cluster that was restored earlier. The
clock bounds them: a cluster whose log begins at the microseconds since 1970, and that writes less than a million
entries a second, never overtakes the clock. The time is in the id because all nodes need the same index, and already
share the id.

The indexes stay below 2^53, which JSON readers need, until the year 2255.
"""

import calendar
import os
import re
import time
from typing import Final

INDEXES_PER_S: Final = 1_000_000

_FORMAT: Final = "%Y%m%dT%H%M%SZ"


def dated_id(now: float) -> str:
    """Return a new cluster id with the time `now`, in seconds since 1970."""
    return f"{os.urandom(4).hex()}@{time.strftime(_FORMAT, time.gmtime(now))}"


def index_of(cluster_id: str) -> int | None:
    """Return the index after which the log of this cluster begins; None: the id has no time.

    Raises ValueError if the time does not exist.
    """
    found = re.search(r"@([0-9]{8}T[0-9]{6}Z)\Z", cluster_id)
    return None if found is None else calendar.timegm(time.strptime(found[1], _FORMAT)) * INDEXES_PER_S
