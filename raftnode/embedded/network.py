"""How an embedded node's calls reach the leader: directly if this node leads, else as any client's do."""

import asyncio
from typing import Final, TypeVar, cast

from raftnode.client.async_network import AsyncioNetwork
from raftnode.client.errors import ConnectionFailed
from raftnode.client.guard import ClusterGuard
from raftnode.client.long_poll import LongPoll
from raftnode.client.transport import Deadline
from raftnode.embedded.thread import NodeThread
from raftnode.wire.client import Answer, AnyRequest, Failed, Request

ABANDONED_MAX: Final = 10_000
"""How many requests may wait for a stuck node after their callers gave up. Further ones are not sent."""

T = TypeVar("T")


class NodeNetwork(AsyncioNetwork):
    """A client's network in which the program's own node needs no socket."""

    def __init__(self, guard: ClusterGuard, node: NodeThread) -> None:
        super().__init__(guard)
        self._node = node
        self._waiting: set[asyncio.Future[Answer]] = set()

    async def call(
        self, address: str, request: Request[T], deadline: Deadline, dial_s: float, poll: LongPoll | None = None
    ) -> T | Failed:
        node = self._node
        if address != node.status.address:
            return await super().call(address, request, deadline, dial_s, poll)
        loop = self.scope().loop
        if node.unanswered - len(self._waiting) >= ABANDONED_MAX:
            raise ConnectionFailed(address, f"this node has not answered {node.unanswered} requests: its disk may hang")
        answer = node.send(cast(AnyRequest, request))
        timer = loop.call_later(deadline.remaining(), _give_up, answer)
        self._waiting.add(answer)
        try:
            return cast("T | Failed", await answer)
        except TimeoutError:
            reason = "this node has stopped" if node.ended.done() else f"{deadline.silence()} from this program's node"
            raise ConnectionFailed(address, reason, sent=True) from None
        finally:
            timer.cancel()
            self._waiting.discard(answer)

    def close(self) -> None:
        super().close()
        for answer in self._waiting:
            _give_up(answer)


def _give_up(answer: "asyncio.Future[Answer]") -> None:
    if not answer.done():
        answer.set_exception(TimeoutError())
