"""Both networks keep slow connections and handshakes, and a dead connection costs them one try."""

import asyncio
import contextlib
from collections.abc import Awaitable, Callable, Iterator
from typing import Any
from unittest import mock

import pytest
from msgspec.structs import replace

from raftnode.client import AsyncClient
from raftnode.client.connections.connection import Connection
from raftnode.client.connections.guard import ClusterGuard
from raftnode.client.connections.long_poll import LongPoll
from raftnode.client.connections.pool import ConnectionPool
from raftnode.client.deadline import Deadline
from raftnode.client.dispatch.async_network import AsyncioNetwork
from raftnode.client.dispatch.blocking import BlockingNetwork
from raftnode.client.dispatch.fanout import Round
from raftnode.client.dispatch.lanes import FIRST_WAITING, MAIN, URGENT
from raftnode.client.errors import ClientClosed, ConnectionFailed
from raftnode.wire import client as wire
from tests.client.relay import Relay
from tests.support.fake_node import SILENCE, FakeCluster
from tests.support.waiting import wait_until

SHORT_S = 0.15
LONG_S = 10.0
STATUS = wire.GetStatus(0)
WATCH = wire.Watch(0, b"", 60_000)


class Link:
    """A network of either kind, whose requests go through a relay."""

    def __init__(self, network: Any, runner: asyncio.Runner, relay: Relay) -> None:
        self.network, self.runner, self.relay = network, runner, relay

    def run(self, work: Callable[[], Awaitable[Any]]) -> Any:
        async def main() -> Any:
            return await work()

        return self.runner.run(main())

    def call(self, seconds: float, request: Any = STATUS, poll: LongPoll | None = None) -> Any:
        """Return the answer of one try, or None."""
        try:
            return self.run(lambda: self.network.call(self.relay.address, request, Deadline(seconds), seconds, poll))
        except ConnectionFailed:
            return None

    def round(self, seconds: float, request: Any = STATUS, *others: str) -> Any:
        """Return the relay's answer in a round that ends with the first answer, or None."""
        round_ = Round([self.relay.address, *others], Deadline(seconds), enough=lambda found: bool(found.answers))
        return self.run(lambda: self.network.ask_all(round_, request)).answers.get(self.relay.address)

    def open_three(self) -> None:
        address, network = self.relay.address, self.network
        if isinstance(network, AsyncioNetwork):
            for number in (MAIN, URGENT, FIRST_WAITING):
                self.run(lambda number=number: network.scope().call((address, number), STATUS, Deadline(9), 9))
            return
        pool, taken = network.scope().pool, []
        for _ in range(3):
            assert self.call(LONG_S)
            taken.append(pool.take(address))
        for connection in taken:
            pool.keep(connection)

    def idle(self, seconds: float = SHORT_S) -> None:
        """Let the tests' clock advance, which it does only when all threads have nothing left to do."""
        self.run(lambda: asyncio.sleep(seconds))


@pytest.fixture(params=[BlockingNetwork, AsyncioNetwork])
def link_to(request: pytest.FixtureRequest, nodes: FakeCluster) -> Iterator[Callable[..., Link]]:
    """Give a function that makes a link to these nodes in turn. A relay to only n1 is that member's own address."""
    with contextlib.ExitStack() as stack:

        def link_to(*turns: int) -> Link:
            relay = stack.enter_context(contextlib.closing(Relay([nodes.nodes[n].address for n in turns])))
            if turns == (1,):
                nodes.members[0] = replace(nodes.members[0], address=relay.address)
            guard = ClusterGuard()
            guard.learn(nodes.status(1))
            runner = stack.enter_context(asyncio.Runner())
            return Link(stack.enter_context(contextlib.closing(request.param(guard))), runner, relay)

        nodes.interfere = lambda _, asked: SILENCE if isinstance(asked, wire.Watch) else None
        yield link_to


@pytest.fixture
def link(link_to: Callable[..., Link]) -> Link:
    return link_to(1)


def test_a_round_keeps_the_connection_of_a_straggler(link: Link, nodes: FakeCluster) -> None:
    for _ in range(3):
        link.relay.holds_all = True
        assert not link.round(LONG_S, STATUS, nodes.nodes[2].address)
        link.relay.holds_all = False
        assert isinstance(link.round(LONG_S, wire.OpenSession(0)), wire.SessionOpened)
    assert link.relay.connections == 1


def test_a_straggler_that_stays_silent_is_replaced(link: Link, nodes: FakeCluster, clock: Any) -> None:
    link.open_three()
    link.relay.forget()
    assert not link.round(LONG_S, STATUS, nodes.nodes[2].address)
    clock.advance(2)
    assert link.call(LONG_S)


def test_a_handshake_advances_during_calls_to_other_nodes(link: Link, nodes: FakeCluster) -> None:
    """Otherwise its node would wait in vain for the Hello, and warn of that."""
    round_ = Round([link.relay.address], Deadline(LONG_S), enough=lambda _: bool(round_.active))
    link.run(lambda: link.network.ask_all(round_, STATUS))
    link.run(lambda: link.network.call(nodes.nodes[2].address, STATUS, Deadline(LONG_S), LONG_S))
    wait_until(lambda: nodes.nodes[1].hellos)
    assert link.call(LONG_S)
    assert link.relay.connections == 1


def test_a_silent_handshake_is_not_continued_for_ever(link: Link, clock: Any) -> None:
    link.relay.held = {0}
    assert not link.call(SHORT_S)
    clock.advance(6)
    link.idle()
    assert link.call(LONG_S)


def test_dead_connections_cost_one_long_poll(link: Link) -> None:
    link.open_three()
    link.relay.forget()
    assert not link.call(LONG_S, WATCH, LongPoll(0.1))
    assert link.call(SHORT_S)


def test_threads_that_time_out_together_ping_each_connection_once(nodes: FakeCluster) -> None:
    """If each of them checked all connections again, the last ones would return long after their timeout."""
    with contextlib.closing(ConnectionPool()) as pool:
        connections = [Connection(nodes.nodes[1].address, ClusterGuard()) for _ in range(10)]
        for connection in connections:
            connection.open(Deadline(LONG_S))
        nodes.interfere = lambda *_: SILENCE
        deadline = Deadline(SHORT_S)
        for connection in connections:
            with pytest.raises(ConnectionFailed):
                connection.ask(STATUS, deadline)
        wait_until(lambda: all(connection.liveness.is_suspect for connection in connections))
        with mock.patch.object(Connection, "ping", autospec=True, side_effect=Connection.ping) as ping:
            for connection in connections:
                pool.keep_unanswered(connection)
    assert ping.call_count == len(connections)


def test_a_stopped_long_poll_leaves_the_other_connections_usable(link: Link, nodes: FakeCluster) -> None:
    link.open_three()
    poll = LongPoll(LONG_S)
    nodes.interfere = lambda _, asked: poll.stop() or SILENCE if isinstance(asked, wire.Watch) else None
    with pytest.raises((ClientClosed, ConnectionFailed)):
        link.run(lambda: link.network.call(link.relay.address, WATCH, Deadline(LONG_S), LONG_S, poll))
    assert link.call(LONG_S)
    assert link.relay.connections == 3


def test_a_long_poll_leaves_a_stale_node_behind_a_balancer(link_to: Any, nodes: FakeCluster) -> None:
    link = link_to(1, 1, 1, 2)
    link.open_three()
    nodes.leader = 0
    assert not link.call(LONG_S, WATCH, LongPoll(0.1))
    link.idle()
    assert link.call(LONG_S).status.node_id == 2


@pytest.mark.parametrize(("ahead", "connections"), [(STATUS, 1), (wire.OpenSession(0), 2)])
def test_a_renewal_shares_its_connection_only_with_statuses(nodes: FakeCluster, ahead: Any, connections: int) -> None:
    async def story() -> None:
        with contextlib.closing(AsyncioNetwork(ClusterGuard())) as network:
            waiting = asyncio.ensure_future(network.call(node.address, ahead, Deadline(LONG_S), LONG_S))
            await asyncio.to_thread(wait_until, lambda: node.requests)
            await network.call(node.address, wire.KeepAlive(0, []), Deadline(LONG_S), LONG_S)
            waiting.cancel()

    node = nodes.nodes[1]
    nodes.interfere = lambda _, asked: wire.KeptAlive(0, []) if isinstance(asked, wire.KeepAlive) else SILENCE
    asyncio.run(story())
    assert node.connections == connections


def test_closing_an_asyncio_client_closes_its_retired_connections(nodes: FakeCluster) -> None:
    async def story() -> None:
        node = nodes.nodes[1]
        async with AsyncClient(node.address) as client:
            network = client._network
            waiting = asyncio.ensure_future(network.call(node.address, WATCH, Deadline(600), LONG_S))
            await asyncio.to_thread(wait_until, lambda: node.requests)
            network.retire(node.address)
            assert node.open_connections == 1
        with pytest.raises(ConnectionFailed):
            await asyncio.wait_for(waiting, LONG_S)
        await asyncio.to_thread(wait_until, lambda: not node.open_connections)

    nodes.interfere = lambda *_: SILENCE
    asyncio.run(story())
