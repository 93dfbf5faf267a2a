"""examples/clusters/monitoring: what Prometheus and Grafana are given fits what the nodes and gateways export."""

import json
import re
import shutil
import subprocess
from pathlib import Path
from unittest.mock import MagicMock

import pytest
import yaml

from raftnode.gateway.server import Server
from raftnode.metrics import GAUGES, describe
from raftnode.wire.details import NodeDetails
from tests.support.paths import ROOT

MONITORING = ROOT / "examples" / "clusters" / "monitoring"
PROMTOOL = shutil.which("promtool")


def test_the_dashboard_and_the_alerts_ask_only_for_metrics_that_exist() -> None:
    panels = json.loads((MONITORING / "dashboard.json").read_text())["panels"]
    queries = [target["expr"] for panel in panels for target in panel["targets"]]
    queries += re.findall(r"expr: (.*?)\n      [ a-z]{4}", (MONITORING / "alerts.yml").read_text(), re.DOTALL)
    asked = {name for query in queries for name in re.findall(r"\braftnode_\w+", query)}
    exported = {name for name, _ in describe()}
    gateway = Server(MagicMock(), MagicMock(), MagicMock())
    exported |= {sample.name for family in gateway.collect() for sample in family.samples}
    assert len(queries) > 20
    assert {name.removesuffix("_bucket") for name in asked} <= exported


@pytest.mark.skipif(PROMTOOL is None, reason="promtool is not installed")
def test_promtool_accepts_the_rules_and_the_configuration() -> None:
    assert PROMTOOL is not None
    subprocess.run([PROMTOOL, "check", "config", str(MONITORING / "prometheus.yml")], check=True, capture_output=True)


@pytest.mark.parametrize(("year", "expected"), [(1970, 0.0), (1971, None)])
def test_a_backup_in_the_future_has_no_time_that_could_silence_the_alert(year: int, expected: float | None) -> None:
    ((_, _, read),) = (gauge for gauge in GAUGES if gauge.name == "raftnode_backup_time_seconds")
    assert read(MagicMock(), NodeDetails(clock_ms=1000, backup_at=f"{year}-01-01T00:00:00.000Z")) == expected


def series(name: str, values: str, label: str = "") -> dict[str, str]:
    return {"series": f'{name}{{cluster="c",job="raft",{label}}}', "values": values}


TIMINGS = [
    ("RaftNodeDown", 60, [series("up", "0x9")]),
    ("RaftAllNodesDown", 60, [series("up", "0x9")]),
    ("RaftGatewayDown", 60, [{"series": 'up{job="raft-gateway"}', "values": "0x9"}]),
    ("RaftGatewayDown", 120, [series("raftnode_gateway_healthy", "1 0x9")]),
    ("RaftGatewayMissing", 300, [series("raftnode_gateways", "1x9")]),
    ("RaftGatewayMissing", 360, [series("raftnode_gateways", "1 2x9"), series("raftnode_gateway_healthy", "1x9")]),
    ("RaftGatewayClientEnds", 65, [series("raftnode_gateway_client_end_time_seconds", f"{14 * 86400 + 60}x9")]),
    ("RaftNoLeader", 10, [series("raftnode_has_leader", "0x9")]),
    (
        "RaftToleratesNoFailure",
        300,
        [series("raftnode_role", "1x9", f'role="{role}"') for role in ("leader", "follower")]
        + [series("raftnode_voters", "3x9")],
    ),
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
    ("RaftLeadershipFlaps", 720, [series("raftnode_elections_won_total", "0 0 0 1 1 1 2 2 2 3 3 3 4 4")]),
    ("RaftCertificateEnds", 65, [series("raftnode_certificate_end_time_seconds", f"{14 * 86400 + 60}x9")]),
    (
        "RaftAccessDiffers",
        360,
        [series("raftnode_tls_info", "1x9", f'node="{node}",access="new"') for node in ("n1", "n2")]
        + [series("raftnode_tls_info", "_ 1x9", 'node="n3",access="none"')],
    ),
    # The node that served the backup stops after an hour.
    ("RaftBackupOld", 26 * 3600 + 60, [series("raftnode_backup_time_seconds", "0x60")]),
    ("RaftNoBackup", 26 * 3600, [series("raftnode_has_leader", "1x1700")]),
]
"""An alert, the second at which it fires, and its series, with one sample a minute."""


@pytest.mark.skipif(PROMTOOL is None, reason="promtool is not installed")
@pytest.mark.parametrize(("alert", "second", "inputs"), TIMINGS, ids=[timing[0] for timing in TIMINGS])
def test_an_alert_fires_on_time(tmp_path: Path, alert: str, second: int, inputs: list[dict[str, str]]) -> None:
    """promtool ignores the interval of a group, so the test passes it on. Prometheus's default is a minute."""
    assert PROMTOOL is not None
    groups = yaml.safe_load((MONITORING / "alerts.yml").read_text())["groups"]
    ((group, rule),) = ((group, rule) for group in groups for rule in group["rules"] if rule["alert"] == alert)
    (tmp_path / "rule.yml").write_text(json.dumps({"groups": [{"name": "one", "rules": [rule]}]}))
    firing = f'count(ALERTS{{alertname="{alert}",alertstate="firing"}})'
    checks = [
        {"expr": firing, "eval_time": f"{second - 1}s", "exp_samples": []},
        {"expr": firing, "eval_time": f"{second}s", "exp_samples": [{"labels": "{}", "value": 1}]},
    ]
    test = {"interval": "1m", "input_series": inputs, "promql_expr_test": checks}
    file = {"rule_files": ["rule.yml"], "evaluation_interval": group.get("interval", "1m"), "tests": [test]}
    (tmp_path / "test.yml").write_text(json.dumps(file))
    subprocess.run([PROMTOOL, "test", "rules", "test.yml"], cwd=tmp_path, check=True)
