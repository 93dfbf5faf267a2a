"""The write gate after a leader of 0.6.0, which gives a node its vote, but keeps its name among the awaited voters."""

import pytest
from msgspec.structs import replace

from raftnode.core.membership import ConfChange
from raftnode.replica.membership.address_book import member_context
from raftnode.replica.membership.write_gate import REVIEW_SECONDS, recorded_voters
from raftnode.wire.client import MembersChanged, Written
from tests.support.replicas import Cluster, change, put, remove


def cluster_that_awaits(*names):
    cluster = Cluster(3)
    leader = cluster.leader()
    cluster.settle()
    node = cluster.replica(leader).node
    context = replace(member_context(node.configuration, leader), awaited_voters=names)
    node.propose_conf_change([ConfChange.update(leader, context.encode())])
    cluster.nodes[leader].turn()
    cluster.run_for(0.1)
    assert recorded_voters(node.configuration) == names
    return cluster, leader


@pytest.mark.parametrize("pause", [0, 2 * REVIEW_SECONDS])
def test_a_voter_is_not_awaited_and_its_removal_does_not_close_the_gate(pause):
    cluster, leader = cluster_that_awaits("n1", "n2", "n3")
    client = cluster.client()
    assert isinstance(client.ask(leader, put(client, b"a")), Written)
    cluster.run_for(pause)
    assert bool(recorded_voters(cluster.replica(leader).node.configuration)) == (pause == 0)
    assert isinstance(client.ask(leader, change(client, remove(cluster.followers(leader)[0]))), MembersChanged)
    assert isinstance(client.ask(leader, put(client, b"b")), Written)


def test_without_a_cluster_file_the_other_nodes_stay_awaited():
    cluster, leader = cluster_that_awaits("n3", "n4")
    assert cluster.replica(leader).write_gate.awaited == ("n4",)
    cluster.run_for(2 * REVIEW_SECONDS)
    assert recorded_voters(cluster.replica(leader).node.configuration) == ("n4",)


def test_a_node_that_leaves_the_cluster_file_later_is_no_longer_awaited(monkeypatch):
    cluster, leader = cluster_that_awaits("n4", "n5")
    listed = {"n1", "n2", "n3", "n4", "n5"}
    monkeypatch.setattr(cluster.nodes[leader].process, "listed_voters", lambda: listed)
    for name, awaited in ("n1", ("n4", "n5")), ("n5", ("n4",)), ("n4", ()):
        listed.remove(name)
        cluster.run_for(2 * REVIEW_SECONDS)
        assert cluster.replica(leader).write_gate.awaited == awaited
