"""How a `Dispatcher` reaches nodes."""

from collections.abc import Awaitable, Callable
from typing import Protocol, TypeVar

from raftnode.client.fanout import Answers, Round
from raftnode.client.guard import ClusterGuard
from raftnode.client.long_poll import LongPoll
from raftnode.client.sharing import Scope
from raftnode.client.transport import Deadline
from raftnode.wire.client import Failed, Request

T = TypeVar("T")


class ClientNetwork(Protocol):
    """How a `Dispatcher` reaches nodes: blocking or in an event loop. It reuses its connections."""

    guard: ClusterGuard

    def call(
        self, address: str, request: Request[T], deadline: Deadline, dial_s: float, poll: LongPoll | None = None
    ) -> Awaitable[T | Failed]:
        """Send a request to one node. Connecting may take `dial_s` seconds. Raises ConnectionFailed, ClientClosed.

        Await the result at once: the request may already be under way.
        """
        ...

    async def ask_all(
        self, round_: Round[T], request: Request[T] | Callable[[str], Request[T]], *, any_cluster: bool = False
    ) -> Answers[T]:
        """Ask the nodes of a round. The request may depend on the address. `any_cluster`: accept any cluster."""
        ...

    async def sleep(self, seconds: float) -> None:
        """Sleep for some seconds."""
        ...

    def scope(self) -> Scope:
        """Return the state that the calls in this process and event loop share. Raises ClientClosed."""
        ...
