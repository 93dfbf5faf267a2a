"""Drained voters: another leads where one can, and the cluster never waits for ever where none can."""

from raftnode.replica.membership.address_book import DRAINED_PRIORITY
from raftnode.wire import client as wire
from raftnode.wire.client import MemberAction, MemberOperation
from tests.support.replicas import SETTINGS, Client, Cluster, change, put

TIMEOUT_MAX = SETTINGS.election_timeout_max


def drain(cluster: Cluster, client: Client, node: int) -> None:
    """Drain a member, and wait until that is answered."""
    request = change(client, MemberOperation(MemberAction.DRAIN, node))
    answer = client.ask(cluster.leader(), request)
    assert isinstance(answer, wire.MembersChanged), answer


def test_a_drained_leader_hands_over_and_none_leads_after_a_restart_of_all() -> None:
    """That a member is drained is in the configuration: every node knows it again."""
    for seed in range(5):
        cluster = Cluster(3, seed=seed)
        client, drained = cluster.client(), cluster.leader()
        drain(cluster, client, drained)
        cluster.run_until(lambda: cluster.leading(but=[drained]), 2 * TIMEOUT_MAX, "another leader")  # noqa: B023
        cluster.run_for(1.0)
        for node in cluster.nodes:
            cluster.kill(node)
        for node in cluster.nodes:
            cluster.restart(node)
        assert cluster.leader() != drained


def test_a_drained_voter_leads_where_only_its_log_can_win_and_hands_over_afterwards() -> None:
    """Its priority is the lowest, but not 0: the third voter lacks an entry that the dead leader has committed."""
    cluster = Cluster(3)
    client, leader = cluster.client(), cluster.leader()
    drained, behind = (node for node in cluster.nodes if node != leader)
    drain(cluster, client, drained)
    cluster.settle()
    cluster.network.cut(behind, leader, drained)
    client.ask(leader, put(client, b"k"))
    cluster.run_for(0.1)
    cluster.kill(leader)
    cluster.heal()
    cluster.run_until(lambda: cluster.leading() == drained, 2 * TIMEOUT_MAX / DRAINED_PRIORITY, "the drained leader")
    cluster.run_until(lambda: cluster.leading() == behind, 3 * TIMEOUT_MAX, "the other leader")
