"""How a `Dispatcher` reaches nodes."""

from collections.abc import Awaitable, Callable
from typing import Protocol

from raftnode.client.connections.guard import ClusterGuard
from raftnode.client.connections.long_poll import LongPoll
from raftnode.client.deadline import Deadline
from raftnode.client.dispatch.fanout import Answers, Round
from raftnode.client.dispatch.session import WriteSession
from raftnode.client.forks import forks
from raftnode.client.sync import Semaphore, SingleFlight, WakeEvent
from raftnode.wire.client import Failed, Request, StatusResult


class Scope:
    """State that the calls of a client share within one process and, with asyncio, within one event loop."""

    def __init__(self, calls_max: int, event: type[WakeEvent]) -> None:
        self.forks = forks()
        self.event = event
        self.renewer: object = None
        """The `BackgroundRenewer` that renews the locks; None: there was none yet."""
        self.semaphore = Semaphore(calls_max, event)
        self.searches: SingleFlight[Answers[StatusResult]] = SingleFlight(event)
        """Searches for the leader."""
        self.extra_searches: SingleFlight[Answers[StatusResult]] = SingleFlight(event)
        """Single rounds for the calls whose time is too short for the pause of that search."""
        self.poll_searches: SingleFlight[Answers[StatusResult]] = SingleFlight(event)
        """Searches for a node for long polls. Thousands of watches lose their node at the same moment."""
        self.openings: SingleFlight[WriteSession] = SingleFlight(event)
        self.session: WriteSession | None = None
        """The session of the writes; None: there was no write yet, or the cluster forgot it."""


class ClientNetwork(Protocol):
    """How a `Dispatcher` reaches nodes: blocking or in an event loop. It reuses its connections."""

    guard: ClusterGuard

    def call[T](
        self, address: str, request: Request[T], deadline: Deadline, dial_s: float, poll: LongPoll | None = None
    ) -> Awaitable[T | Failed]:
        """Send a request to one node. Connecting may take `dial_s` seconds. Raises ConnectionFailed, ClientClosed.

        Await the result at once: the request may already be under way.
        """
        ...

    async def ask_all[T](
        self, round_: Round[T], request: Request[T] | Callable[[str], Request[T]], *, any_cluster: bool = False
    ) -> Answers[T]:
        """Ask the nodes of a round. The request may depend on the address.

        `any_cluster`: accept any cluster. Such a connection is kept only while its answer is missing.
        """
        ...

    def retire(self, address: str, node_id: int | None = None) -> None:
        """Give up the kept connections to an address, or only those that lead to one node. Calls in flight go on."""
        ...

    async def sleep(self, seconds: float) -> None:
        """Sleep for some seconds."""
        ...

    def scope(self) -> Scope:
        """Return the state that the calls in this process and event loop share. Raises ClientClosed."""
        ...
