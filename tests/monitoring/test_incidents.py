"""Incidents on simulated nodes: if `raftctl status` sees trouble, an alert fires and the dashboard shows it."""

from collections.abc import Callable
from functools import cache
from pathlib import Path
from typing import NamedTuple

import pytest

from raftnode.wire import client as wire
from tests.monitoring.promtool import PANELS, Check, Series, expect, in_namespace, labels, needs_promtool
from tests.monitoring.scraped import SCRAPE_S, ScrapedCluster, check, fired
from tests.replica.failures import set_back, wal_of
from tests.support.full_disk import fill
from tests.support.replicas import CLUSTER_NAME, address_of, change, remove

pytestmark = [needs_promtool, pytest.mark.long]

INCIDENT_S = 300 + 2 * SCRAPE_S
"""Five minutes, one scrape to see the incident, and one more if it began with a restart."""

NO_SPARE = "RaftToleratesNoFailure"
N3_DOWN = "RaftMemberDown n3"


def shown(cluster: ScrapedCluster, leader: str, up: int, of: int, namespace: str = "") -> list[Check]:
    """Expect that the dashboard's top panels show this now."""
    targets = PANELS["Leader"]["targets"] + PANELS["Voters up"]["targets"]
    results = [{labels(node=leader): int(leader != "none")}, {"{}": up}, {"{}": of}]
    checks = []
    for target, samples in zip(targets, results, strict=True):
        query = target["expr"].replace("$cluster", CLUSTER_NAME).replace("$namespace", namespace)
        checks.append(expect(f"sum by (node) ({query})", cluster.second, samples))
    return checks


def check_alerts(folder: Path, cluster: ScrapedCluster, alerts: list[str]) -> None:
    check(folder, cluster.series(), fired(cluster, alerts))


@cache
def healthy(voters: int, is_busy: bool) -> list[Series]:
    cluster = ScrapedCluster(voters, is_busy=is_busy)
    cluster.record(INCIDENT_S)
    assert cluster.view().health == "healthy"
    return cluster.series()


def cut_off(cluster: ScrapedCluster, node: int = 3) -> None:
    for other in cluster.followers(node):
        cluster.refuse_connections(node, other)
        cluster.refuse_connections(other, node)


def lose_log(cluster: ScrapedCluster) -> None:
    early = wal_of(cluster, 3)
    cluster.write()
    cluster.settle()
    cluster.kill(3)
    set_back(cluster, 3, early)
    cluster.restart(3)


def withhold_entries(cluster: ScrapedCluster, node: int = 3) -> None:
    cluster.network.drop = lambda frame: frame.target == node and bool(getattr(frame.message, "entries", None))
    cluster.write()


def wipe(cluster: ScrapedCluster) -> None:
    cluster.kill(3)
    cluster.format(3, cluster.replica(1).node.configuration, "voter").start()


class Incident(NamedTuple):
    stage: Callable[[ScrapedCluster], None]
    state: str
    """The state of n3 in `raftctl status`."""
    alerts: tuple[str, ...] = (N3_DOWN,)


INCIDENTS = {
    "cut off": Incident(cut_off, "isolated"),
    "no packets from the leader": Incident(lambda c: c.network.cut_one_way(1, 3), "isolated"),
    "no packets to the leader": Incident(lambda c: c.network.cut_one_way(3, 1), "isolated"),
    "no connection from the leader": Incident(lambda c: c.refuse_connections(3, 1), "isolated"),
    "no connection to the leader": Incident(lambda c: c.refuse_connections(1, 3), "healthy", ("RaftLinkDown n1",)),
    "no connection to a follower": Incident(lambda c: c.refuse_connections(2, 3), "healthy", ("RaftLinkDown n2",)),
    "lost log": Incident(lose_log, "lost-log"),
    "stuck": Incident(withhold_entries, "stuck"),
    "refused": Incident(wipe, "rejected"),
    "full disk": Incident(lambda c: fill(c, 3, room=0), "full", (N3_DOWN, "RaftDiskFull")),
    "dead": Incident(lambda c: c.kill(3), "down", (N3_DOWN, "RaftNodeDown")),
}

each_size = pytest.mark.parametrize("voters", [3, 5])
each_load = pytest.mark.parametrize("is_busy", [False, True], ids=["idle", "busy"])


@each_load
@each_size
@pytest.mark.parametrize("incident", INCIDENTS.values(), ids=list(INCIDENTS))
def test_an_incident_shows_beside_a_healthy_namesake(
    tmp_path: Path, incident: Incident, voters: int, is_busy: bool
) -> None:
    cluster = ScrapedCluster(voters, is_busy=is_busy)
    incident.stage(cluster)
    cluster.record(INCIDENT_S)
    view = cluster.view()
    assert (view.health, view.members[2].state) == ("degraded", incident.state)
    alerts = incident.alerts if view.tolerates else (*incident.alerts, NO_SPARE)

    inputs = in_namespace("staging", healthy(voters, is_busy))
    checks = fired(cluster, [], "staging") + shown(cluster, "n1", voters, voters, "staging")
    inputs += in_namespace("prod", cluster.series())
    checks += fired(cluster, alerts, "prod") + shown(cluster, "n1", view.voters_up, voters, "prod")
    check(tmp_path, inputs, checks)


@each_load
@each_size
@pytest.mark.parametrize(
    ("fail", "alerts"),
    [(ScrapedCluster.kill, ["RaftNoLeader", "RaftNodeDown", NO_SPARE]), (cut_off, ["RaftNoLeader"])],
    ids=["dead", "cut off"],
)
def test_a_lost_quorum_shows(
    tmp_path: Path, fail: Callable[[ScrapedCluster, int], None], alerts: list[str], voters: int, is_busy: bool
) -> None:
    cluster = ScrapedCluster(voters, is_busy=is_busy)
    for node in range(voters // 2 + 1, voters + 1):
        fail(cluster, node)
    cluster.record(INCIDENT_S)
    assert cluster.view().leader is None
    inputs = cluster.series() + in_namespace("staging", healthy(voters, is_busy))
    check(tmp_path, inputs, fired(cluster, alerts) + shown(cluster, "none", 0, voters))


def test_a_dead_cluster_shows_at_the_next_scrape_and_alerts_a_minute_later(tmp_path: Path) -> None:
    cluster = ScrapedCluster(3)
    for node in cluster.nodes:
        cluster.kill(node)
    cluster.record(SCRAPE_S)
    checks = shown(cluster, "none", 0, 0)
    cluster.record(60 - SCRAPE_S)
    checks += fired(cluster, [])
    cluster.record(SCRAPE_S)
    checks += fired(cluster, ["RaftNodeDown", "RaftAllNodesDown"])
    check(tmp_path, cluster.series() + in_namespace("staging", healthy(3, False)), checks)


def test_a_dead_voter_and_a_cut_off_voter_of_five_leave_none_to_spare(tmp_path: Path) -> None:
    cluster = ScrapedCluster(5)
    cut_off(cluster)
    cluster.kill(4)
    cluster.record(INCIDENT_S)
    check_alerts(tmp_path, cluster, [N3_DOWN, "RaftMemberDown n4", "RaftNodeDown", NO_SPARE])


@pytest.mark.parametrize("name", ["cut off", "stuck", "no connection to a follower"])
def test_an_election_does_not_delay_an_alert(tmp_path: Path, name: str) -> None:
    """One scrape finds no leader."""
    cluster, incident = ScrapedCluster(3), INCIDENTS[name]
    incident.stage(cluster)
    cluster.record(150)
    cluster.run_to_scrape(before=0.5)
    cluster.kill(1)
    cluster.record(SCRAPE_S)
    checks = [expect('raftnode_role{role="leader"} == 1', cluster.second, {})]
    cluster.campaign_order = (2, 3, 1)
    cluster.restart(1)
    assert cluster.leader() == 2
    cluster.record(150 - SCRAPE_S)
    checks += fired(cluster, [])
    cluster.record(SCRAPE_S)
    alerts = incident.alerts if cluster.view().tolerates else (*incident.alerts, NO_SPARE)
    checks += fired(cluster, alerts)
    cluster.heal()
    cluster.record(SCRAPE_S)
    check(tmp_path, cluster.series(), checks + fired(cluster, [], ended=alerts) + shown(cluster, "n2", 3, 3))


def test_of_two_leaders_in_one_scrape_the_dashboard_shows_the_newer(tmp_path: Path) -> None:
    cluster = ScrapedCluster(5)
    cut_off(cluster)
    cluster.record(150)
    cluster.nodes[1].paused = True
    cluster.record(SCRAPE_S)
    checks = [expect('sum(raftnode_role{role="leader"})', cluster.second, {"{}": 2}), *shown(cluster, "n2", 3, 5)]
    cluster.nodes[1].paused = False
    cluster.nodes[1].turn()
    cluster.record(150)
    check(tmp_path, cluster.series(), checks + fired(cluster, [N3_DOWN]) + shown(cluster, "n2", 4, 5))


def restart_slowly(cluster: ScrapedCluster, node: int, down_s: int, behind_s: int) -> None:
    """Restart a node, and return as soon as it has caught up, before a scrape can see that."""
    cluster.kill(node)
    withhold_entries(cluster, node)
    cluster.record(down_s)
    cluster.restart(node)
    cluster.record(behind_s)
    assert cluster.view().voters_up == cluster.voters - 1
    cluster.heal()
    cluster.settle()


@each_size
@pytest.mark.parametrize("down_s", [0, 45])
def test_a_long_rolling_restart_fires_nothing(tmp_path: Path, voters: int, down_s: int) -> None:
    """For over five minutes, every scrape finds a voter that is not up."""
    cluster = ScrapedCluster(voters, is_busy=True)
    for node in reversed(cluster.nodes):
        restart_slowly(cluster, node, down_s, behind_s=120 - down_s)
    cluster.record(90)
    check_alerts(tmp_path, cluster, [])


@pytest.mark.parametrize(("behind_s", "alerts"), [(285, []), (INCIDENT_S, [N3_DOWN, NO_SPARE])])
def test_a_restarted_voter_has_five_minutes_to_catch_up(tmp_path: Path, behind_s: int, alerts: list[str]) -> None:
    cluster = ScrapedCluster(3, is_busy=True)
    restart_slowly(cluster, 3, 45, behind_s)
    cluster.record(90)
    check(tmp_path, cluster.series(), fired(cluster, [], ended=alerts))


def test_further_restarts_do_not_delay_the_alerts(tmp_path: Path) -> None:
    cluster = ScrapedCluster(3)
    cut_off(cluster)
    for _ in range(6):
        cluster.kill(3)
        cluster.restart(3)
        cluster.record(60)
    check_alerts(tmp_path, cluster, [N3_DOWN, NO_SPARE, "RaftMemberFlaps n3"])


@pytest.mark.parametrize("kind", ["learner", "observer"])
@pytest.mark.parametrize(("node", "alerts", "up"), [(3, [N3_DOWN, NO_SPARE], 2), (4, ["RaftMemberDown n4"], 3)])
def test_a_member_without_a_vote_alerts_but_is_not_counted(
    tmp_path: Path, kind: str, node: int, alerts: list[str], up: int
) -> None:
    cluster = ScrapedCluster(3)
    add = wire.MemberOperation(wire.MemberAction(f"add_{kind}"), 0, "n4", address_of(4))
    cluster.join(4, cluster.operator.ask(1, change(cluster.operator, add)).members, kind)
    cluster.settle()
    cut_off(cluster, node)
    cluster.record(INCIDENT_S)
    check(tmp_path, cluster.series(), fired(cluster, alerts) + shown(cluster, "n1", up, 3))


def test_a_removed_node_that_still_runs_fires_nothing(tmp_path: Path) -> None:
    cluster = ScrapedCluster(5)
    cut_off(cluster)
    cluster.record(285)
    assert isinstance(cluster.operator.ask(1, change(cluster.operator, remove(3))), wire.MembersChanged)
    cluster.record(INCIDENT_S)
    check_alerts(tmp_path, cluster, [])


@pytest.mark.parametrize(("voters", "alerts"), [(3, [NO_SPARE]), (5, [NO_SPARE, "RaftMemberDown n4"])])
def test_a_node_that_missed_its_removal_is_not_counted_as_a_spare(
    tmp_path: Path, voters: int, alerts: list[str]
) -> None:
    cluster = ScrapedCluster(voters)
    cut_off(cluster)
    assert isinstance(cluster.operator.ask(1, change(cluster.operator, remove(3))), wire.MembersChanged)
    if voters == 5:
        cut_off(cluster, 4)
    cluster.record(INCIDENT_S)
    check_alerts(tmp_path, cluster, alerts)
