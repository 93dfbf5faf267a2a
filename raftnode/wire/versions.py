"""Compares versions, and decides which nodes are too old to talk to.

Only nodes are refused for their age. A client's Hello need not have a version, so clients of any age are admitted.
"""

import re
from typing import Final

OLDEST_VERSION: Final = "0.14.0"
"""The oldest release whose nodes run beside this version. Raise it only when you delete code that it needs."""

COMMON_LEVEL: Final = 4
"""The feature level of OLDEST_VERSION, which every admitted node therefore knows."""

FIRST_VERSION: Final = "0.1.0"
"""The version of a node that names none in its first frame."""

WAYS_ON: Final = (
    f"upgrade all nodes to {OLDEST_VERSION} first, or stop all nodes and upgrade them together: "
    "see UPGRADE FROM AN OLDER RELEASE in raft-operations(7)"
)
"""What to do about a node that is too old."""


def version_key(version: str) -> list[tuple[int, str]]:
    """Return a key that sorts versions by their numbers. As text, 0.10.0 would come before 0.9.0."""
    # The limit is for a version that a node has sent, because int() rejects thousands of digits.
    return [(int(number), rest) for number, rest in re.findall(r"(\d{1,20})(\D*)", version)]


def is_too_old(version: str) -> bool:
    """Return whether a node or a package of this version is older than OLDEST_VERSION."""
    return version_key(version) < version_key(OLDEST_VERSION)


def too_old_reason(node: str, version: str) -> str:
    """Return the text that refuses a node which is too old."""
    return f"{node} runs raftnode {version or FIRST_VERSION}, which is too old: {WAYS_ON}"
