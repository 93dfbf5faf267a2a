"""A removed node reports no leader and is not ready, which is how clients and load balancers avoid it."""

import pytest

from raftnode.daemon.http.probes import Probes
from raftnode.wire.details import NodeDetails
from tests.support.replicas import SETTINGS, Cluster, change, remove


@pytest.mark.parametrize("learns_of_it", [True, False])
@pytest.mark.parametrize("node", [1, 2, 3, 4], ids=["n1", "n2", "n3", "learner"])
def test_a_removed_node_has_no_leader_and_fails_its_probes(node: int, learns_of_it: bool) -> None:
    cluster = Cluster()
    client, leader = cluster.client(), cluster.leader()
    cluster.take_in(client, leader, 4)
    removed = cluster.replica(node)
    if learns_of_it:
        client.ask(leader, change(client, remove(node)))
        assert not cluster.replica(cluster.followers(node)[0]).is_removed
        cluster.run_until(lambda: removed.is_removed)
    else:
        cluster.network.cut(node, *cluster.followers(node))
        client.ask(cluster.leader(but=[node]), change(client, remove(node)))
        cluster.run_for(2 * SETTINGS.election_timeout_max)
    probes = Probes(removed, lambda _: NodeDetails())
    assert [probes(path, "").status for path in ("/readyz", "/leader")] == [503, 503]
    assert (removed.status().leader_id, removed.status().leader_address) == (None, "")
