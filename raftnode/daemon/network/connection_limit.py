"""Decides which connections to keep when there are too many. Identities may be unproven, so only their use counts.

members     are always kept
clients     have limits.connections slots; the longest idle one yields to a new one. A TLS handshake counts as a client
the rest    connections without a Hello, nodes that are not members, and clients beyond the limit, which may only make
            operators' requests. They use the reserved slots and the free client slots, because a burst of clients is
            accepted before any Hello is read. If all are taken, a new connection replaces the oldest idle one.
"""

import math
import os
import resource
from collections import OrderedDict
from collections.abc import Callable, Iterable, Iterator
from operator import itemgetter
from typing import Final, Protocol

from raftnode.config.settings import NodeSettings
from raftnode.daemon.network.inbound import InboundConnection
from raftnode.daemon.tls.security import Security
from raftnode.daemon.traffic_table import TrafficTable
from raftnode.storage.filesystem import SPARE
from raftnode.wire.client import AnyRequest, TlsStatus
from raftnode.wire.limits import Holder, Limit

FILES_RESERVED: Final = 128
"""Descriptors for later uses other than accepted connections: log files, snapshots, connections to members."""

DESCRIPTORS_SPARE: Final = 8
"""Spare descriptors: more than a node needs before it has closed the unwanted connections."""


def prepare_open_files() -> None:
    """Raise this process's limit of open files to the maximum, and keep some descriptors for its data."""
    _, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))
    SPARE.keep(DESCRIPTORS_SPARE)


def connections_possible() -> int:
    """Return how many connections may be accepted, with enough descriptors left for the rest of the node.

    If the limit is very low, each gets half of the free descriptors.
    """
    limit, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
    free = limit - len(os.listdir("/proc/self/fd"))
    return max(free - FILES_RESERVED, free // 2, 1)


CONNECTIONS_RESERVED: Final = 256
"""Accepted connections above the clients' limit."""

EVICT_IDLE_SECONDS: Final = 2.0
"""How long a client must have made no request before another client may take its slot."""

NO_ROOM: Final = "connections_refused"
IDLE: Final = "clients_idle"
"""Why the limiter closes a connection. These are also counters of a node."""


class LimitedConnection(Protocol):
    """An accepted connection."""

    @property
    def idle_since(self) -> float | None:
        """The time of its last request; None while a request is unanswered."""

    def fail(self, counter: str, reason: str) -> None: ...


class IdleQueue[C: LimitedConnection]:
    """Finds the longest idle of a group of connections, without sorting them each time."""

    def __init__(self) -> None:
        self._idle: OrderedDict[C, float] = OrderedDict()
        """The connections that were idle at `_surveyed_at`, and since when; the longest idle one first."""
        self._surveyed_at = -math.inf

    def discard(self, connection: C) -> None:
        """Forget a connection."""
        self._idle.pop(connection, None)

    def first(self, group: Iterable[C], now: float) -> C | None:
        """Return the connection that has been idle for the longest time, if that is at least EVICT_IDLE_SECONDS."""
        # A survey lasts this long, because a client that becomes idle after it may not be closed earlier.
        if now >= self._surveyed_at + EVICT_IDLE_SECONDS:
            idle = [(each, since) for each in group if (since := each.idle_since) is not None]
            self._idle, self._surveyed_at = OrderedDict(sorted(idle, key=itemgetter(1))), now
        while self._idle:
            connection, since = next(iter(self._idle.items()))
            if connection.idle_since == since:
                return connection if now >= since + EVICT_IDLE_SECONDS else None
            del self._idle[connection]
        return None


class ConnectionLimiter[C: LimitedConnection]:
    """The accepted connections of a node or a gateway. `clients_max` and `reserved_max` may change at any time."""

    def __init__(self, clock: Callable[[], float], clients_max: int, reserved_max: int = CONNECTIONS_RESERVED) -> None:
        self.clients_max = clients_max
        self.reserved_max = reserved_max
        self._clock = clock
        # Both have the oldest connection first.
        self._clients: dict[C, None] = {}
        self._reserved: dict[C, None] = {}
        self._idle: IdleQueue[C] = IdleQueue()

    def opened(self, connection: C, *, is_expected: bool = False) -> None:
        """Give a new connection a reserved slot until its Hello.

        If all others are busy, it gets none, unless it `is_expected`: it comes from a member's machine.
        """
        self._reserved[connection] = None
        limit = self.reserved_max + max(0, self.clients_max - len(self._clients))
        if len(self._reserved) > limit:
            oldest = self._next_to_replace(connection if is_expected else None)
            del self._reserved[oldest]
            oldest.fail(NO_ROOM, f"too many connections are open: a newer one of {limit} replaced it")

    def closed(self, connection: C) -> None:
        """Forget a connection."""
        self._reserved.pop(connection, None)
        self._clients.pop(connection, None)
        self._idle.discard(connection)

    def welcome_member(self, connection: C) -> None:
        """Always keep a member's connection."""
        self.closed(connection)

    def welcome_client(self, connection: C) -> None:
        """Give a client a client slot, if one is free."""
        if len(self._clients) < self.clients_max:
            self._reserved.pop(connection, None)
            self._clients[connection] = None

    def has_client_slot(self, connection: C) -> bool:
        """Return whether this connection has a client slot, so that all its requests are served."""
        return connection in self._clients

    def may_ask(self, connection: C, request: AnyRequest) -> bool:
        """Return whether to serve this client's request. A request for data needs a client slot."""
        return not request.uses_keys or self.take_client_slot(connection)

    def take_client_slot(self, connection: C) -> bool:
        """Return whether an admitted client has or gets a client slot. An idle client may be closed for it."""
        if connection in self._clients:
            return True
        if len(self._clients) >= self.clients_max and (idle := self._next_to_yield()) is not None:
            self.closed(idle)
            idle.fail(IDLE, f"all {self.clients_max} client slots are in use, and it was idle")
        self.welcome_client(connection)
        return connection in self._clients

    def has_room(self) -> bool:
        """Return whether a client slot is free, or can be taken from an idle client."""
        return len(self._clients) < self.clients_max or self._next_to_yield() is not None

    def _next_to_yield(self) -> C | None:
        """Return the client that must give its slot to a new one, or None if all may stay."""
        return self._idle.first(self._clients, self._clock())

    def _next_to_replace(self, spared: C | None) -> C:
        """Return the connection that loses its reserved slot: the oldest idle one, or else the oldest."""
        idle = (each for each in self._reserved if each is not spared and each.idle_since is not None)
        return next(idle, next(iter(self._reserved)))


class InboundConnections:
    """The connections that others have opened to this node."""

    def __init__(self, clock: Callable[[], float], settings: NodeSettings) -> None:
        self._open: set[InboundConnection] = set()
        self.peers: dict[int, InboundConnection] = {}
        """The connections on which peers get their answers, by node id."""
        self._clients = {True: 0, False: 0}
        """How many clients are connected with and without TLS. Counted, because each new client asks for the status."""
        self.limiter: ConnectionLimiter[LimitedConnection] = ConnectionLimiter(clock, settings.connections_max)
        self.traffic = TrafficTable(clock)

    def __len__(self) -> int:
        return len(self._open)

    def __iter__(self) -> Iterator[InboundConnection]:
        """Iterate over a copy, because connections may close during the loop."""
        return iter(list(self._open))

    def set_limits(self, settings: NodeSettings, connections_possible: int | None = None) -> None:
        """Apply the limits of these settings. `connections_possible`: how many the process can accept, if known."""
        possible = settings.connections_max + CONNECTIONS_RESERVED
        if connections_possible is not None:
            possible = min(possible, connections_possible)
        limiter = self.limiter
        limiter.reserved_max = max(1, min(CONNECTIONS_RESERVED, possible // 2))
        limiter.clients_max = min(settings.connections_max, possible - limiter.reserved_max)

    def opened(self, connection: InboundConnection) -> None:
        """Add a connection. Another one may be closed for it."""
        self._open.add(connection)
        self.limiter.opened(connection, is_expected=connection.is_expected)

    def begins_handshake(self, connection: InboundConnection) -> None:
        """Note that a connection has begun a TLS handshake."""
        # With a client slot, a flood of newer connections cannot replace it between two steps.
        self.limiter.welcome_client(connection)

    def welcome_client(self, connection: InboundConnection) -> None:
        """Note that a client was admitted."""
        self.limiter.welcome_client(connection)
        self._clients[connection.caller is not None] += 1
        hello, received = connection.hello, connection.traffic.bytes_in
        connection.traffic = self.traffic.join(
            connection.caller, hello.program, hello.version.encode(), connection.host, run=hello.run
        )
        # Its first requests may have arrived with the Hello.
        connection.traffic.bytes_in += received

    def welcome_peer(self, peer: int, connection: InboundConnection) -> None:
        """Note that `peer` was admitted. Its former connection is closed."""
        old = self.peers.pop(peer, None)
        self.peers[peer] = connection
        if old is not None:
            old.abort()

    def welcome_member(self, peer: int) -> None:
        """Always keep the connection of a peer, if there is one, because the peer is a member."""
        connection = self.peers.get(peer)
        if connection is not None:
            connection.welcome_member()
            self.limiter.welcome_member(connection)

    def closed(self, connection: InboundConnection) -> None:
        """Forget a connection."""
        self._open.discard(connection)
        self.limiter.closed(connection)
        if connection.peer == 0:
            self._clients[connection.caller is not None] -= 1
            self.traffic.leave(connection.traffic)
        elif connection.peer and self.peers.get(connection.peer) is connection:
            del self.peers[connection.peer]

    def holders(self, limit: Limit) -> Iterator[Holder]:
        """Give each client connection's share of a limit."""
        for connection in self._open:
            if connection.peer == 0:
                yield Holder(connection.name, connection.remote, connection.share_of(limit))

    def status(self, security: Security) -> TlsStatus:
        """Return how the node protects its connections, and how many clients are connected with and without TLS."""
        own = security.credentials
        return TlsStatus(
            mode=security.mode,
            until=security.until,
            access=security.access.digest,
            clients=self._clients[True],
            plain_clients=self._clients[False],
            last_plain=security.last_plain,
            plain_peers=sorted(peer for peer, connection in self.peers.items() if connection.caller is None),
            authority_until=security.authority_until,
            inherited=security.inherited,
            ending_certificates=security.ending("certificate"),
            ending_tokens=security.ending("token"),
            renew_at=security.renew_at,
            serial="" if own is None else own.certificate.serial,
            trusted=[] if own is None else [ca.serial for ca in own.trusted],
            revocations=None if own is None else security.revocation_status,
        )
