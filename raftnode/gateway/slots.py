"""Decides which connections may make calls, by the rules of a node's `ConnectionLimiter`.

A call needs one of CONNECTIONS_MAX slots. Further connections get a reserved slot, so that a full gateway still answers
probes, and can identify a new client before it closes an idle one.
"""

import time
from typing import Final, Protocol

from raftnode.daemon.network.connection_limit import (
    CONNECTIONS_RESERVED,
    NO_ROOM,
    ConnectionLimiter,
    LimitedConnection,
    connections_possible,
)
from raftnode.daemon.refusal_counter import RefusalCounter
from raftnode.gateway.limits import CONNECTIONS_MAX
from raftnode.wire.limits import Limit

REDIAL_S: Final = 1.0
"""How long a host gets no reserved slot for gRPC after it has lost one."""
SAMPLE_S: Final = 60
"""After this long without a counted refusal, a full gateway lets gRPC clients show their tokens."""


class Applicant(LimitedConnection, Protocol):
    """A connection that wants a slot."""

    host: str
    opened_at: float
    is_identified: bool

    def count_refusal(self, limit: Limit) -> None: ...


class Slots:
    """The slots of one gateway."""

    def __init__(self, refusals: RefusalCounter) -> None:
        possible = connections_possible()
        reserved = max(1, min(CONNECTIONS_RESERVED, possible // 16))
        self.limiter = ConnectionLimiter(time.monotonic, min(CONNECTIONS_MAX, possible - reserved), reserved)
        self.refusals = refusals
        self._replaced_at: dict[str, float] = {}
        """When each host last lost a gRPC connection without a slot."""

    def take(self, connection: Applicant) -> bool:
        """Return whether an identified connection may make a call. If not, close it, so that its client fails over."""
        if self.limiter.take_client_slot(connection):
            return True
        self._refuse(connection)
        return False

    def accept_grpc(self, connection: Applicant) -> bool:
        """Return whether to answer a connection's HTTP/2 preface. If not, close it.

        A client sends calls to each endpoint that has answered. Without an answer, it uses the others and backs off.
        """
        if not self.limiter.has_client_slot(connection) and (self._is_redial(connection) or self._is_full(connection)):
            self._refuse(connection)
            return False
        return True

    def _is_full(self, connection: Applicant) -> bool:
        if self.limiter.has_room():
            return False
        # A token comes only with a call. If no such call were read, these clients' refusals would never count.
        return connection.is_identified or self.refusals.recent(Limit.CONNECTIONS, SAMPLE_S) > 0

    def _is_redial(self, connection: Applicant) -> bool:
        """Go's client redials at once, even if it is idle. So leaked clients would replace each other forever."""
        replaced_at = self._replaced_at.get(connection.host)
        return replaced_at is not None and connection.opened_at > replaced_at

    def note_replaced(self, connection: Applicant) -> None:
        """Note that a gRPC connection was closed for lack of room."""
        self._replaced_at.setdefault(connection.host, time.monotonic())

    def forget_replaced(self) -> None:
        """Forget the connections that were closed more than REDIAL_S ago."""
        since = time.monotonic() - REDIAL_S
        self._replaced_at = {host: at for host, at in self._replaced_at.items() if at > since}

    def _refuse(self, connection: Applicant) -> None:
        connection.count_refusal(Limit.CONNECTIONS)
        connection.fail(NO_ROOM, f"{self.limiter.clients_max} connections are open")
