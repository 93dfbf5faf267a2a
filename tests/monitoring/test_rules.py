"""examples/clusters/monitoring: what Prometheus and Grafana are given fits what the nodes and gateways export."""

import re
import subprocess
from collections import defaultdict
from pathlib import Path
from unittest.mock import MagicMock

import pytest

from raftnode.gateway.server import Server
from raftnode.gateway.tls import GatewayTls
from raftnode.metrics import GAUGES, NodeFigures, NodeMetrics, describe
from raftnode.wire.details import NodeDetails
from raftnode.wire.gateway import TLS_METRIC
from raftnode.wire.limits import RECENT_S, Limit
from tests.monitoring.promtool import (
    ALERTS,
    DASHBOARD,
    GROUPS,
    MONITORING,
    PANEL_QUERIES,
    PANELS,
    RULES,
    Series,
    expect,
    in_namespace,
    labels,
    needs_promtool,
    replay,
)
from tests.support.certificates import authority
from tests.support.fake_node import make_status


def test_a_gateway_names_its_cluster_beside_its_copy_of_access(tmp_path: Path) -> None:
    own = authority().issue(tmp_path / "gateway", "raft://test/client/n1-gateway?role=writer")
    gateway = Server(MagicMock(), GatewayTls(own, MagicMock()), MagicMock())
    ((sample,),) = (family.samples for family in gateway.collect() if family.name == TLS_METRIC)
    assert (sample.labels["cluster"], sample.labels["access"]) == ("test", "")


def test_the_dashboard_and_the_alerts_ask_only_for_metrics_that_exist() -> None:
    queries = PANEL_QUERIES + [rule["expr"] for rule in RULES]
    asked = {name for query in queries for name in re.findall(r"\braftnode_\w+", query)}
    exported = {name for name, _ in describe()}
    gateway = Server(MagicMock(), MagicMock(), MagicMock())
    exported |= {sample.name for family in gateway.collect() for sample in family.samples}
    assert len(queries) > 20
    assert {name.removesuffix("_bucket") for name in asked} <= exported


def test_each_panel_shows_one_cluster_of_one_namespace() -> None:
    for query in PANEL_QUERIES:
        assert query.count("raftnode_") == query.count('{cluster="$cluster",namespace="$namespace"'), query
    variables = {variable["name"]: variable["query"] for variable in DASHBOARD["templating"]["list"]}
    # For a cluster without that label, the variable must be empty, also if other clusters have the label.
    assert variables["namespace"] == 'label_values(raftnode_term{cluster="$cluster"}, namespace)'


def test_the_top_panels_show_the_present_and_name_the_leader() -> None:
    """With a range query, Grafana shows the last sample of each series, however old it is."""
    targets = [target for panel in PANELS.values() if panel["type"] == "stat" for target in panel["targets"]]
    assert {(target.get("instant"), target.get("range")) for target in targets} == {(True, False)}
    leader = PANELS["Leader"]
    assert (leader["options"]["textMode"], leader["targets"][0]["legendFormat"]) == ("name", "{{node}}")


@needs_promtool
def test_promtool_accepts_the_rules_and_the_configuration() -> None:
    subprocess.run(["promtool", "check", "config", str(MONITORING / "prometheus.yml")], check=True, capture_output=True)


@pytest.mark.parametrize(("year", "expected"), [(1970, 0.0), (1971, None)])
def test_a_backup_in_the_future_has_no_time_that_could_silence_the_alert(year: int, expected: float | None) -> None:
    ((_, _, read),) = (gauge for gauge in GAUGES if gauge.name == "raftnode_backup_time_seconds")
    assert read(MagicMock(), NodeDetails(clock_ms=1000, backup_at=f"{year}-01-01T00:00:00.000Z")) == expected


def series(name: str, values: str, label: str = "") -> Series:
    return {"series": f'{name}{{cluster="c",job="raft",{label}}}', "values": values}


def gateway_series(name: str, values: str, label: str = "") -> Series:
    return {"series": f'{name}{{job="raft-gateway",{label}}}', "values": values}


def shared_access(node: str, gateway: str, tokens: str = "t") -> list[Series]:
    """Return the series of a node and a gateway with these digests of revocations. The files always differ."""
    return [
        series("raftnode_tls_info", "1x1700", f'access="a",revocations="{node}",tokens="t"'),
        gateway_series(
            "raftnode_gateway_tls_info", "1x1700", f'access="",revocations="{gateway}",tokens="{tokens}",cluster="c"'
        ),
    ]


HEALTHY = [
    *(series(name, "1x1700") for name in ("up", "raftnode_has_leader", "raftnode_gateways", "raftnode_data_bytes")),
    *(gateway_series(name, "1x1700") for name in ("up", "raftnode_gateway_healthy")),
    *(series(f"raftnode_{name}", "0x1700") for name in ("storage_full", "damaged_files", "snapshot_failed")),
    *(series(f"raftnode_{name}_bytes", "100x1700") for name in ("quota", "disk", "disk_free")),
    *(series(f"raftnode_{name}_seconds", "0+60x1700") for name in ("clock", "backup_time")),
    *(series("raftnode_fsync_seconds_bucket", "0+9999x1700", f'le="{le}"') for le in (0.01, 1, "+Inf")),
    series("raftnode_member_lag_entries", "0x1700"),
    series("raftnode_elections_won_total", "0 1x1700"),
    series("raftnode_certificate_end_time_seconds", f"{365 * 86400}x1700"),
    gateway_series("raftnode_gateway_client_end_time_seconds", f"{20 * 86400}x1700"),
    *shared_access("old", "old"),
]
"""A cluster for which no alert fires."""

TIMINGS = [
    # The chart is installed twice in one namespace.
    ("RaftAllNodesDown", 60, [series("up", "0x9", 'statefulset="a"'), series("up", "1x9", 'statefulset="b"')]),
    ("RaftGatewayDown", 60, [gateway_series("up", "0x9")]),
    ("RaftGatewayDown", 120, [gateway_series("raftnode_gateway_healthy", "1 0x9")]),
    ("RaftGatewayMissing", 300, [series("raftnode_gateways", "1x9")]),
    (
        "RaftGatewayMissing",
        360,
        [series("raftnode_gateways", "1 2x9"), gateway_series("raftnode_gateway_healthy", "1x9")],
    ),
    ("RaftGatewayClientEnds", 65, [gateway_series("raftnode_gateway_client_end_time_seconds", f"{14 * 86400 + 60}x9")]),
    ("RaftNoLeader", 10, [series("raftnode_has_leader", "0x9")]),
    ("RaftDiskFull", 60, [series("raftnode_storage_full", "0 1")]),
    ("RaftDamagedFiles", 60, [series("raftnode_damaged_files", "0 1")]),
    ("RaftSnapshotsFail", 120, [series("raftnode_snapshot_failed", "0 1x9")]),
    ("RaftQuotaNearlyFull", 120, [series("raftnode_data_bytes", "79 80x9"), series("raftnode_quota_bytes", "100x9")]),
    ("RaftQuotaExceeded", 60, [series("raftnode_data_bytes", "99 100"), series("raftnode_quota_bytes", "100x9")]),
    # rate() needs two samples.
    ("RaftSlowDisk", 360, [series("raftnode_fsync_seconds_bucket", "0+9x9", f'le="{le}"') for le in (1, "+Inf")]),
    ("RaftMemberLags", 300, [series("raftnode_member_lag_entries", "10001x9")]),
    ("RaftDiskNearlyFull", 300, [series("raftnode_disk_free_bytes", "9x9"), series("raftnode_disk_bytes", "100x9")]),
    ("RaftClockDiffers", 300, [series("raftnode_clock_seconds", "6+60x9")]),
    (
        "RaftLeadershipFlaps",
        720,
        [
            series("raftnode_elections_won_total", "0 0 0 1 1 1 2 2 2 3 3 3 4 4"),
            series("raftnode_elections_transfer_total", "0x13"),
        ],
    ),
    ("RaftCertificateEnds", 65, [series("raftnode_certificate_end_time_seconds", f"{14 * 86400 + 60}x9")]),
    (
        "RaftAccessDiffers",
        360,
        [series("raftnode_tls_info", "1x9", f'node="{node}",revocations="new"') for node in ("n1", "n2")]
        + [series("raftnode_tls_info", "_ 1x9", 'node="n3",revocations="old"')],
    ),
    ("RaftAccessDiffers", 300, shared_access("new", "old")),
    ("RaftAccessDiffers", 300, shared_access("new", "new", tokens="other")),
    ("RaftAccessDiffers", 300, shared_access("new", "", tokens="")),
    # The gateway has missed the first revocation, and another cluster has had none.
    (
        "RaftAccessDiffers",
        300,
        [
            *shared_access("new", "none"),
            {"series": 'raftnode_tls_info{cluster="other",revocations="none"}', "values": "1x9"},
        ],
    ),
    ("RaftCertificateEnds", 65, [series("raftnode_authority_end_time_seconds", f"{30 * 86400 + 60}x9")]),
    ("RaftClientEnds", 65, [series("raftnode_client_end_time_seconds", f"{14 * 86400 + 60}x9")]),
    ("RaftMemberLags", 300, [series("raftnode_commit_index", "10002x9"), series("raftnode_applied_index", "1x9")]),
    ("RaftSettingsRefused", 360, [series("raftnode_finding", "0 1x9", 'code="reload.failed"')]),
    ("RaftNodeAtRisk", 360, [series("raftnode_finding", "0 1x9", 'code="quota.too-high"')]),
    ("RaftChangeUnfinished", 360, [series("raftnode_finding", "0 1x9", 'code="member.joining"')]),
    ("RaftBackupFails", 360, [series("raftnode_finding", "0 1 stale 1x9", 'code="backup.failed"')]),
    ("RaftStrayNode", 300, [series("raftnode_role", "1x9", f'role="leader",instance="{each}"') for each in "ab"]),
    # The node that served the backup stops after an hour.
    ("RaftBackupOld", 26 * 3600 + 60, [series("raftnode_backup_time_seconds", "0x60")]),
    ("RaftNoBackup", 26 * 3600, [series("raftnode_has_leader", "1x1700")]),
]
"""An alert, the second at which it fires, and its series, with one sample a minute."""


def check_alert(folder: Path, alert: str, inputs: list[Series], firing: dict[int, list[str]]) -> None:
    """Check in which namespaces an alert fires at each of some seconds. "" stands for an alert without that label."""
    ((group, rule),) = ((group, rule) for group in GROUPS for rule in group["rules"] if rule.get("alert") == alert)
    query = 'count by (namespace) (ALERTS{alertstate="firing"})'
    checks = [expect(query, second, {labels(namespace=name): 1 for name in names}) for second, names in firing.items()]
    replay(folder, [rule], inputs, checks, scrape="1m", evaluate=group["interval"])


@pytest.mark.parametrize("alert", ALERTS)
def test_an_alert_ends_with_a_command_or_a_section_of_the_manual(alert: str) -> None:
    """The tests of the documents check that the section exists."""
    advice = r"(run raftctl (doctor|events explain --since 1h)|see [A-Z ]+ in raft-operations\(7\))\.$"
    assert re.search(advice, ALERTS[alert]["annotations"]["summary"])


def test_every_alert_has_a_timing() -> None:
    with_real_metrics = {
        "RaftClientsRefused",
        "RaftNodeDown",
        "RaftMemberDown",
        "RaftLinkDown",
        "RaftToleratesNoFailure",
        "RaftMemberFlaps",
        "RaftNotScraped",
    }
    assert set(ALERTS) == {timing[0] for timing in TIMINGS} | with_real_metrics


@pytest.mark.long
@needs_promtool
@pytest.mark.parametrize("namespace", ["", "prod"], ids=["alone", "beside a namesake"])
@pytest.mark.parametrize(("alert", "second", "inputs"), TIMINGS, ids=[timing[0] for timing in TIMINGS])
def test_an_alert_fires_on_time(tmp_path: Path, alert: str, second: int, inputs: list[Series], namespace: str) -> None:
    if namespace:
        inputs = in_namespace(namespace, inputs) + in_namespace("staging", HEALTHY)
    check_alert(tmp_path, alert, inputs, {second - 1: [], second: [namespace]})


@needs_promtool
def test_copies_of_access_are_compared_only_within_a_cluster(tmp_path: Path) -> None:
    inputs = [
        *shared_access("a", "a"),
        {"series": 'raftnode_tls_info{cluster="other",revocations="b"}', "values": "1x9"},
        *in_namespace("same-revocations", shared_access("new", "new")),
        *in_namespace("nodes-down", [gateway_series("raftnode_gateway_tls_info", "1x9", 'cluster="c"')]),
    ]
    check_alert(tmp_path, "RaftAccessDiffers", inputs, {480: []})


@needs_promtool
def test_the_former_series_of_a_relabeled_leader_is_not_a_second_leader(tmp_path: Path) -> None:
    """After a restart, Prometheus returns that series for five more minutes."""
    inputs = [series("raftnode_role", values, f'role="leader",instance="{values}"') for values in ("1", "1x9")]
    check_alert(tmp_path, "RaftStrayNode", inputs, {300: []})


def backup_node(namespace: str, instance: str, up: str, backup: str) -> list[Series]:
    """Return the series of a target with these values of `up` and of the backup's time."""
    target = f'instance="{instance}"' + (f',namespace="{namespace}"' if namespace else "")
    return [series("up", up, target), series("raftnode_backup_time_seconds", backup, f'node="n1",{target}')]


@pytest.mark.long
@needs_promtool
@pytest.mark.parametrize("former", ["", "former"])
@pytest.mark.parametrize(("next_backup", "firing"), [(86400, []), (0, ["prod"])])
def test_after_a_change_of_the_namespace_only_the_new_one_can_have_an_old_backup(
    tmp_path: Path, former: str, next_backup: int, firing: list[str]
) -> None:
    before = backup_node(former, "a", "1x600", "0x600")
    after = backup_node("prod", "a", "_x600 1x1100", f"_x600 0x840 {next_backup}x260")
    check_alert(tmp_path, "RaftBackupOld", before + after, {27 * 3600: firing})


@pytest.mark.long
@needs_promtool
@pytest.mark.parametrize("namespace", ["", "prod"])
@pytest.mark.parametrize(
    ("instance", "up", "other_node"),
    [("b", "1x600", "1x600"), ("a", "1x600 0x1100", "1x600"), ("a", "1x600", "1x1700")],
    ids=["no longer scraped", "down, with the same address", "staging has taken over an address"],
)
def test_the_backups_of_a_namesake_do_not_hide_an_old_backup(
    tmp_path: Path, namespace: str, instance: str, up: str, other_node: str
) -> None:
    inputs = [
        *backup_node(namespace, "a", up, "0x600"),
        series("raftnode_has_leader", other_node, f'namespace="{namespace}"' if namespace else ""),
        *backup_node("staging", instance, "_x600 1x1100", "_x600 36000+60x1100"),
    ]
    check_alert(tmp_path, "RaftBackupOld", inputs, {27 * 3600: [namespace]})


@needs_promtool
def test_a_gateway_counts_only_in_the_namespace_of_its_nodes(tmp_path: Path) -> None:
    """A gateway in a namespace without nodes may belong to any cluster."""
    inputs = in_namespace("prod", [series("raftnode_gateways", "1x9")])
    inputs += in_namespace("apps", [gateway_series("raftnode_gateway_healthy", "1x9")])
    check_alert(tmp_path, "RaftGatewayMissing", inputs, {300: ["prod"]})


@needs_promtool
@pytest.mark.parametrize("job", ["raft", "raft-gateway"])
def test_one_refusal_alerts_for_ten_minutes_with_its_server_and_limit(tmp_path: Path, job: str) -> None:
    gateway = Server(MagicMock(), MagicMock(), MagicMock())
    counter = gateway._refusals
    values = defaultdict(list)
    for minute in range(14):
        if minute == 2:
            counter.count(Limit.CONNECTIONS)
        node = NodeMetrics([NodeFigures(make_status(1, []), NodeDetails(refusals=counter.report()))])
        for family in (node if job == "raft" else gateway).collect():
            if "refusals" in family.name:
                for sample in family.samples:
                    values[sample.name + labels(job=job, instance="a", **sample.labels)].append(str(sample.value))
    inputs = [{"series": name, "values": " ".join(samples)} for name, samples in values.items()]
    inputs.append(series("up", "1x14"))
    query = 'count by (alertname, instance, limit) (ALERTS{alertstate="firing"})'
    alert = {labels(alertname="RaftClientsRefused", instance="a", limit="connections"): 1}
    # The refusal came between the scrapes at 60 s and 120 s.
    firing = {60: {}, 120: alert, RECENT_S: alert, 120 + RECENT_S: {}}
    checks = [expect(query, second, samples) for second, samples in firing.items()]
    replay(tmp_path, RULES, inputs, checks, scrape="1m", evaluate="1m")
