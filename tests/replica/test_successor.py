"""The voter to which a leader hands over: connections and draining come first, and then `raft.priority`."""

from dataclasses import replace

import msgspec
import pytest

from raftnode.core.messages import TimeoutNowRequest
from raftnode.wire import client as wire
from raftnode.wire.client import MemberAction, MemberOperation
from raftnode.wire.codes import Refusal
from raftnode.wire.hello import decode_hello_answer
from tests.support.replicas import SETTINGS, Cluster, change, put


def led_by_n1(*priorities):
    """Return a cluster in which n2 and the later voters have these priorities."""
    cluster = Cluster(1 + len(priorities))
    client = cluster.client()
    leader = cluster.leader()
    cluster.settle()
    client.ask(leader, wire.TransferLeadership(client.next_id(), 1))
    for node, priority in enumerate(priorities, 2):
        cluster.nodes[node].settings = replace(SETTINGS, priority=priority)
        cluster.kill(node)
        cluster.restart(node)
        cluster.run_for(0.5)
    assert cluster.leading() == 1
    return cluster, client


def successor(cluster, client, how="stop"):
    if how == "stop":
        cluster.replica(1).begin_shutdown()
        cluster.nodes[1].schedule_turn(0.0)
    elif how == "transfer":
        client.send(1, wire.TransferLeadership(client.next_id(), 0))
    else:
        client.send(1, change(client, MemberOperation(MemberAction(how), 1)))
    cluster.run_until(lambda: cluster.leading(but=[1]), SETTINGS.election_timeout_min / 2, "a handover")
    return cluster.leading()


@pytest.mark.long
@pytest.mark.parametrize("how", ["stop", "transfer", "drain", "demote", "remove"])
@pytest.mark.parametrize(("priorities", "expected"), [((0.25, 1), 3), ((1, 1), 2), ((0.25, 0.25, 0.25, 0.5), 5)])
def test_the_voter_with_the_highest_priority_takes_over(how, priorities, expected):
    assert successor(*led_by_n1(*priorities), how) == expected


@pytest.mark.parametrize(("heartbeats", "expected"), [(0.5, 3), (1.5, 2)])
def test_a_priority_counts_only_with_what_was_committed_a_heartbeat_ago(heartbeats, expected):
    cluster, client = led_by_n1(0.25, 1)
    cluster.network.blocked.add((1, 3))
    client.ask(1, put(client, b"key"))
    cluster.run_for(heartbeats * SETTINGS.heartbeat_interval)
    assert cluster.replica(1).transferees.best() == expected


@pytest.mark.parametrize("how", ["stop", "remove"])
def test_a_drain_outweighs_a_priority(how):
    cluster, client = led_by_n1(1, 0.25, 0.5, 0.25)
    assert client.ask(1, change(client, MemberOperation(MemberAction.DRAIN, 2))).changed
    assert successor(cluster, client, how) == 4


def test_failed_connections_outweigh_a_priority():
    cluster, client = led_by_n1(1, 0.25)
    cluster.refuse_connections(1, 2)
    cluster.refuse_connections(3, 2)
    cluster.run_for(2 * SETTINGS.election_timeout_max)
    assert successor(cluster, client) == 3


@pytest.mark.parametrize("action", [MemberAction.REMOVE, MemberAction.DEMOTE])
def test_a_leader_keeps_its_vote_if_no_other_voter_reaches_a_quorum(action):
    cluster, client = led_by_n1(1, 1)
    cluster.refuse_connections(2, 3)
    cluster.refuse_connections(3, 2)
    cluster.run_for(2 * SETTINGS.election_timeout_max)
    assert client.ask(1, change(client, MemberOperation(action, 1))).reason_code == Refusal.QUORUM
    assert client.ask(1, change(client, MemberOperation(action, 2), dry_run=True)).changed
    cluster.heal()
    cluster.run_for(1.0)
    assert successor(cluster, client, action.value) == 2


def test_a_transfer_is_answered_if_it_repeats_one_that_was_given_up():
    """After a pause, the replica gives a transfer up at once, but the core ends it only with its next tick."""
    cluster, client = led_by_n1(1, 1)
    cluster.network.drop = lambda frame: isinstance(frame.message, TimeoutNowRequest)
    first = client.send(1, wire.TransferLeadership(client.next_id(), 2))
    cluster.run_until(lambda: cluster.replica(1).node.transfer_target)
    cluster.replica(1)._transfers.give_up()
    assert client.answer(first).outcome == wire.UNKNOWN
    assert isinstance(client.ask(1, wire.TransferLeadership(client.next_id(), 2)), wire.Failed)


def test_a_new_drain_does_not_wait_for_the_backoff_of_the_last_one():
    cluster, client = led_by_n1(1, 1)
    for _ in range(2):
        leader = successor(cluster, client, "drain")
        assert client.ask(leader, change(client, MemberOperation(MemberAction.UNDRAIN, 1))).changed
        assert client.ask(leader, wire.TransferLeadership(client.next_id(), 1)).changed


def test_a_welcome_without_a_priority_counts_as_1():
    assert decode_hello_answer(msgspec.msgpack.encode([2, 1, "cluster", 2, "instance"])).priority == 1
