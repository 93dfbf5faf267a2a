"""Nodes that answer only at forwarded ports. The addresses in their list of members never answer this client."""

import asyncio
import contextlib
import itertools
import pickle
import socket
import time
from collections.abc import Callable, Iterator
from typing import Any

import pytest
from msgspec.structs import replace

from raftctl.cluster.connection import Cluster
from raftnode.client import AsyncClient, Client
from raftnode.client.connections.dialer import DIAL_S
from raftnode.client.connections.guard import ClusterGuard
from raftnode.client.connections.member_address import MemberAddress
from raftnode.client.deadline import Deadline
from raftnode.client.dispatch.async_network import AsyncioNetwork
from raftnode.wire import client as wire
from tests.support.fake_node import FakeCluster, FakeNode, Later

Call = Callable[..., Any]


@pytest.fixture(autouse=True)
def silent_addresses(nodes: FakeCluster) -> Iterator[None]:
    """Give the members addresses at which a connection hangs."""
    with contextlib.ExitStack() as stack:
        ports = [stack.enter_context(socket.create_server(("127.0.0.1", 0))).getsockname()[1] for _ in nodes.members]
        nodes.members = [replace(m, address=f"127.0.0.1:{port}") for m, port in zip(nodes.members, ports, strict=True)]
        yield


@pytest.fixture(params=[Client, AsyncClient])
def connect(request: pytest.FixtureRequest) -> Iterator[Callable[[str], Call]]:
    """Give a function that makes a client of either kind, as a function that calls its methods by name."""
    with asyncio.Runner() as runner, contextlib.ExitStack() as stack:

        def connect(endpoints: str) -> Call:
            client = request.param(endpoints)

            def call(method: str, *arguments: Any, **options: Any) -> Any:
                result = getattr(client, method)(*arguments, **options)
                return runner.run(result) if asyncio.iscoroutine(result) else result

            stack.callback(call, "close")
            return call

        yield connect


@contextlib.contextmanager
def waiting_for(silent_addresses: int) -> Iterator[None]:
    began = time.monotonic()
    yield
    assert (time.monotonic() - began) // DIAL_S == silent_addresses


def test_a_redirect_leads_to_the_port_of_the_new_leader(nodes: FakeCluster, connect: Callable[[str], Call]) -> None:
    call = connect(nodes.endpoints)
    with waiting_for(0):
        for nodes.leader in (2, 3, 1):
            call("put", "key", "value")


def test_a_redirect_to_a_port_of_another_member_is_not_followed_in_a_circle(
    nodes: FakeCluster, connect: Callable[[str], Call]
) -> None:
    """The nodes run on the loopback of another machine, and the tunnels use the same ports in another order."""
    nodes.members = [replace(m, address=nodes.nodes[(m.id + 1) % 3 + 1].address) for m in nodes.members]
    call = connect(nodes.endpoints)
    for nodes.leader in (1, 2, 3):
        call("put", "key", "value")


def test_a_search_ends_when_every_member_has_answered(nodes: FakeCluster, connect: Callable[[str], Call]) -> None:
    def elect(node: int, request: Any) -> None:
        if nodes.count(wire.GetStatus) > len(nodes.members):
            nodes.leader = 2

    nodes.leader, nodes.interfere = 0, elect
    with waiting_for(0):
        connect(nodes.endpoints)("put", "key", "value")


def test_the_status_is_complete_when_every_member_has_answered(
    nodes: FakeCluster, connect: Callable[[str], Call]
) -> None:
    with waiting_for(0):
        assert [status.node_id for status in connect(nodes.endpoints)("status")] == [1, 2, 3]


class FakeBalancer(FakeNode):
    """Hands its connections to these nodes in turn. For a stopped node, it closes the connection."""

    def __init__(self, nodes: FakeCluster, *turns: int) -> None:
        self._cluster, self._turns = nodes, itertools.cycle(turns)
        super().__init__(nodes.nodes[1].handler)

    def _serve(self, sock: socket.socket) -> None:
        with sock:
            if (turn := next(self._turns)) not in self._cluster.stopped:
                node = self._cluster.nodes[turn]
                with node._lock:
                    node._sockets.add(sock)
                node._serve(sock)


def cut_off(nodes: FakeCluster, lost: int) -> None:
    """Let a node report that it has no leader."""

    def interfere(node: int, request: Any) -> Any:
        if node == lost and isinstance(request, wire.GetStatus):
            return wire.StatusResult(0, replace(nodes.status(node), leader_id=None, leader_address=""))
        return None

    nodes.interfere = interfere


def test_a_balancer_is_dialed_until_the_leader_answers(nodes: FakeCluster, connect: Callable[[str], Call]) -> None:
    with FakeBalancer(nodes, 1, 2, 3) as balancer:
        call = connect(balancer.address)
        for nodes.leader in (3, 3, 2, 1):
            with waiting_for(0):
                call("put", "key", "value")
        assert balancer.connections == 3 + 0 + 2 + 2


def test_a_local_read_leaves_a_cut_off_node(nodes: FakeCluster, connect: Callable[[str], Call]) -> None:
    cut_off(nodes, 2)
    with FakeBalancer(nodes, 2, 3) as balancer:
        connect(balancer.address)("get", "key", consistency="local")
    assert [n for n, node in nodes.nodes.items() if wire.Read in map(type, node.requests)] == [3]


def test_a_round_dials_a_balancer_until_its_member_answers(nodes: FakeCluster) -> None:
    with FakeBalancer(nodes, 1, 2, 3) as balancer, Cluster([balancer.address], Deadline(2.0)) as cluster:
        route = MemberAddress(balancer.address, 3, "n3", nodes.members[2].address)
        found = cluster.ask([pickle.loads(pickle.dumps(route))], wire.GetStatus(0), cluster.deadline)
    assert (found.answers[route].status.node_id, found.failures) == (3, {})


def test_a_balancer_is_dialed_once_if_the_members_addresses_work(
    nodes: FakeCluster, connect: Callable[[str], Call]
) -> None:
    nodes.members = [replace(member, address=nodes.nodes[member.id].address) for member in nodes.members]
    with FakeBalancer(nodes, 1, 2, 3) as balancer:
        call = connect(balancer.address)
        for nodes.leader in (1, 2, 3):
            call("put", "key", "value")
        assert balancer.connections == 1


def test_a_call_in_flight_keeps_its_connection_to_the_former_leader(nodes: FakeCluster) -> None:
    def after_the_other_call() -> wire.Answer | None:
        return nodes.caller if nodes.nodes[2].requests else None

    async def story(address: str) -> None:
        with contextlib.closing(AsyncioNetwork(ClusterGuard())) as network:

            async def call(node: int) -> Any:
                route = MemberAddress(address, node, f"n{node}", "")
                return await network.call(route, wire.GetCaller(0), Deadline(5.0), DIAL_S)

            await call(1)
            (former,) = network.scope().connections.values()
            nodes.interfere = lambda _node, _request: Later(after_the_other_call)
            assert [type(answer) for answer in await asyncio.gather(call(1), call(2))] == 2 * [wire.CallerResult]
            assert former.has_ended

    with FakeBalancer(nodes, 1, 2) as balancer:
        asyncio.run(story(balancer.address))
