"""Without a quorum, a client asks and dials rarely. That delays neither its return, a short call, nor a renewal."""

import pytest

from raftnode.client import ClientClosed, NoLeader
from raftnode.client.connections.liveness import Liveness
from raftnode.wire.client import GetStatus, KeepAlive
from tests.simulation.client.helpers import (
    both_kinds,
    come_back,
    false_status,
    received,
    start_service,
    traffic,
    until_the_next_pause,
    write,
)
from tests.simulation.client.routes import PROXY
from tests.simulation.client.world import World
from tests.support.replicas import address_of

pytestmark = [both_kinds, pytest.mark.long]

BALANCER = f"{PROXY}0"


def read_in_an_outage(world, *killed):
    """Kill nodes, and start a patient read. Return the client and the call when a pause of full length begins."""
    client = world.client()
    world.call(client.put, "k", "v")
    world.faults.strike("kill", *killed)
    read = world.start(client.get, "k", timeout=60)
    world.run_for(5)
    until_the_next_pause(world)
    return client, read


def test_a_service_without_a_quorum_asks_and_dials_rarely(kind, monkeypatch):
    monkeypatch.setattr("raftnode.client.backoff.jittered", lambda seconds: 0.75 * seconds)
    with World(kind) as world:
        flags, kept = start_service(world)
        world.faults.strike("kill", 1, 2)
        # Its renewal is due after 10 s.
        requests, dials = traffic(world, 14)
        assert requests.total() <= 3.5 * 14
        assert dials.total() <= 1.5 * 14
        assert flags.failure is not None
        come_back(world)
        write(world, b"flags/a")
        world.run_until(lambda: flags.get("flags/a") and flags.failure is None and received(world, KeepAlive, 1))
        assert kept.failure is None


@pytest.mark.parametrize(("killed", "return_s"), [((1, 2), 0.5), ((1, 2, 3), 3.0)], ids=["survivor", "no survivor"])
def test_a_waiting_call_slows_down_and_a_survivor_ends_its_pause(kind, killed, return_s):
    with World(kind) as world:
        client, read = read_in_an_outage(world, *killed)
        requests, dials = traffic(world, 3)
        assert requests.total() <= 6
        assert dials.total() <= 3 * len(killed)
        until_the_next_pause(world)
        come_back(world)
        world.run_until(read.done, return_s)
        assert read.result().value == b"v"
        assert not client._network.guard.outage.is_on


@pytest.mark.parametrize("killed", [(1, 2), (1, 2, 3)], ids=["impatient survivor", "no survivor"])
def test_a_short_call_makes_a_try_during_the_pause_of_another_and_ends_it(kind, killed):
    with World(kind) as world:
        world.net.impatient = {3}
        client, read = read_in_an_outage(world, *killed)
        come_back(world)
        short = world.start(client.get, "k", timeout=0.4)
        world.run_until(lambda: short.done() and read.done(), 0.8)
        assert short.result().value == read.result().value == b"v"


def test_a_short_call_does_not_wait_for_another_call_at_a_cut_off_survivor(kind):
    with World(kind) as world:
        client, read = read_in_an_outage(world, 1, 2)
        world.run_for(0.4)
        come_back(world, cut_off=[3])
        assert world.call(client.get, "k", timeout=0.4).value == world.wait(read).value == b"v"


def test_a_dead_leader_that_a_survivor_still_names_does_not_end_the_outage(kind):
    with World(kind) as world, false_status(3, leader_id=1, leader_address=address_of(1)):
        # A node that knows a leader answers without waiting.
        world.net.impatient = {3}
        _, read = read_in_an_outage(world, 1, 2)
        requests, _ = traffic(world, 3)
        assert requests.total() <= 6
        come_back(world)
        assert world.wait(read).value == b"v"


def test_closing_the_client_ends_a_pause(kind):
    with World(kind) as world:
        client, read = read_in_an_outage(world, 1, 2, 3)
        world.start(client.close)
        world.run_until(read.done, 0.5)
        assert isinstance(read.exception(), ClientClosed)


def test_a_lock_survives_an_outage_that_ends_just_in_time_behind_another_search(kind):
    with World(kind) as world:
        client = world.client()
        outage = client._network.guard.outage
        lock = client.lock("job", ttl=6)
        assert world.call(lock.acquire)
        world.faults.strike("kill", 1, 2, 3)
        read = world.start(client.get, "k", timeout=60)
        world.run_for(5)
        assert outage.pause_s() < 0.7 / 3
        come_back(world)
        world.run_for(2)
        world.call(lock.check)
        assert world.wait(read) is None
        world.call(lock.release)
        world.run_until(lambda: not outage.lease_clocks)


def test_a_balancer_is_dialed_rarely_while_no_node_knows_a_leader(kind):
    with World(kind, route="round-robin", own="refuse") as world:
        _, read = read_in_an_outage(world, 1, 2)
        _, dials = traffic(world, 4)
        assert 1 <= dials[BALANCER] <= 4
        come_back(world)
        assert world.wait(read).value == b"v"


@pytest.mark.parametrize(("route", "dials_max"), [("round-robin", 15), ("unchecked", 40)])
def test_a_service_behind_a_balancer_slows_down_too(kind, route, dials_max, monkeypatch):
    monkeypatch.setattr("raftnode.client.backoff.jittered", lambda seconds: seconds)
    with World(kind, route=route, own="refuse", order=(3, 1, 2)) as world:
        flags, _ = start_service(world)
        world.faults.strike("kill", 1, 2)
        world.run_for(8)
        _, dials = traffic(world, 10)
        assert dials[BALANCER] <= dials_max
        come_back(world)
        write(world, b"flags/a")
        world.run_until(lambda: flags.get("flags/a") and flags.failure is None)


def test_a_wait_at_a_distant_survivor_allows_for_the_round_trip(kind, monkeypatch):
    given_up = []
    monkeypatch.setattr(Liveness, "on_given_up", lambda _, request, __: given_up.append(request))
    with World(kind, round_trip_s=0.2) as world:
        world.faults.strike("kill", 1, 2)
        with pytest.raises(NoLeader):
            world.call(world.client().get, "k", timeout=5)
        assert any(request.wait_ms for request in received(world, GetStatus, 3))
        assert not any(request.wait_ms for request in given_up)
