"""Waits with a timeout at distant nodes. A healthy node causes no failure, and a frozen node is noticed in time."""

import pytest

from raftnode.client import NotDone
from raftnode.client.deadline import TIMEOUT_S, Deadline
from tests.simulation.client.helpers import both_kinds, read_to_end, write
from tests.simulation.client.world import World

LATE_S = 0.051
"""How long any call may take after its timeout."""

distances = pytest.mark.parametrize("round_trip_s", [0.08, 0.15, 0.3, 0.6])


def connected_watch(world):
    watch = world.enter(world.client().watch, "k", after=0)
    assert world.call(watch.next, timeout=8) is None
    return watch


def seconds_of(world, function, *arguments, **options):
    began_at = world.clock.now
    world.call(function, *arguments, **options)
    return world.clock.now - began_at


def set_distance(world, round_trip_s):
    world.route.round_trip_s = round_trip_s
    for sock in world.kernel.sockets.values():
        sock.round_trip_s = round_trip_s


@distances
@pytest.mark.parametrize("timeout", [0, 0.01, 0.2, 1, 2.5])
def test_every_step_gets_its_answer(round_trip_s, timeout):
    """The steps outlast the trust in reports, so one of them also compares the nodes."""
    with World("blocking", round_trip_s=round_trip_s) as world:
        watch = connected_watch(world)
        until = world.clock.now + 60
        while world.clock.now < until:
            assert timeout - 1e-6 <= seconds_of(world, watch.next, timeout) <= timeout + 3 * round_trip_s + 2 * LATE_S
            assert watch.failure is None
        write(world, b"k")
        world.run_for(1)
        assert world.call(watch.next, timeout).key == b"k"


@distances
def test_the_answer_arrives_by_the_timeout(round_trip_s):
    with World("blocking", round_trip_s=round_trip_s) as world:
        watch = connected_watch(world)
        assert max(seconds_of(world, watch.next, 1) for _ in range(10)) <= 1 + LATE_S


@distances
@pytest.mark.parametrize("after", [0, None])
def test_short_steps_of_a_new_client_reach_a_change(round_trip_s, after):
    with World("blocking", round_trip_s=round_trip_s) as world:
        watch = world.call(world.client(timeout=10).watch, "k", after=after)
        until = world.clock.now + 15
        while world.clock.now < until:
            assert world.call(watch.next, 0) is None
        write(world, b"k")
        world.run_for(1)
        assert (world.call(watch.next, 0).key, watch.failure) == (b"k", None)


@both_kinds
@distances
@pytest.mark.parametrize("round_trips", [8, 9, 12])
def test_the_search_and_the_handshakes_count_as_waiting(kind, round_trip_s, round_trips):
    with World(kind, round_trip_s=round_trip_s) as world:
        timeout = (round_trips + 0.5) * round_trip_s
        watch = world.call(world.client().watch, after=0, timeout=timeout)
        assert seconds_of(world, read_to_end, watch) <= timeout + 2 * round_trip_s + LATE_S


def test_an_answer_may_take_somewhat_longer_than_the_last():
    with World("blocking", round_trip_s=0.3) as world:
        watch = connected_watch(world)
        set_distance(world, 0.45)
        world.call(watch.next, 1)
        assert watch.failure is None


def test_an_answer_that_is_a_little_early_starts_no_other_request():
    with World("blocking", round_trip_s=0.3) as world:
        watch = connected_watch(world)
        set_distance(world, 0.25)
        assert 1 - 1e-6 <= seconds_of(world, watch.next, 1) <= 1 + LATE_S


def test_a_watch_adapts_to_a_longer_route():
    with World("blocking") as world:
        watch = connected_watch(world)
        set_distance(world, 0.3)
        failures = [world.call(watch.next, 1) or watch.failure for _ in range(20)]
        assert failures[10:] == [None] * 10


@pytest.mark.parametrize("round_trip_s", [0.001, 0.15, 0.6])
def test_a_frozen_node_raises_after_the_clients_timeout(round_trip_s):
    """The round trip is not added to every step."""
    with World("blocking", round_trip_s=round_trip_s) as world:
        watch = connected_watch(world)
        world.faults.strike("freeze", 1, 2, 3)
        began_at = world.clock.now
        for _ in range(4):
            assert world.call(watch.next, 1) is None
            assert watch.failure is not None
        with pytest.raises(NotDone):
            world.call(watch.next, 1)
        assert world.clock.now - began_at <= TIMEOUT_S + 6 * LATE_S + round_trip_s


def test_one_slow_answer_does_not_prolong_the_next_call():
    with World("blocking") as world:
        watch = connected_watch(world)
        set_distance(world, 0.9)
        world.call(watch._events.changes._dispatcher.status_of, world.route.endpoints[0], Deadline(5))
        set_distance(world, 0.001)
        world.faults.strike("freeze", 1, 2, 3)
        assert seconds_of(world, watch.next, 0) <= 3 * LATE_S


@pytest.mark.parametrize("timeout", [0, 0.2])
def test_short_steps_at_a_frozen_node_end_in_time(timeout):
    """The watch stays at a node whose last report is recent, but must not dial it after the timeout."""
    with World("blocking") as world:
        watch = connected_watch(world)
        world.faults.strike("freeze", 1, 2, 3)
        assert max(seconds_of(world, watch.next, timeout) for _ in range(15)) <= timeout + 3 * LATE_S
