"""A client that closes makes the nodes forget the values in its results, and does not wait for an outage."""

import pytest

from raftnode.client import Conflict, OutcomeUnknown
from raftnode.client.dispatch.dispatcher import ACKNOWLEDGE_S
from raftnode.wire.client import Acknowledge
from tests.simulation.client.helpers import both_kinds, received
from tests.simulation.client.world import World

pytestmark = both_kinds


def after_a_conflict(world):
    client = world.client()
    world.call(client.put, "password", "hunter2")
    with pytest.raises(Conflict):
        world.call(client.put, "password", "new", expected_revision=0)
    world.call(world.client().delete, "password")
    assert is_remembered(world)
    return client


def is_remembered(world):
    world.run_for(1)
    machine = world.cluster.replica(world.cluster.leader()).machine
    return any(b"hunter2" in result for each in machine.session_ids() for result in machine.results_of(each).values())


@pytest.mark.parametrize("round_trip_s", [0.001, 0.3])
def test_the_value_is_forgotten(kind, round_trip_s):
    with World(kind, round_trip_s=round_trip_s) as world:
        world.call(after_a_conflict(world).close)
        assert not is_remembered(world)


@pytest.mark.parametrize("restarts", [False, True])
def test_a_new_leader_is_found(kind, restarts):
    with World(kind) as world:
        client = after_a_conflict(world)
        world.faults.strike("kill", 1)
        world.cluster.leader(but=[1])
        if restarts:
            world.faults.heal()
        world.run_for(2)
        world.call(client.close)
        assert not is_remembered(world)


def test_a_later_write_spares_the_request(kind):
    with World(kind) as world:
        client = after_a_conflict(world)
        world.call(client.put, "other", "x")
        world.call(client.close)
        assert (is_remembered(world), received(world, Acknowledge, 1, 2, 3)) == (False, [])


@pytest.mark.parametrize(
    ("fault", "nodes", "most_s"),
    [
        ("kill", (1, 2, 3), 0.02),
        ("kill", (2, 3), 0.02),
        ("kill", (1, 2), 0.1),
        ("unplug", (1, 2, 3), ACKNOWLEDGE_S + 0.1),
    ],
)
def test_an_outage_does_not_hold_the_client(kind, fault, nodes, most_s):
    with World(kind) as world:
        client = after_a_conflict(world)
        world.faults.strike(fault, *nodes)
        began = world.clock.now
        world.call(client.close)
        assert world.clock.now - began <= most_s


def test_the_value_is_forgotten_if_its_answer_was_lost(kind):
    with World(kind, round_trip_s=0.1) as world:
        client = world.client()
        world.call(client.put, "password", "hunter2")
        with pytest.raises(OutcomeUnknown):
            world.call(client.cas, "password", None, "new", timeout=0.06)
        assert is_remembered(world)
        world.call(client.close)
        assert not is_remembered(world)


def test_an_unconditional_write_without_an_answer_needs_no_request(kind):
    with World(kind, round_trip_s=0.1) as world:
        client = world.client()
        world.call(client.put, "k", "1")
        with pytest.raises(OutcomeUnknown):
            world.call(client.put, "k", "2", timeout=0.06)
        world.call(client.close)
        assert received(world, Acknowledge, 1, 2, 3) == []
