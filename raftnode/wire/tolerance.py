"""How many failures a cluster survives. Nodes and raftctl share this calculation."""

from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class Tolerance:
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
