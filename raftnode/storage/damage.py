"""The error for a damaged file, and the advice for a node that cannot start because of it.

The node cannot know whether it has the last copy of the data, so the advice states the condition. It needs no command
on the node's machine, because a pod that crashes can run none.
"""

import errno
from typing import Final

from raftnode.core.errors import DataDamaged, system_error

ONLY_WITH_QUORUM: Final = "only if the other members have a quorum"
"""The condition for giving up damaged data, whether its node runs or not."""

DAMAGE_ADVICE: Final = (
    f"keep this data, which may be the last copy, and do not truncate or repair it by hand; {ONLY_WITH_QUORUM}, "
    "remove the node and bring it back as a new member with an empty data directory (with TLS, pass "
    "--keep-certificate; in Kubernetes, just delete its claim, then its pod); with or without a quorum, see A NODE "
    "DOES NOT START in raft-operations(7), or for a pod docs/how-to/helm.md#replace-a-volume"
)

LATER_ADVICE: Final = (
    "nothing is damaged if a later version of raftnode ran here: run that version again, or a newer one"
)
"""The advice for undamaged data in a form that this version does not know."""


class FileDamaged(DataDamaged):
    """A file differs from what was written. `summary` says where and how; `advice` is for a node that cannot start."""

    def __init__(self, summary: str, advice: str) -> None:
        self.summary = summary
        self.advice = advice
        super().__init__(f"{summary}; {advice}")


def damage_advice(error: BaseException) -> str:
    """Return the advice if damage or a failed disk has caused the error; empty for any other cause."""
    if isinstance(error, DataDamaged) and not error.is_newer_format:
        return DAMAGE_ADVICE
    if system_error(error) == errno.EIO:
        return f"check the disk; if the error remains, the data is damaged: {DAMAGE_ADVICE}"
    return ""
