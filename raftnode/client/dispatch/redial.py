"""When, and how often, a round dials an address again because a balancer may lead to another node next time."""

import time
from typing import Final

from raftnode.client.backoff import Backoff
from raftnode.client.deadline import Deadline
from raftnode.client.errors import ConnectionFailed, HttpEndpoint

FIRST_PAUSE_S: Final = 0.005

SAME_TRIES_MAX: Final = 8
"""How many tries an address gets if all end alike, as they do at a port that is forwarded to one node."""

TRIES_MAX: Final = 40
"""How many it gets otherwise. A random choice among five nodes then misses one of them once in 7,500 rounds."""


class Redial:
    """The tries of one address in a round. If the round ends during a try, the next round continues its handshake."""

    def __init__(self, address: str) -> None:
        self.address = address
        self.pause: Deadline | None = None
        """When the next try is due, or None if no further try is planned."""
        self.try_s = 0.0
        """How long the last try took."""
        self._backoff = Backoff(FIRST_PAUSE_S)
        self._outcomes: set[int | str] = set()
        self._began = 0.0

    @property
    def tries(self) -> int:
        """How many tries have ended."""
        return self._backoff.retries

    def begin(self) -> None:
        """Note that a try begins."""
        self.pause, self._began = None, time.monotonic()

    def end(self) -> None:
        """Note that the try has ended."""
        self.try_s = time.monotonic() - self._began

    def plan(self, outcome: int | str) -> bool:
        """Plan another try if possible, and return whether it is. `outcome` is a node's id, or a failure's reason."""
        self._outcomes.add(outcome)
        delay = self._backoff.next_delay()
        tries_max = TRIES_MAX if len(self._outcomes) > 1 else SAME_TRIES_MAX
        if self._backoff.retries < tries_max:
            self.pause = Deadline(delay)
        return self.pause is not None


def is_miss(failure: ConnectionFailed) -> bool:
    """Return whether a balancer may have accepted the connection, and chosen a wrong or stopped node."""
    if failure.refused or failure.unreached or failure.sent or failure.is_rejected:
        return False
    return not failure.is_final and not isinstance(failure, HttpEndpoint)
