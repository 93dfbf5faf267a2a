"""Members and leaders that keep failing fire an alert, but planned restarts and handovers do not."""

import pytest

from raftnode.wire import client as wire
from tests.monitoring.promtool import needs_promtool
from tests.monitoring.scraped import SCRAPE_S, ScrapedCluster, check, fired
from tests.raftctl.scenarios import stop_in_order
from tests.support.full_disk import fill

pytestmark = [needs_promtool, pytest.mark.long]

N3_FLAPS = "RaftMemberFlaps n3"
LEADER_FLAPS = "RaftLeadershipFlaps"


def crash(cluster, node, seconds):
    cluster.kill(node)
    cluster.record(seconds)
    cluster.restart(node)


def restart(cluster, node, seconds):
    stop_in_order(cluster, node)
    cluster.record(seconds)
    cluster.restart(node)


def freeze(cluster, node, seconds):
    cluster.nodes[node].paused = True
    cluster.record(seconds)
    cluster.nodes[node].paused = False
    cluster.nodes[node].turn()


@pytest.mark.parametrize(("fault", "seconds"), [(crash, 0), (crash, 30), (restart, 0), (freeze, 30)])
def test_a_loop_alerts_until_it_has_stopped_for_15_minutes(tmp_path, fault, seconds):
    cluster, checks = ScrapedCluster(3), []
    for count in range(1, 6):
        fault(cluster, 3, seconds)
        cluster.record(30)
        checks += fired(cluster, [N3_FLAPS] if count >= (4 if fault is crash else 5) else [])
    cluster.record(810)
    checks += fired(cluster, [N3_FLAPS])
    cluster.record(90)
    check(tmp_path, cluster.series(), checks + fired(cluster, [], ended=[N3_FLAPS]))


def test_a_slow_loop_counts_only_the_crashes(tmp_path):
    cluster, checks = ScrapedCluster(3), []
    for fault in crash, restart, crash, crash, crash:
        cluster.record(600)
        checks += fired(cluster, [])
        fault(cluster, 3, 0)
    cluster.record(SCRAPE_S)
    check(tmp_path, cluster.series(), checks + fired(cluster, [N3_FLAPS]))


@pytest.mark.parametrize("voters", [3, 5])
@pytest.mark.parametrize("down_s", [0, 30])
def test_an_upgrade_its_rollback_and_a_second_upgrade_fire_nothing(tmp_path, voters, down_s):
    cluster = ScrapedCluster(voters, is_busy=True)
    for node in [*cluster.nodes] * 3:
        restart(cluster, node, down_s)
        cluster.record(SCRAPE_S)
    assert cluster.replica(1).node.current_term > 5
    check(tmp_path, cluster.series(), fired(cluster, []))


def test_planned_handovers_neither_count_as_elections_nor_hide_any(tmp_path):
    cluster, checks = ScrapedCluster(3), []
    for _ in range(4):
        for _ in range(2):
            leader = cluster.leader()
            cluster.operator.ask(leader, wire.TransferLeadership(cluster.operator.next_id(), target=leader % 3 + 1))
            cluster.record(30)
            assert cluster.leader() != leader
        checks += fired(cluster, [])
        freeze(cluster, cluster.leader(), SCRAPE_S)
        cluster.record(30)
    check(tmp_path, cluster.series(), checks + fired(cluster, [LEADER_FLAPS]))


def test_handovers_of_leaders_that_cannot_be_dialed_count(tmp_path):
    cluster = ScrapedCluster(3)
    for _ in range(4):
        leader = cluster.leader()
        cluster.refuse_connections(leader, *cluster.followers(leader))
        cluster.record(30)
        cluster.heal()
        cluster.record(60)
    assert sum(cluster.replica(node).counters["elections_transfer"] for node in cluster.nodes) == 2, (
        "the other two are elections"
    )
    check(tmp_path, cluster.series(), fired(cluster, [LEADER_FLAPS]))


def test_the_handover_of_a_leader_with_a_full_disk_is_unplanned():
    cluster = ScrapedCluster(3, is_busy=True)
    fill(cluster, 1, room=0)
    cluster.record(30)
    assert [cluster.replica(node).counters["transfers_unplanned"] for node in cluster.nodes] == [1, 0, 0]
