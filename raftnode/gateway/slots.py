"""Decides which connections may make calls.

A call needs one of CONNECTIONS_MAX slots. Further connections get a reserved slot, so that a full gateway still answers
probes, and can identify a new client before it closes an idle one.

Go's gRPC client redials at once if it loses a connection, even an idle one. It backs off, and uses its other endpoints,
only if its HTTP/2 preface gets no answer. So `accept_grpc()` must keep idle clients from replacing each other forever.
"""

import math
import time
from typing import Final

from raftnode.daemon.network.connection_limit import CONNECTIONS_RESERVED, NO_ROOM, connections_possible
from raftnode.daemon.refusal_counter import RefusalCounter
from raftnode.gateway.hosts import Applicant, HostLimiter
from raftnode.gateway.limits import CONNECTIONS_MAX
from raftnode.wire.limits import Limit

REDIAL_S: Final = 1.0
"""How long a host gets no reserved slot for gRPC after it has lost one."""
SAMPLE_S: Final = 60
"""After this long without a counted refusal, a full gateway lets gRPC clients show their tokens."""
_LARGE_HOSTS: Final = "*"
"""The large hosts count as one, so that a leak on fifty hosts causes no more redials than a leak on one."""


class Slots:
    """The slots of one gateway."""

    def __init__(self, refusals: RefusalCounter) -> None:
        possible = connections_possible()
        reserved = max(1, min(CONNECTIONS_RESERVED, possible // 16))
        self.limiter = HostLimiter(time.monotonic, min(CONNECTIONS_MAX, possible - reserved), reserved)
        self.refusals = refusals
        self._replaced_at: dict[str, float] = {}
        """When each origin lost a gRPC connection without a slot."""

    def take(self, connection: Applicant) -> bool:
        """Return whether an identified connection may make a call. If not, close it, so that its client fails over."""
        if self.limiter.take_client_slot(connection):
            return True
        self._refuse(connection)
        return False

    def accept_grpc(self, connection: Applicant) -> bool:
        """Return whether to answer a connection's HTTP/2 preface. If not, close it."""
        if self.limiter.has_client_slot(connection):
            return True
        if self._is_redial(connection) or not (self.limiter.has_room() or self._needs_sample(connection)):
            self._refuse(connection)
            return False
        if self._is_crowded(connection) and connection.is_identified and not self.limiter.is_large(connection.host):
            # In a reserved slot, it would soon be replaced, and redial.
            return self.take(connection)
        return True

    def note_replaced(self, connection: Applicant) -> None:
        """Note that a gRPC connection was closed for lack of room."""
        self._replaced_at.setdefault(self._origin(connection), time.monotonic())

    def forget_replaced(self) -> None:
        """Forget the connections that were closed more than REDIAL_S ago."""
        since = time.monotonic() - REDIAL_S
        self._replaced_at = {host: at for host, at in self._replaced_at.items() if at > since}

    def _origin(self, connection: Applicant) -> str:
        return _LARGE_HOSTS if self.limiter.is_large(connection.host) else connection.host

    def _is_redial(self, connection: Applicant) -> bool:
        """Return whether its origin lost a reserved slot just before it was opened."""
        return self._replaced_at.get(self._origin(connection), math.inf) < connection.opened_at

    def _is_crowded(self, connection: Applicant) -> bool:
        """Return whether any origin lost a reserved slot just before it was opened."""
        return any(at < connection.opened_at for at in self._replaced_at.values())

    def _needs_sample(self, connection: Applicant) -> bool:
        """Return whether to wait for its first call, which has its token. Otherwise its refusal would not count."""
        return not connection.is_identified and not self.refusals.recent(Limit.CONNECTIONS, SAMPLE_S)

    def _refuse(self, connection: Applicant) -> None:
        connection.count_refusal(Limit.CONNECTIONS)
        connection.fail(NO_ROOM, f"{self.limiter.clients_max} connections are open")
