"""A story for each special case of the search. What a try learns must outlast its call."""

import pytest

from raftnode.client import ClientError
from tests.simulation.client.contract import LIMITS
from tests.simulation.client.run import Run
from tests.simulation.client.story import Story
from tests.simulation.client.world import KINDS, World
from tests.support.replicas import address_of

pytestmark = pytest.mark.long


@pytest.fixture(params=KINDS)
def kind(request):
    return request.param


def check_return(kind, route, fault, **fields):
    """Check that a lone caller succeeds again, even on a route for which the contract only records that."""
    run = Run(Story(kind, route, fault, idle_s=0.0, mid_call=False, mirrors=0, lock=False, **fields))
    run.check()
    assert run.contract.figures["return"] <= LIMITS["return"], run.story.command


@pytest.mark.parametrize("route", ["haproxy", "round-robin"])
def test_short_calls_add_up_their_misses_at_a_balancer(kind, route):
    check_return(kind, route, "stop-leader", timeout=0.1)


@pytest.mark.parametrize("operation", ["incr", "local"])
def test_a_call_with_time_for_only_the_search_leaves_its_node_to_the_next(kind, operation):
    check_return(kind, "haproxy", "stop-leader", timeout=0.1, round_trip_s=0.06, operation=operation)


@pytest.mark.parametrize("operation", ["incr", "local"])
def test_short_calls_get_past_a_frozen_first_endpoint(kind, operation):
    check_return(kind, "direct", "freeze-leader", timeout=0.04, order="321", operation=operation)


@pytest.mark.parametrize("own", ["drop", "refuse"])
def test_short_calls_get_past_the_own_address_of_a_forwarded_leader(kind, own):
    check_return(kind, "forwarded", "stop-leader", timeout=0.05, round_trip_s=0.02, own=own)


def test_a_node_without_a_leader_does_not_make_a_round_forget_that_another_named_one(kind):
    with World(kind, route="round-robin", own="refuse") as world:
        world.faults.strike("isolate", 3)
        world.route.pinned = [3]
        read = world.start(world.client().get, "k", timeout=60)
        world.run_for(12)
        turns = iter([2, 3, 2, 3, 2, 3])
        world.route.choose = lambda: next(turns, 1)
        world.run_until(read.done, LIMITS["return"])
        assert read.result() is None


def dials_of_short_writes(world):
    """Return how many dials it costs if 40 writes time out in a row."""
    client = world.client()
    world.call(client.put, "k", "v")
    world.net.dials.clear()
    for _ in range(40):
        with pytest.raises(ClientError):
            world.call(client.put, "k", "v", timeout=0.07)
    return len(world.net.dials)


def test_a_distant_node_keeps_its_connection_although_every_call_times_out(kind):
    """`Liveness` tolerates the silence that the node has just shown to be normal."""
    with World(kind, round_trip_s=0.15) as world:
        assert dials_of_short_writes(world) == 0


def test_the_wait_for_a_ping_saves_handshakes_at_nodes_with_slow_disks():
    """The gain depends on when a call ends within an fsync, so this adds up several disks."""
    dials = 0
    for fsync_s in (0.13, 0.17, 0.22):
        with World("asyncio") as world:
            for node in world.cluster.nodes.values():
                node.sync_seconds = fsync_s
            dials += dials_of_short_writes(world)
    assert dials <= 30


def test_a_client_leaves_the_balancer_after_a_miss_if_the_leaders_own_address_works(kind):
    """Otherwise each new connection costs a handshake at every follower too."""
    with World(kind, route="round-robin", own="open") as world:
        world.route.pinned = [1]
        client = world.client()
        world.call(client.put, "k", "v")
        world.route.pinned = []
        world.net.dials.clear()
        for _ in range(10):
            world.net.closed_by(1)
            world.run_for(0.5)
            world.call(client.get, "k")
        assert len(world.net.dials) <= 11


def test_a_watch_that_loses_its_node_prefers_a_follower(kind):
    """At the leader, it would cost a handshake, because the other calls need their connection."""
    with World(kind, order=(2, 1, 3)) as world:
        client = world.client()
        world.call(client.put, "k", "v")
        world.enter(client.mirror, "k")
        world.run_for(4.0)
        world.net.dials.clear()
        world.faults.strike("kill", 3)
        world.run_for(6.0)
        world.call(client.put, "k", "v")
        assert {host for _, host in world.net.dials} == {"10.0.0.3"}


def test_the_leader_that_a_survey_finds_is_remembered(kind):
    with World(kind) as world:
        store = world.client()._store
        world.call(store.dispatcher.survey, store.deadline(None))
        assert store.dispatcher.leader == address_of(1)
