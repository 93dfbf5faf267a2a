"""After an outage, a client opens only the connections that it needs, and its renewals come first."""

import pytest

from raftnode.client import NoLeader
from raftnode.client.backoff import RETURN_S
from raftnode.wire.client import KeepAlive, Read
from tests.simulation.client.contract import LIMITS
from tests.simulation.client.helpers import (
    both_kinds,
    come_back,
    false_status,
    received,
    traffic,
    until_the_next_pause,
    write,
)
from tests.simulation.client.world import World

pytestmark = pytest.mark.long

N1, N2, N3 = (f"10.0.0.{n}" for n in (1, 2, 3))


def watch_at_n1(world):
    """Return a client that has connections to all nodes, and its mirror."""
    client = world.client(world.route.endpoints[::-1])
    flags = world.enter(client.mirror, "flags/")
    world.run_for(3)
    return client, flags


@both_kinds
@pytest.mark.parametrize("has_waiting_call", [False, True])
@pytest.mark.parametrize("round_trip_s", [0.001, 0.07])
@pytest.mark.parametrize(("leader", "dialed"), [(1, [N1]), (2, [N2]), (3, [])])
def test_only_the_leader_that_the_survivor_names_is_dialed(kind, has_waiting_call, round_trip_s, leader, dialed):
    with World(kind, round_trip_s=round_trip_s) as world:
        client, flags = watch_at_n1(world)
        world.faults.strike("kill", 1, 2)
        if has_waiting_call:
            world.start(client.get, "k", timeout=60)
        world.run_for(8)
        until_the_next_pause(world)
        world.net.dials.clear()
        come_back(world, leader=leader)
        write(world, b"flags/a")
        world.run_for(6)
        assert flags.failure is None
        assert flags.get("flags/a") == world.call(client.get, "flags/a").value
        hosts = [host for _, host in world.net.dials]
        if kind == "asyncio":
            assert hosts == dialed
        else:
            # Concurrent threads need a connection each.
            assert {*hosts, N3} == {*dialed, N3}


@both_kinds
@pytest.mark.parametrize("leader", [1, 2])
def test_the_next_call_after_a_failed_one_asks_the_survivor_first(kind, leader):
    with World(kind) as world:
        client = world.client(world.route.endpoints[::-1])
        world.faults.strike("kill", 1, 2)
        with pytest.raises(NoLeader):
            world.call(client.get, "k")
        come_back(world, leader=leader)
        world.run_for(4)
        world.net.dials.clear()
        world.call(client.get, "k")
        assert [host for _, host in world.net.dials] == [f"10.0.0.{leader}"]


@both_kinds
def test_a_restarted_follower_is_connected_again_for_the_next_failover(kind):
    with World(kind) as world:
        watch_at_n1(world)
        world.faults.strike("kill", 1, 2)
        world.run_for(5)
        come_back(world)
        assert N2 not in traffic(world, RETURN_S / 2)[1]
        assert N2 in traffic(world, 2 * RETURN_S)[1]


@both_kinds
@pytest.mark.parametrize("trouble", [{"is_behind": True}, {"leader_contact_ms": 5000}])
def test_a_survivor_in_trouble_does_not_speak_for_the_other_follower(kind, trouble):
    with World(kind) as world, false_status(3, **trouble):
        world.net.impatient = {3}  # Without its reports, the comparisons go on.
        watch_at_n1(world)
        world.faults.strike("kill", 1, 2)
        world.run_for(5)
        come_back(world)
        assert N2 in traffic(world, 6)[1]


@both_kinds
@pytest.mark.parametrize("timeout", [0.1, 5])
@pytest.mark.parametrize("fault", ["kill", "freeze", "unplug", "isolate"])
@pytest.mark.parametrize("leader", [1, 3])
def test_the_skipped_nodes_are_dialed_if_the_new_leader_fails(kind, timeout, fault, leader):
    with World(kind) as world:
        client = world.client()
        world.call(client.get, "k")
        world.faults.strike("kill", 1, 2)
        read = world.start(client.get, "k", timeout=60)
        world.run_for(5)
        come_back(world, leader=leader)
        world.wait(read)
        world.faults.strike(fault, leader)
        world.run_until(lambda: world.cluster.leading(but=[leader]))
        until = world.clock.now + LIMITS["return"]
        while True:
            read = world.start(client.get, "k", timeout=timeout)
            world.run_until(read.done, until - world.clock.now)
            if read.exception() is None:
                break


@both_kinds
def test_a_survivor_under_another_name_ends_the_trust_in_the_last_leader(kind):
    with World(kind, route="forwarded", own="open", order=(1, 2, 3, 4, 5)) as world:
        client = world.client(world.route.endpoints[:1])
        world.call(client.get, "k")
        world.faults.strike("kill", 1, 2, 3, 4, 5)
        with pytest.raises(NoLeader):
            world.call(client.get, "k", timeout=1)
        come_back(world)
        world.run_for(1)
        world.call(client.get, "k")
        world.faults.strike("isolate", 5)
        world.faults.strike("kill", 1)
        world.run_until(world.cluster.leading)
        assert world.call(client.get, "k", timeout=LIMITS["return"]) is None


@both_kinds
@pytest.mark.parametrize(("voters", "killed", "each_time"), [(3, 2, 1), (5, 3, 1), (5, 4, 2)])
def test_the_stopped_voters_take_turns_in_completing_a_majority(kind, voters, killed, each_time):
    with World(kind, order=range(1, voters + 1)) as world:
        watch_at_n1(world)
        world.faults.strike("kill", *range(1, killed + 1))
        world.run_for(8)
        _, dials = traffic(world, 15)
        assert len(dials) == killed
        assert dials.total() <= 5 * each_time


@pytest.mark.parametrize("reads", [1, 20])
@pytest.mark.parametrize("leader", [1, 3])
def test_a_renewal_goes_before_the_calls_that_have_waited_longer_for_a_leader(reads, leader):
    with World("asyncio") as world:
        client = world.client()
        world.enter(client.keep, "s/1", "up")
        world.run_for(1)
        world.faults.strike("kill", 1, 2)
        calls = [world.start(client.get, "k", timeout=60) for _ in range(reads)]
        world.run_for(8)
        until_the_next_pause(world)
        world.net.dials.clear()
        world.net.requests.clear()
        come_back(world, leader=leader)
        world.run_until(lambda: all(call.done() for call in calls))
        assert list(map(type, received(world, KeepAlive | Read, leader))) == [KeepAlive] + [Read] * reads
        assert len(world.net.dials) == (leader == 1)


def test_a_renewal_goes_before_a_call_that_has_waited_longer_for_a_handshake():
    with World("asyncio") as world:
        client = world.client()
        world.enter(client.keep, "s/1", "up")
        world.run_for(1)
        world.net.closed_by(1)
        world.run_for(0.1)
        world.net.requests.clear()
        world.net.handshake_s = 0.5
        read = world.start(client.get, "k")
        world.run_for(0.1)
        world.call(client._store.dispatcher.call, KeepAlive(0, []), client._store.deadline(None))
        world.wait(read)
        assert list(map(type, received(world, KeepAlive | Read, 1))) == [KeepAlive, Read]
