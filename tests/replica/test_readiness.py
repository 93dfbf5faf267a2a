"""/readyz of a node that has just started."""

import pytest

from raftnode.core.messages import AppendEntriesRequest, InstallSnapshotRequest
from raftnode.daemon.http.probes import Probes
from raftnode.wire import client as wire
from tests.support.replicas import Cluster, put


def probe(cluster, node, target="/readyz"):
    return Probes(cluster.replica(node), None)(target, "").status


def pass_only_heartbeats(cluster, node):
    def has_data(message):
        return isinstance(message, InstallSnapshotRequest) or bool(getattr(message, "entries", ()))

    cluster.network.drop = lambda frame: frame.target == node and has_data(frame.message)


def write(cluster, leader):
    client = cluster.client()
    for _ in range(10):
        assert isinstance(client.ask(leader, put(client, b"key")), wire.Written)


@pytest.fixture
def cluster():
    cluster = Cluster()
    cluster.settle()
    return cluster


def test_a_restarted_voter_is_not_ready_until_it_has_what_it_missed(cluster):
    leader = cluster.leader()
    voter = cluster.followers(leader)[0]
    cluster.kill(voter)
    write(cluster, leader)
    pass_only_heartbeats(cluster, voter)
    cluster.restart(voter)
    cluster.run_until(lambda: cluster.replica(voter).node.leader_id)
    cluster.run_for(0.5)
    assert [probe(cluster, voter, f"/readyz{query}") for query in ("", "?lag=10", "?lag=9")] == [503, 200, 503]
    cluster.heal()
    cluster.settle()
    assert probe(cluster, voter) == 200


def test_a_small_lag_is_allowed_later_even_if_the_node_was_not_probed_before(cluster):
    leader = cluster.leader()
    voter = cluster.followers(leader)[0]
    pass_only_heartbeats(cluster, voter)
    write(cluster, leader)
    cluster.run_for(0.5)
    assert [probe(cluster, voter, f"/readyz{query}") for query in ("", "?lag=0")] == [200, 503]


def test_a_node_that_has_led_is_ready_when_it_first_hears_a_leader(cluster):
    former = cluster.leader()
    assert probe(cluster, former) == 200
    cluster.network.drop = lambda frame: frame.target == former
    write(cluster, cluster.leader(but=[former]))
    pass_only_heartbeats(cluster, former)
    cluster.run_for(0.5)
    assert [probe(cluster, former, f"/readyz{query}") for query in ("", "?lag=0")] == [200, 503]


def test_the_commit_index_of_a_leader_that_was_just_elected_proves_nothing(cluster):
    """It may not know yet how much its predecessor has committed."""
    voter, elected = cluster.followers(cluster.leader())
    cluster.kill(voter)
    cluster.restart(voter)
    replica = cluster.replica(voter)
    term, last = replica.node.current_term, replica.node.last_log_index
    replica.receive_peer(elected, AppendEntriesRequest(term + 1, elected, last, term, [], last))
    cluster.nodes[voter].turn()
    assert (replica.node.leader_id, replica.node.last_applied, probe(cluster, voter)) == (elected, last, 503)
