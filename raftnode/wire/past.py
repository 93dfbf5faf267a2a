"""Why a node's retained past is much shorter than `snapshot.retain`."""

from enum import StrEnum


class PastLimit(StrEnum):
    """The values of `NodeStatus.past_limit`, and of `cause` in the event storage.past_dropped."""

    BUDGET = "budget"
    DISK = "disk"
    CLOCK = "clock"
    DAMAGE = "damage"
    REMOVED = "removed"
    """A start missed the oldest segments. A node that frees them on a full disk cannot record that it did."""

    @property
    def setting(self) -> str:
        """The setting that has cut the past, or that is not met."""
        return "snapshot.retain_bytes" if self is PastLimit.BUDGET else "snapshot.retain"

    @property
    def reason(self) -> str:
        """The cause as a clause."""
        match self:
            case PastLimit.BUDGET:
                return "snapshot.retain_bytes is too small for the time of snapshot.retain"
            case PastLimit.DISK:
                return "the disk has too little free space for the time of snapshot.retain"
            case PastLimit.CLOCK:
                return "the clock was ahead, so the past looked older than snapshot.retain"
            case PastLimit.DAMAGE:
                return "a file within the time of snapshot.retain was damaged or deleted"
            case PastLimit.REMOVED:
                return "log segments within the time of snapshot.retain were removed, on a full disk or by hand"
