"""The base class of a replica's components, and the objects that they share."""

from collections.abc import Callable, Hashable
from typing import NamedTuple, Protocol

from raftnode.config.settings import NodeSettings
from raftnode.core.node import RaftNode
from raftnode.core.types import NodeId
from raftnode.replica.membership.address_book import AddressBook
from raftnode.replica.reporting.events import EventLog
from raftnode.replica.timers import Timers
from raftnode.wire.client import Answer
from raftnode.wire.identity import Caller
from raftnode.wire.limits import Limit
from raftnode.wire.peer import (
    SentRequest,
    SentResponse,
)
from raftnode.wire.progress import Progress


class Transport(Protocol):
    """How a replica sends to others: over sockets in the daemon, and over a simulated network in tests.

    No method blocks or raises.

    A client is any value that `answer` accepts. `str(client)` is the address that it connects from.
    """

    def send_request(self, peer: NodeId, message: SentRequest) -> bool:
        """Send on the connection that was dialed to `peer`. False: it is down or full; the message is dropped."""

    def send_response(self, peer: NodeId, message: SentResponse) -> None:
        """Send on the connection that was accepted from `peer`; dropped if it is gone."""

    def answer(self, client: Hashable, answer: Answer) -> None:
        """Answer a client; dropped if it is gone."""

    def report(self, client: Hashable, progress: Progress) -> None:
        """Send a client a report, in order with its answers; dropped if it is gone."""

    def flush(self) -> None:
        """Send the answers now. The program of an embedded node still gets its own at the end of the turn."""

    def is_writable(self, client: Hashable) -> bool:
        """Return whether `client` has read enough for another answer. If not, a turn follows as soon as it has."""

    def caller(self, client: Hashable) -> Caller | None:
        """Return who `client` is and what it may do. None: a client without TLS, which may do everything."""

    def set_members(self, addresses: dict[NodeId, str]) -> None:
        """Keep a connection to each of these members, and to no other node."""

    def close_peer(self, peer: NodeId) -> None:
        """Close the connection that was accepted from `peer`, if there is one: it was removed."""

    def close_clients(self) -> None:
        """Close the connections of all clients. They get no further answer."""

    def count_refusal(self, limit: Limit) -> None:
        """Count that a limit refuses a client's request."""


class ReplicaContext(NamedTuple):
    """One node's core and its surroundings."""

    node: RaftNode
    settings: NodeSettings
    clock: Callable[[], float]
    address_book: AddressBook
    events: EventLog
    timers: Timers
    transport: Transport
    counters: dict[str, int]
    """The values of COUNTERS."""
    wall_clock: Callable[[], float]
    """The time of day. It may jump, so no guarantee depends on it."""


class Component:
    """One of the objects that a replica consists of."""

    def __init__(self, context: ReplicaContext) -> None:
        self._node = context.node
        self._settings = context.settings
        self._clock = context.clock
        self._address_book = context.address_book
        self._events = context.events
        self._transport = context.transport
        self._counters = context.counters
        self._wall_clock = context.wall_clock

    def _time_ms(self) -> int:
        """Return the time of day for a new log entry."""
        return int(self._wall_clock() * 1000)
