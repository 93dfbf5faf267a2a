"""Decides whether a connection may serve another request after a caller has given up on it. It does no I/O.

A slow node and a connection that a firewall has forgotten are both silent. Closing the first adds a handshake to the
node's load, and using the second costs another try. So a silent connection stays open, but is *suspect*:

    usable --- an answer is overdue ---> suspect: gets a ping, and no requests --- stays silent ---> replaced
       ^                                    |
       +---------- any byte arrives --------+

The other connections to its address took the same path, so they become suspect too.
"""

import math
import time
from typing import Any, Final

from raftnode.client.backoff import PATIENCE_S
from raftnode.client.connections.failure_detector import REUSE_SILENCE_S_MAX
from raftnode.client.connections.guard import ClusterGuard
from raftnode.client.connections.protocol import ClientProtocol
from raftnode.client.deadline import Deadline
from raftnode.wire.client import GetStatus, Request

OVERDUE_S: Final = 0.05
"""The shortest silence that makes a connection suspect. The last try of a call may have had almost no time."""


def may_be_balancer(address: str, guard: ClusterGuard) -> bool:
    """Return whether another connection to this address may lead to another node."""
    return address not in guard.membership.addresses


class Liveness:
    """Whether one connection is suspect. All times are on the monotonic clock."""

    def __init__(self, protocol: ClientProtocol) -> None:
        self.opened_at = time.monotonic()
        self.heard_at = -math.inf
        """When the last bytes were read."""
        self.due_at: float | None = None
        """Since when an answer without a caller is due, or None if bytes have arrived since."""
        self.pinged_at: float | None = None
        """When the ping was queued, or None if bytes have arrived since."""
        self._protocol = protocol
        self._is_welcomed = False
        self._suspect_at = math.inf
        self._missed_s = 0.0
        """How long the present silence had lasted when the last caller gave up."""
        self._slow_s = self._slow_until = 0.0
        """The silence that is normal because the node has just been slow, and until when."""

    @property
    def is_suspect(self) -> bool:
        """Whether requests should avoid the connection. The owner first checks for unread bytes."""
        return time.monotonic() >= self._suspect_at

    @property
    def has_expired(self) -> bool:
        """Whether the handshake or the ping has taken too long."""
        began = self.pinged_at if self._is_welcomed else self.opened_at
        return began is not None and time.monotonic() - began >= PATIENCE_S

    def on_received(self) -> None:
        """Note that the protocol has received bytes."""
        self.heard_at = time.monotonic()
        if self.due_at is not None:
            self._tolerate(2 * self._missed_s)
            self.due_at = self.pinged_at = None
            self._suspect_at, self._missed_s = math.inf, 0.0
        elif not self._is_welcomed and self._protocol.welcome is not None:
            self._is_welcomed = True
            # A Welcome that was read even later has waited in the pool, and says nothing about the node.
            if self.heard_at - self.opened_at < PATIENCE_S:
                self._tolerate(self.heard_at - self.opened_at)

    def _tolerate(self, silence_s: float) -> None:
        if silence_s > self._slow_s or self.heard_at > self._slow_until:
            self._slow_s, self._slow_until = min(silence_s, PATIENCE_S), self.heard_at + PATIENCE_S

    def on_given_up(self, request: Request[Any], deadline: Deadline) -> None:
        """Note that a caller no longer waits for its answer. `deadline` is that of its try."""
        now, wait_s = time.monotonic(), request.wait_s() or 0.0
        due_at = max(deadline.at - deadline.seconds + wait_s, self.heard_at)
        if self.due_at is None or due_at < self.due_at:
            self.due_at = due_at
        # A round may end long before its deadline, and the deadline of a waiting request leaves little margin.
        is_straggler = type(request) is GetStatus and not deadline.passed
        allowed_s = REUSE_SILENCE_S_MAX if wait_s or is_straggler else OVERDUE_S
        if self.due_at < self._slow_until:
            allowed_s = max(allowed_s, self._slow_s)
        self._suspect_at = min(self._suspect_at, self.due_at + allowed_s)
        self._missed_s = now - self.due_at

    def ping(self) -> None:
        """Make the connection suspect, and queue a request that a node answers at once. Raises ConnectionFailed."""
        if self.pinged_at is not None:
            return
        self.pinged_at = self._suspect_at = time.monotonic()
        if self.due_at is None:
            self.due_at = self.pinged_at
        self._protocol.forget(self._protocol.send(GetStatus(0)))
