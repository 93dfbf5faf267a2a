"""Replays series through the shipped rules with promtool, and checks the results of queries."""

import json
import shutil
import subprocess
from pathlib import Path
from typing import Any

import pytest
import yaml

from tests.support.paths import ROOT

MONITORING = ROOT / "examples" / "clusters" / "monitoring"
GROUPS = yaml.safe_load((MONITORING / "alerts.yml").read_text())["groups"]
RULES = [rule for group in GROUPS for rule in group["rules"]]
ALERTS = {rule["alert"]: rule for rule in RULES if "alert" in rule}
DASHBOARD = json.loads((MONITORING / "dashboard.json").read_text())
PANELS = {panel["title"]: panel for panel in DASHBOARD["panels"]}
PANEL_QUERIES = [target["expr"] for panel in DASHBOARD["panels"] for target in panel["targets"]]

needs_promtool = pytest.mark.skipif(shutil.which("promtool") is None, reason="promtool is not installed")

Series = dict[str, str]
Check = dict[str, Any]


def in_namespace(namespace: str, inputs: list[Series]) -> list[Series]:
    return [each | {"series": each["series"].replace("{", f'{{namespace="{namespace}",')} for each in inputs]


def labels(**values: str) -> str:
    """Return a set of labels, without the empty ones."""
    return "{" + ",".join(f'{name}="{value}"' for name, value in values.items() if value) + "}"


def expect(query: str, second: int, samples: dict[str, float]) -> Check:
    """Return the check that a query gives exactly these values, by their labels."""
    expected = [{"labels": name, "value": value} for name, value in samples.items()]
    return {"expr": query, "eval_time": f"{second}s", "exp_samples": expected}


def replay(
    folder: Path, rules: list[dict[str, Any]], inputs: list[Series], checks: list[Check], *, scrape: str, evaluate: str
) -> None:
    """Fail unless the checks hold. `scrape` and `evaluate` are intervals; promtool ignores the interval of a group."""
    (folder / "rules.yml").write_text(json.dumps({"groups": [{"name": "all", "rules": rules}]}))
    test = {"interval": scrape, "input_series": inputs, "promql_expr_test": checks}
    file = {"rule_files": ["rules.yml"], "evaluation_interval": evaluate, "tests": [test]}
    (folder / "test.yml").write_text(json.dumps(file))
    done = subprocess.run(
        ["promtool", "test", "rules", "test.yml"], cwd=folder, capture_output=True, text=True, check=False
    )
    assert done.returncode == 0, done.stdout + done.stderr
