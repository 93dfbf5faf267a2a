"""Which members are up, and how many failures a cluster survives. Nodes and raftctl share this calculation."""

import enum
from typing import Final

import msgspec

LAGGING_ENTRIES: Final = 1000
"""A member that is more entries behind is called lagging."""


class MemberState(enum.StrEnum):
    """The state of a member, as far as its leader can tell. Only `UP` can acknowledge an entry now."""

    UP = "up"
    DOWN = "down"
    """It does not answer the leader."""
    REJECTED = "rejected"
    """Its data directory was wiped or replaced: the others refuse it."""
    FULL = "full"
    """It takes no entries, because its disk is full."""
    LOST_LOG = "lost-log"
    """Its log ends before an entry that it had acknowledged."""
    STUCK = "stuck"
    """It answers, but acknowledges no entries."""
    CATCHING_UP = "catching-up"
    """It is a voter so far behind that it cannot acknowledge a new entry within an election timeout."""


class Tolerance(msgspec.Struct, frozen=True):
    """The voters of a cluster, and how many of them are up."""

    voters: int
    up: int

    @property
    def quorum(self) -> int:
        """How many voters must be up."""
        return self.voters // 2 + 1

    @property
    def tolerates(self) -> int:
        """How many more voters may fail; below 0 the quorum is lost."""
        return self.up - self.quorum

    def __str__(self) -> str:
        return f"{self.voters} voter{'' if self.voters == 1 else 's'}, {self.up} up, quorum {self.quorum}"
