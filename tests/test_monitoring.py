"""examples/clusters/monitoring: what Prometheus and Grafana are given fits what the nodes export."""

import json
import re
import shutil
import subprocess

import pytest

from raftnode.metrics import describe
from tests.support.paths import ROOT

MONITORING = ROOT / "examples" / "clusters" / "monitoring"
PROMTOOL = shutil.which("promtool")


def test_the_dashboard_and_the_alerts_ask_only_for_metrics_that_exist() -> None:
    panels = json.loads((MONITORING / "dashboard.json").read_text())["panels"]
    queries = [target["expr"] for panel in panels for target in panel["targets"]]
    queries += re.findall(r"expr: (.*?)\n      [ a-z]{4}", (MONITORING / "alerts.yml").read_text(), re.DOTALL)
    asked = {name for query in queries for name in re.findall(r"\braftnode_\w+", query)}
    exported = {name for name, _ in describe()}
    assert len(queries) > 20
    assert {name.removesuffix("_bucket") for name in asked} <= exported


@pytest.mark.skipif(PROMTOOL is None, reason="promtool is not installed")
def test_promtool_accepts_the_rules_and_the_configuration() -> None:
    assert PROMTOOL is not None
    subprocess.run([PROMTOOL, "check", "config", str(MONITORING / "prometheus.yml")], check=True, capture_output=True)
