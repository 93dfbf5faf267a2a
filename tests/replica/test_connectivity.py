"""Leaders to which the others cannot connect: who is told, and who leads instead."""

from raftnode.core.messages import TimeoutNowRequest
from raftnode.core.types import NodeRole
from raftnode.wire import client as wire
from raftnode.wire.client import EventRecord
from tests.support.replicas import Cluster, address_of, failed, put

TIMEOUT = 2.0
"""The longest election timeout of the default settings."""


def events(cluster: Cluster, node: int, types: str) -> list[EventRecord]:
    return cluster.replica(node).events.after("", types, 10_000)[0]


def cut_off(cluster: Cluster, node: int) -> None:
    """Nobody can connect to `node` any more, and it can connect to everybody."""
    cluster.refuse_connections(node, *(other for other in cluster.nodes if other != node))


def test_a_leader_to_which_nobody_can_connect_hands_over() -> None:
    """To a voter that the others, and so clients, can reach; the reason is an event."""
    cluster = Cluster()
    leader = cluster.leader()
    cut_off(cluster, leader)
    cluster.run_until(lambda: cluster.leading(but=[leader]), 5 * TIMEOUT, "another leader")
    successor = cluster.leader(but=[leader])
    client = cluster.client()
    assert isinstance(client.ask(successor, put(client, b"k")), wire.Written)
    (begun,) = events(cluster, leader, "transfer.begun")
    one, other = (f"n{node}" for node in cluster.followers(leader))
    assert (begun.data["to"], begun.data["by"]) == (f"n{successor}", "connections")
    assert str(begun.data["reason"]).startswith(f"{one} and {other} ")
    assert f" n{leader} at {address_of(leader)}: " in str(begun.data["reason"])
    cluster.run_for(5 * TIMEOUT)
    assert cluster.leading() == successor


def test_the_outcome_is_unknown_to_a_leader_that_its_successor_cannot_reach() -> None:
    """The new leader cannot send it anything."""
    cluster = Cluster()
    leader = cluster.leader()
    cut_off(cluster, leader)
    cluster.run_until(lambda: events(cluster, leader, "transfer.ended"), 10 * TIMEOUT, "an outcome")
    (ended,) = events(cluster, leader, "transfer.ended")
    assert (ended.data["outcome"], ended.data["by"]) == ("unknown", "connections")


def test_a_node_reports_a_missing_connection_at_once() -> None:
    cluster = Cluster()
    cluster.settle()
    one, other = cluster.followers(cluster.leader())
    cluster.refuse_connections(other, one)
    assert cluster.replica(one).status().dialing == (other,)
    cluster.heal()
    cluster.run_until(lambda: cluster.replica(one).status().dialing == ())


def test_a_restart_or_a_broken_connection_does_not_count() -> None:
    """They are over in less than an election timeout.

    With these timeouts, a heartbeat arrives before a follower campaigns. An earlier campaign may replace the leader.
    """
    cluster = Cluster(campaign_order=(1, 2, 3))
    leader = cluster.leader()
    cluster.run_for(0.6 * TIMEOUT)
    cut_off(cluster, leader)
    cluster.run_for(0.7 * TIMEOUT)
    cluster.heal()
    cluster.run_for(5 * TIMEOUT)
    assert cluster.leading() == leader
    assert all(not cluster.replica(node).status().cannot_dial for node in cluster.nodes)
    assert events(cluster, leader, "transfer.*") == events(cluster, leader, "leader.unreachable") == []


def test_a_leader_goes_on_leading_while_a_majority_can_connect_to_it() -> None:
    """One voter of three that cannot is not a reason; its status says so."""
    cluster = Cluster()
    leader = cluster.leader()
    one = cluster.followers(leader)[0]
    cluster.refuse_connections(leader, one)
    cluster.run_for(5 * TIMEOUT)
    assert cluster.leading() == leader
    assert cluster.replica(one).status().cannot_dial == {leader: "connection refused"}
    assert events(cluster, leader, "transfer.*") == []


def test_a_leader_goes_on_leading_where_nobody_is_better() -> None:
    """Two nodes to which nobody can connect do not pass the leadership to and fro, and writes go on."""
    cluster = Cluster()
    leader = cluster.leader()
    one, other = cluster.followers(leader)
    cluster.refuse_connections(leader, one, other)
    cluster.refuse_connections(one, other)
    cluster.refuse_connections(other, one)
    term = cluster.replica(leader).node.current_term
    client = cluster.client()
    for _ in range(5):
        assert isinstance(client.ask(leader, put(client, b"k")), wire.Written)
        cluster.run_for(TIMEOUT)
    assert cluster.replica(leader).node.current_term == term
    assert len(events(cluster, leader, "leader.unreachable")) == 1
    assert events(cluster, leader, "transfer.*") == []


def test_a_leader_whose_attempts_fail_waits_longer_each_time() -> None:
    """The target cannot take over, because no request to campaign reaches it."""
    cluster = Cluster()
    leader = cluster.leader()
    cluster.network.drop = lambda frame: type(frame.message).__name__ == "TimeoutNowRequest"
    cut_off(cluster, leader)
    cluster.run_for(32 * TIMEOUT)
    assert cluster.leading() == leader
    outcomes = [event.data["outcome"] for event in events(cluster, leader, "transfer.ended")]
    assert outcomes == ["failed"] * 4


def test_a_leader_that_an_election_brings_back_hands_over_again_but_not_at_once() -> None:
    """One voter can connect to it, takes over, and so keeps its log up to date."""
    cluster = Cluster(5)
    leader = cluster.leader()
    successor, *others = cluster.followers(leader)
    cluster.refuse_connections(leader, *others)
    cluster.run_until(lambda: cluster.leading() == successor, 5 * TIMEOUT, "the successor")
    cluster.settle()
    term = cluster.replica(successor).node.current_term
    cluster.replica(leader).receive_peer(successor, TimeoutNowRequest(term, successor))
    cluster.nodes[leader].schedule_turn(0.0)
    cluster.run_until(lambda: cluster.leading() == leader, TIMEOUT, "the old leader")
    back = cluster.clock.now
    cluster.run_until(lambda: cluster.leading() != leader, 10 * TIMEOUT, "another leader")
    assert cluster.clock.now - back > 2 * TIMEOUT
    assert len(events(cluster, leader, "transfer.begun")) == 2


def test_leadership_is_not_handed_to_a_node_that_nobody_can_reach() -> None:
    """An operator's transfer is refused with the reason; any other voter may lead."""
    cluster = Cluster(5)
    leader = cluster.leader()
    target = cluster.followers(leader)[0]
    cut_off(cluster, target)
    cluster.run_for(3 * TIMEOUT)
    client = cluster.client()
    answer = failed(client.ask(leader, wire.TransferLeadership(client.next_id(), target)))
    assert answer.code is wire.ErrorCode.REFUSED
    assert f"n{target}" in answer.message
    assert cluster.replica(leader).node.role is NodeRole.LEADER


def test_a_transfer_is_two_events() -> None:
    """That it begins, who asked for it, and how it ended."""
    cluster = Cluster()
    leader = cluster.leader()
    target = cluster.followers(leader)[0]
    client = cluster.client()
    answer = client.ask(leader, wire.TransferLeadership(client.next_id(), target))
    assert isinstance(answer, wire.LeadershipTransferred)
    begun, ended = events(cluster, leader, "transfer.*")
    assert (begun.type, begun.data) == (
        "transfer.begun",
        {"to": f"n{target}", "by": "operator", "client": "client 1"},
    )
    assert (ended.type, ended.data) == ("transfer.ended", {"to": f"n{target}", "by": "operator", "outcome": "done"})
    (requested,) = events(cluster, target, "transfer.*")
    assert (requested.type, requested.data) == ("transfer.requested", {"leader": f"n{leader}"})


def test_a_stopping_leader_records_its_transfer() -> None:
    """It waits for the outcome before it ends."""
    cluster = Cluster()
    leader = cluster.leader()
    replica = cluster.replica(leader)
    replica.begin_shutdown()
    cluster.nodes[leader].schedule_turn(0.0)
    cluster.run_until(lambda: replica.shutdown_ready, 0.5 * TIMEOUT, "the end")
    assert [(e.type, e.data["by"]) for e in events(cluster, leader, "transfer.*")] == [
        ("transfer.begun", "shutdown"),
        ("transfer.ended", "shutdown"),
    ]
