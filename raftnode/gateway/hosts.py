"""Decides which connection yields its slot, so that a leak takes nothing from the clients of other hosts."""

from collections import defaultdict
from collections.abc import Callable
from typing import Protocol

from raftnode.daemon.network.connection_limit import ConnectionLimiter, IdleQueue, LimitedConnection
from raftnode.gateway.limits import MANY_SLOTS
from raftnode.wire.limits import Limit


class Applicant(LimitedConnection, Protocol):
    """A connection that has or wants a slot."""

    host: str
    opened_at: float
    is_identified: bool
    uses: int

    def count_refusal(self, limit: Limit) -> None: ...


class _Host:
    """The connections of one address that have a slot."""

    def __init__(self) -> None:
        self.connections: dict[Applicant, None] = {}
        self._idle: IdleQueue[Applicant] = IdleQueue()
        self._idle_used_once: IdleQueue[Applicant] = IdleQueue()

    def remove(self, connection: Applicant) -> None:
        del self.connections[connection]
        self._idle.discard(connection)
        self._idle_used_once.discard(connection)

    def next_to_yield(self, now: float) -> Applicant | None:
        """Prefer a connection that was used at most once, because it has probably leaked."""
        used_once = (each for each in self.connections if each.uses <= 1)
        return self._idle_used_once.first(used_once, now) or self._idle.first(self.connections, now)


class HostLimiter(ConnectionLimiter[Applicant]):
    """Displaces an idle connection only from the host that holds the most slots, and only if it holds many."""

    def __init__(self, clock: Callable[[], float], clients_max: int, reserved_max: int) -> None:
        super().__init__(clock, clients_max, reserved_max)
        self._many = max(1, min(MANY_SLOTS, clients_max // 8))
        self._hosts: dict[str, _Host] = defaultdict(_Host)
        """Each has at least one slot."""
        self._with_many: dict[str, _Host] = {}
        """The hosts that hold many slots. They are few enough to compare for each new connection."""

    def welcome_client(self, connection: Applicant) -> None:
        """Give a client a slot, if one is free."""
        super().welcome_client(connection)
        if self.has_client_slot(connection):
            host = self._hosts[connection.host]
            host.connections[connection] = None
            if len(host.connections) >= self._many:
                self._with_many[connection.host] = host

    def closed(self, connection: Applicant) -> None:
        """Forget a connection."""
        if self.has_client_slot(connection):
            host = self._hosts[connection.host]
            host.remove(connection)
            if len(host.connections) < self._many:
                self._with_many.pop(connection.host, None)
            if not host.connections:
                del self._hosts[connection.host]
        super().closed(connection)

    def is_large(self, address: str) -> bool:
        """Return whether a host holds many slots, and at least half as many as any other."""
        host = self._with_many.get(address)
        return host is not None and 2 * len(host.connections) >= self._most_slots()

    def _most_slots(self) -> int:
        return max((len(host.connections) for host in self._with_many.values()), default=0)

    def _next_to_yield(self) -> Applicant | None:
        most, now = self._most_slots(), self._clock()
        idle = []
        for host in self._with_many.values():
            if len(host.connections) == most and (connection := host.next_to_yield(now)):
                idle.append(connection)
        return min(idle, key=lambda each: (each.uses > 1, each.idle_since), default=None)

    def _next_to_replace(self, spared: Applicant | None) -> Applicant:
        """Return the oldest. A call does not protect a reserved slot, because probes need these slots."""
        return next(iter(self._reserved))
