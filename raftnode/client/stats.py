"""Log messages and counters of a client."""

import time
from collections.abc import Callable
from typing import Final
lazy import logging

from raftnode.client.errors import ClientError, Conflict, NotDone, OutcomeUnknown

LOGGER: Final = "raftnode.client"

LOG_INTERVAL_S: Final = 1.0
"""The shortest time between two similar log messages: thousands of calls may repeat their requests at once."""


class ClientStats:
    """Counts and logs what happens to a client's calls. Its attributes are the counters.

    The counters need no lock: CPython does not switch threads in the middle of `+=`.
    """

    def __init__(self) -> None:
        self.calls = 0
        self.not_done = 0
        self.unknown = 0
        self.refused = 0
        self.retries = 0
        self.connections = 0
        self.leader_changes = 0
        self._log: Callable[..., None] = lambda *_: None
        self._leader_id = 0
        self._leader = ""
        self._quiet_until = 0.0
        self._connected_at: dict[str, float] = {}
        """When a connection to each address was last logged."""

    def log_to(self, log: Callable[..., None]) -> None:
        """Log new connections, leaders and retries, with a function like `Logger.info`. raftctl only counts them."""
        self._log = log

    def counters(self) -> dict[str, int]:
        """Return all counters by their names."""
        return {name: value for name, value in vars(self).items() if not name.startswith("_")}

    @property
    def leader(self) -> str:
        """The address of the leader that answered last, or "" if no leader has answered."""
        return str(self._leader)

    def __enter__(self) -> None:
        """Count a call that begins."""
        self.calls += 1

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, trace: object) -> None:
        """Count how the call ended. A `Conflict` is not a failure."""
        if isinstance(error, NotDone):
            self.not_done += 1
        elif isinstance(error, OutcomeUnknown):
            self.unknown += 1
        elif isinstance(error, ClientError) and not isinstance(error, Conflict):
            self.refused += 1

    def connected(self, address: str, node_id: int) -> None:
        """Count and log a new connection."""
        self.connections += 1
        if (now := time.monotonic()) >= self._connected_at.get(address, 0.0) + LOG_INTERVAL_S:
            self._connected_at[address] = now
            self._log("connected to node %d at %s", node_id, address)

    def answered(self, leader: str, node_id: int = 0) -> None:
        """Count and log a new leader. Behind a balancer, only its `node_id` changes."""
        if leader != self._leader or node_id != self._leader_id:
            if self._leader:
                self.leader_changes += 1
                self._log("the leader is now %s, after %s", leader, self._leader)
            self._leader, self._leader_id = leader, node_id

    def repeats(self, reason: str) -> None:
        """Count and log a repeated request."""
        self.retries += 1
        if (now := time.monotonic()) >= self._quiet_until:
            self._quiet_until = now + LOG_INTERVAL_S
            self._log("retrying (%d so far): %s", self.retries, reason)


def log_warning(text: str, error: BaseException | None = None) -> None:
    """Log a warning, with the traceback of `error`. If the program has not set up logging, it goes to stderr."""
    logging.getLogger(LOGGER).warning("%s", text, exc_info=error)
