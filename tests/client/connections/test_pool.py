"""The blocking pool drops the connections that a node has closed, during calls to any address."""

import contextlib
from collections.abc import Iterator
from unittest import mock

import pytest

from raftnode.client.connections.connection import Connection
from raftnode.client.connections.failure_detector import REUSE_SILENCE_S_MAX
from raftnode.client.connections.guard import ClusterGuard
from raftnode.client.connections.pool import UNCHECKED_REUSE_S, ConnectionPool
from raftnode.client.connections.sockets import is_readable
from raftnode.client.deadline import Deadline
from raftnode.wire.client import GetStatus
from tests.support.clock import Clock
from tests.support.fake_node import HANG_UP, FakeCluster, FakeNode
from tests.support.waiting import wait_until


@pytest.fixture
def pool() -> Iterator[ConnectionPool]:
    with contextlib.closing(ConnectionPool()) as found:
        yield found


def fill(pool: ConnectionPool, node: FakeNode) -> list[Connection]:
    """Leave three idle connections, as a burst of calls does."""
    connections = [Connection(node.address, ClusterGuard()) for _ in range(3)]
    for connection in connections:
        connection.open(Deadline(10))
        pool.keep(connection)
    return connections


def leave_reply_unread(connection: Connection) -> None:
    connection.ping()
    wait_until(lambda: is_readable(connection.socket))


def are_open(connections: list[Connection]) -> list[bool]:
    return [connection.socket is not None for connection in connections]


@pytest.mark.parametrize("has_unread_bytes", [False, True])
def test_a_call_to_another_node_drops_the_connections_of_a_stopped_node(
    nodes: FakeCluster, pool: ConnectionPool, clock: Clock, has_unread_bytes: bool
) -> None:
    running, stopped = fill(pool, nodes.nodes[1]), fill(pool, nodes.nodes[2])
    pool.keep(pool.take(nodes.nodes[1].address))
    if has_unread_bytes:
        for connection in stopped:
            leave_reply_unread(connection)
    nodes.stop(2)
    clock.advance(UNCHECKED_REUSE_S)
    pool.keep(pool.take(nodes.nodes[1].address))
    assert all(are_open(running))
    assert not any(are_open(stopped))


def test_a_closed_connection_between_open_ones_is_dropped(
    nodes: FakeCluster, pool: ConnectionPool, clock: Clock
) -> None:
    """Behind a balancer, the connections of one address lead to several nodes."""
    connections = fill(pool, nodes.nodes[1])
    pool.keep(pool.take(nodes.nodes[1].address))
    nodes.interfere = lambda _node, _request: HANG_UP
    leave_reply_unread(connections[1])
    clock.advance(REUSE_SILENCE_S_MAX)
    pool.keep(pool.take(nodes.nodes[1].address))
    assert are_open(connections) == [True, False, True]


def test_a_connection_with_a_late_answer_stays_usable(nodes: FakeCluster, pool: ConnectionPool) -> None:
    connections = fill(pool, nodes.nodes[1])
    leave_reply_unread(connections[0])
    for expected in reversed(connections):
        with contextlib.closing(pool.take(nodes.nodes[1].address)) as taken:
            assert taken is expected
            assert taken.ask(GetStatus(0), Deadline(10)).status.node_id == 1


def test_an_ordinary_call_does_not_poll_every_connection(
    nodes: FakeCluster, pool: ConnectionPool, clock: Clock
) -> None:
    middle = fill(pool, nodes.nodes[1])[1]
    pool.keep(pool.take(nodes.nodes[1].address))
    middle.socket = mock.Mock(wraps=middle.socket)
    clock.advance(UNCHECKED_REUSE_S)
    pool.keep(pool.take(nodes.nodes[1].address))
    assert middle.socket.mock_calls == []
