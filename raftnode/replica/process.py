"""What a replica knows about the process that it runs in. A replica cannot find this out, because it does no I/O."""

from collections.abc import Hashable, Set

from raftnode.wire.client import Joining, TlsStatus
from raftnode.wire.details import NodeDetails
from raftnode.wire.traffic import Traffic, TrafficPage


class Process:
    """A process that never pauses and has no sockets, as in the simulation. The daemon overrides every method."""

    def paused_seconds(self, since: float) -> float:
        """Return for how many seconds this process did not run since a time of the replica's clock."""
        return 0.0

    def memory_limit(self) -> int:
        """Return how many bytes of memory the node may use; 0: unknown."""
        return 0

    def is_temporary(self) -> bool:
        """Return whether the node's data is deleted when it stops."""
        return False

    def saved_quotas(self) -> dict[int, int]:
        """Return the quotas that an earlier run has saved."""
        return {}

    def save_quotas(self, quotas: dict[int, int]) -> None:
        """Keep the members' quotas, by their ids, for the next run."""

    def listed_voters(self) -> Set[str] | None:
        """Return the names of the voters that the node's cluster file lists now; None: it has no usable file."""
        return None

    def unfinished_join(self) -> Joining | None:
        """Return what the join of a node of the boot line still lacks; None: nothing."""
        return None

    def tls_status(self) -> TlsStatus | None:
        """Return how the node protects its connections."""
        return None

    def enforce_revocations(self, shared: frozenset[str]) -> None:
        """Refuse the callers that the members' list revokes from now on, and end their connections."""

    def enforce_members(self, names: frozenset[str]) -> None:
        """Refuse the gateways of all nodes but these from now on, and end their connections."""

    def revocations_in_file(self) -> frozenset[str]:
        """Return the revocations in the node's access.toml."""
        return frozenset()

    def gateways(self) -> dict[str, str]:
        """Return the versions of the gateways that are connected with TLS, by the names in their certificates."""
        return {}

    def reload_failures(self) -> list[str]:
        """Return why settings or TLS files on disk are not in use, each with advice."""
        return []

    def duplicate_nodes(self) -> dict[int, list[str]]:
        """Return the hosts of each member that runs more than once, by the member's id."""
        return {}

    def details(self, log_lines: int) -> NodeDetails:
        """Describe the process and its machine, with at most this many lines of its log."""
        return NodeDetails()

    def traffic_of(self, client: Hashable) -> Traffic:
        """Return the row that counts a client's watches and work."""
        return Traffic()

    def clients(self, after: int, asker: Hashable) -> TrafficPage:
        """Return the page of the node's clients that answers a `GetClients`."""
        return TrafficPage()
