"""Both networks keep slow connections and handshakes, and a dead connection costs them one try.

These stories call the networks, because a client's retries would hide what a single try costs.
"""

from contextlib import contextmanager

import pytest

from raftnode.client.connections.dialer import DIAL_S
from raftnode.client.connections.guard import ClusterGuard
from raftnode.client.connections.long_poll import LongPoll
from raftnode.client.deadline import Deadline
from raftnode.client.dispatch.async_network import AsyncioNetwork
from raftnode.client.dispatch.blocking import BlockingNetwork
from raftnode.client.dispatch.fanout import Round
from raftnode.client.errors import ConnectionFailed
from raftnode.wire import client as wire
from raftnode.wire import kv
from tests.simulation.client.helpers import both_kinds, received
from tests.simulation.client.world import World

pytestmark = [both_kinds, pytest.mark.long]

SHORT_S = 0.15
LONG_S = 10.0
STATUS = wire.GetStatus(0)
CALLER = wire.GetCaller(0)
WATCH = wire.Watch(0, kv.encode(kv.Changes(b"", 0)), wait_ms=90)


class Link:
    """A network of the world's kind, whose requests go to the first endpoint: n3, or the balancer."""

    def __init__(self, world):
        guard = ClusterGuard()
        guard.learn(world.cluster.replica(1).status_with_health())
        self.network = BlockingNetwork(guard) if world.kind == "blocking" else AsyncioNetwork(guard)
        self._world, self._address = world, world.route.endpoints[0]

    def _start(self, seconds, request, poll=None):
        return self._world.start(self.network.call, self._address, request, Deadline(seconds), seconds, poll)

    def call(self, seconds, request=STATUS, poll=None):
        """Return the answer of one try, or None."""
        try:
            return self._world.wait(self._start(seconds, request, poll))
        except ConnectionFailed:
            return None

    def round(self, seconds, request=STATUS):
        """Return the answer of one round, or None."""
        found = self._world.call(self.network.ask_all, Round([self._address], Deadline(seconds)), request)
        return found.answers.get(self._address)

    def use_three_connections(self):
        """Make three calls at once. In an event loop, each of these requests takes another lane."""
        assert self.call(LONG_S)
        for call in [self._start(LONG_S, request) for request in (CALLER, wire.KeepAlive(0, []), WATCH)]:
            self._world.wait(call)
        assert len(self._world.net.inbound) == 3


@contextmanager
def linked(kind, **options):
    with World(kind, **options) as world:
        link = Link(world)
        yield world, link
        world.call(link.network.close)


calls_and_rounds = pytest.mark.parametrize("ask", [Link.call, Link.round])


@calls_and_rounds
@pytest.mark.parametrize("idle_s", [0, SHORT_S])
def test_the_answer_to_a_probe_may_follow_that_of_its_long_poll(kind, ask, idle_s):
    with linked(kind, round_trip_s=0.04) as (world, link):
        # The probe leaves after 0.1 s, while the watch's answer is on its way.
        assert link.call(LONG_S, WATCH, LongPoll(0.3))
        assert received(world, wire.GetStatus, 3)
        world.run_for(idle_s)
        assert isinstance(ask(link, LONG_S, CALLER), wire.CallerResult)
        assert len(world.net.dials) == (2 if kind == "asyncio" else 1)


@calls_and_rounds
def test_the_next_try_continues_a_handshake(kind, ask):
    with linked(kind) as (world, link):
        world.faults.strike("freeze", 3)
        for _ in range(2):
            assert not ask(link, SHORT_S, CALLER)
            world.run_for(DIAL_S)
        world.faults.heal()
        assert ask(link, LONG_S)
        assert len(world.net.dials) == 1
        assert not received(world, wire.GetCaller, 3), "a request that was reported as unsent is never sent"


@calls_and_rounds
@pytest.mark.parametrize(("slow", "frozen"), [(2, 3), (3, 2)])
def test_the_first_of_two_handshakes_at_a_balancer_serves(kind, ask, slow, frozen):
    with linked(kind, route="unchecked") as (world, link):
        world.faults.strike("freeze", 2, 3)
        world.route.pinned = [2]
        assert not ask(link, SHORT_S)
        world.run_for(DIAL_S)
        world.route.pinned = [3]
        assert not ask(link, SHORT_S)
        world.route.pinned = [frozen]
        del world.faults.victims[frozen]  # So it stays frozen.
        world.faults.heal()
        world.run_for(SHORT_S)
        assert ask(link, SHORT_S).status.node_id == slow


def test_short_tries_at_a_frozen_balancer_keep_few_descriptors(kind):
    with linked(kind, route="unchecked") as (world, link):
        world.faults.strike("freeze", 1, 2, 3)
        for _ in range(60):
            assert not link.call(0.002)
        assert len(world.kernel.sockets) <= 20
        world.call(link.network.close)
        world.run_for(SHORT_S)
        assert not world.kernel.sockets


@calls_and_rounds
def test_dead_connections_cost_one_short_try(kind, ask):
    with linked(kind) as (world, link):
        link.use_three_connections()
        world.faults.strike("forget")
        assert not ask(link, SHORT_S)
        assert ask(link, SHORT_S)
        assert link.call(SHORT_S, WATCH)


@calls_and_rounds
def test_a_slow_node_keeps_its_connections(kind, ask):
    with linked(kind) as (world, link):
        link.use_three_connections()
        world.faults.strike("freeze", 3)
        assert not ask(link, SHORT_S)
        world.faults.heal()
        world.run_for(SHORT_S)
        link.use_three_connections()
        assert len(world.net.dials) == 3


def test_a_ping_saves_a_connection_whose_request_is_never_answered(kind):
    with linked(kind, order=(3, 1, 2)) as (world, link):
        assert link.call(LONG_S)
        # The leader cannot commit the session.
        world.faults.strike("freeze", 1, 2)
        assert not link.call(SHORT_S, wire.OpenSession(0))
        world.run_for(SHORT_S)
        assert link.call(LONG_S)
        assert len(world.net.dials) == 1


def test_the_unread_answer_to_an_earlier_ping_does_not_vouch_for_a_connection(kind):
    with linked(kind) as (world, link):
        link.use_three_connections()
        world.faults.strike("freeze", 3)
        assert not link.call(SHORT_S)
        world.faults.heal()
        world.run_for(SHORT_S)
        world.faults.strike("forget")
        assert not link.call(4 * SHORT_S)
        assert link.call(LONG_S)
