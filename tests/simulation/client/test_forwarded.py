"""Nodes that answer only at forwarded ports or behind a balancer. Their own addresses drop this client's packets."""

import pickle
from contextlib import closing

import pytest

from raftctl.cluster.connection import Cluster
from raftnode.cli_common.errors import NoLeaderError
from raftnode.client import NoLeader
from raftnode.client.connections.dialer import DIAL_S
from raftnode.client.connections.guard import ClusterGuard
from raftnode.client.deadline import Deadline
from raftnode.client.dispatch.blocking import BlockingNetwork
from raftnode.client.dispatch.dispatcher import Dispatcher
from tests.simulation.client.helpers import both_kinds, false_status
from tests.simulation.client.routes import PROXY
from tests.simulation.client.world import World
from tests.support.replicas import address_of

FOLLOWERS_PORT = f"{PROXY}2:7000"


def take_turns(world, *nodes):
    """Let the balancer lead to these nodes in turn, beginning with the first."""
    world.route.pinned = list(nodes)
    while world.route.choose() != nodes[-1]:
        pass


@both_kinds
def test_the_address_of_a_dead_leader_is_tried_only_during_the_search(kind):
    with World(kind, route="forwarded") as world:
        client = world.client()
        world.call(client.put, "key", "value")
        began_at = world.clock.now
        world.faults.strike("kill", 1)
        # The followers still name n1 until the search has stopped dialing the ports again.
        outdated = {"role": "follower", "leader_id": 1, "leader_address": address_of(1)}
        with false_status(2, **outdated), false_status(3, **outdated):
            put = world.start(client.put, "key", "value")
            world.run_for(0.9 * DIAL_S)
        world.wait(put)
        assert DIAL_S <= world.clock.now - began_at < 2 * DIAL_S


@both_kinds
def test_the_error_names_the_leaders_address_to_forward(kind):
    with World(kind, route="forwarded") as world:
        with pytest.raises(NoLeader) as failed:
            world.call(world.client(FOLLOWERS_PORT).put, "key", "value")
        for error in (failed.value, pickle.loads(pickle.dumps(failed.value))):
            assert "n1 is the leader, but cannot be reached from here" in str(error)
            assert f"forward a port to {address_of(1)}" in str(error)


def test_the_error_of_a_command_names_the_leaders_address_to_forward():
    with World("blocking", route="forwarded") as world:
        with pytest.raises(NoLeaderError) as failed:
            world.call(world.enter(Cluster, [FOLLOWERS_PORT], Deadline(2.0)).write, b"")
        assert failed.value.what == "n1 is the leader, but cannot be reached from here"
        assert f"forward a port to {address_of(1)}" in failed.value.next_step


@both_kinds
def test_no_port_is_missing_for_a_leader_that_its_followers_do_not_hear(kind):
    with World(kind, route="forwarded") as world, false_status(2, leader_contact_ms=3000):
        with pytest.raises(NoLeader) as failed:
            world.call(world.client(FOLLOWERS_PORT).put, "key", "value")
        assert "forward" not in str(failed.value)


def test_a_command_gets_past_a_stopped_and_a_cut_off_node():
    with World("blocking", route="unchecked", order=(1, 2, 3, 4, 5)) as world:
        world.faults.strike("kill", 2)
        world.faults.strike("isolate", 3)
        world.run_until(lambda: world.cluster.replica(3).node.leader_id is None)
        take_turns(world, 2, 3, 1)
        statuses, _ = world.call(world.enter(Cluster, world.route.endpoints, Deadline(2.0)).statuses)
        assert [status.role for status in statuses] == ["leader"]


@both_kinds
def test_a_distant_balancer_leads_to_the_leader(kind):
    """With TLS, each try takes 0.6 s. That leaves time to wait for the members' own addresses only once."""
    with World(kind, route="round-robin", round_trip_s=0.15) as world:
        take_turns(world, 2, 3, 1)
        world.call(world.client().put, "key", "value", timeout=3.5)


def test_a_survey_that_ends_during_a_redial_does_not_leave_the_next_without_answers():
    with World("blocking", route="round-robin", round_trip_s=0.15) as world:
        take_turns(world, 2, 3, 1)
        dispatcher = Dispatcher(world.route.endpoints, world.enter(closing, BlockingNetwork(ClusterGuard())))
        for seconds in (1.0, 0.25, 0.25):
            assert world.call(dispatcher.survey, Deadline(seconds)).answers
