"""How an embedded node's calls reach the leader: directly if this node leads, else as any client's do."""

from collections.abc import Awaitable
from typing import cast

from raftnode.client.connections.guard import ClusterGuard
from raftnode.client.connections.long_poll import LongPoll
from raftnode.client.deadline import Deadline
from raftnode.client.dispatch.async_network import AsyncioNetwork
from raftnode.client.dispatch.lanes import LoopScope
from raftnode.client.errors import ClientClosed, ConnectionFailed
from raftnode.embedded.thread import NodeThread
from raftnode.wire.client import AnyRequest, Failed, Request


class NodeNetwork(AsyncioNetwork):
    """A client's network in which the program's own node needs no socket. Use it only in the loop that created it."""

    def __init__(self, guard: ClusterGuard, node: NodeThread) -> None:
        super().__init__(guard)
        self._node = node
        self._scope = super().scope()

    def scope(self) -> LoopScope:
        if self._is_closed:
            raise ClientClosed
        return self._scope

    def call[T](
        self, address: str, request: Request[T], deadline: Deadline, dial_s: float, poll: LongPoll | None = None
    ) -> Awaitable[T | Failed]:
        status = self._node.status
        if address != status.address:
            if not status.leader_id:
                # Members that have lost their data may form a new cluster with the same id and addresses. A client
                # cannot tell it from the old one, but this node never follows its leader.
                raise ConnectionFailed(address, f"not asked, because {status.node_name} has no leader")
            return super().call(address, request, deadline, dial_s, poll)
        if self._is_closed:
            raise ClientClosed
        return self._node.calls.send(cast("AnyRequest", request), deadline)

    def close(self) -> None:
        super().close()
        self._node.calls.fail_all()
