"""The metrics of real nodes and gateways fire the alerts for what only a real process can notice."""

import signal

from tests.gateway.processes import running_gateway
from tests.monitoring.promtool import needs_promtool
from tests.monitoring.stages import check_stages
from tests.support.processes import ProcessCluster, free_ports, running_cluster
from tests.support.waiting import wait_until


def scrape(cluster):
    return cluster.raftctl("metrics", "n1").stdout


def value(cluster, name):
    return next(float(line.split()[-1]) for line in scrape(cluster).splitlines() if line.startswith(name))


def test_crashes_show_in_the_metrics_and_in_doctor_but_a_clean_restart_does_not(tmp_path):
    with running_cluster(tmp_path, 1) as cluster:
        for end, has_crashed in [(cluster.kill, 1)] * 3 + [(cluster.stop, 0), (cluster.kill, 1)]:
            assert "node.crashing" not in cluster.raftctl("doctor", "-o", "name", check=False).stdout
            end("n1")
            cluster.start("n1")
            cluster.wait_leader()
            assert value(cluster, "raftnode_started_after_crash") == has_crashed
        assert "node.crashing n1" in cluster.raftctl("doctor", "-o", "name", check=False).stdout
        assert cluster.raftctl("doctor", "--check", check=False).returncode == 1


@needs_promtool
def test_invalid_settings_alert_until_they_are_corrected_and_reloaded(tmp_path):
    def reload(has_failed):
        cluster.signal("n1", signal.SIGHUP)
        wait_until(lambda: f'code="reload.failed",node="n1"}} {has_failed}' in scrape(cluster))

    with running_cluster(tmp_path, 1) as cluster:
        settings = cluster.data_dir("n1") / "node.toml"
        settings.write_text("[raft")
        invalid = scrape(cluster)
        reload(1)
        settings.write_text("[limits]\nrequest_timeout = 5000\n")
        not_reloaded = scrape(cluster)
        settings.write_text("")
        reload(0)
        stages = (invalid, ["RaftSettingsRefused"]), (not_reloaded, ["RaftSettingsRefused", "RaftNodeAtRisk"])
        check_stages(tmp_path, *stages, (scrape(cluster), []))


@needs_promtool
def test_a_node_of_a_replaced_cluster_alerts_while_it_dials_a_member(tmp_path):
    (tmp_path / "old").mkdir()
    addresses = [f"127.0.0.1:{port}" for port in free_ports(3)]
    old = ProcessCluster(tmp_path / "old", addresses=[addresses[0], addresses[2]])
    new = ProcessCluster(tmp_path, addresses=addresses[:2])
    try:
        new.start()
        new.wait_leader()
        assert value(new, "raftnode_hellos_foreign_total") == 0
        before = scrape(new)
        old.start("n2")
        wait_until(lambda: value(new, "raftnode_hellos_foreign_total"))
        old.stop("n2")
        check_stages(tmp_path, (before, []), (scrape(new), ["RaftStrayNode"]), (scrape(new), []))
    finally:
        old.kill()
        new.kill()


@needs_promtool
def test_the_gateway_of_a_removed_node_alerts(tmp_path):
    def scrape_gateway():
        return f"raftnode_gateway_node_removed {gateway.metric('node_removed')}\n"

    with running_cluster(tmp_path) as cluster, running_gateway(tmp_path, cluster.endpoints[2]) as gateway:
        before = scrape_gateway()
        cluster.raftctl("member", "remove", "n3", "--yes")
        wait_until(lambda: gateway.metric("node_removed"))
        check_stages(tmp_path, (before, []), (scrape_gateway(), ["RaftChangeUnfinished"]))
