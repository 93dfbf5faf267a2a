"""Runs `helm template`, and skips the test if there is no helm."""

import json
import shutil
import subprocess
from pathlib import Path

import pytest
import yaml

from tests.support.paths import ROOT

CHART = ROOT / "packaging" / "helm"
RESTORE = ("restore=raft-1.snap", "clusterId=raft@20261230T031500Z")


def helm_template(
    *values: str, options: tuple[str, ...] = (), release: str = "db", chart: Path = CHART
) -> subprocess.CompletedProcess[str]:
    if shutil.which("helm") is None:
        pytest.skip("helm is not in the PATH")
    settings = [f"--set={value}" for value in ("image.repository=raft", *values)]
    target = ["--namespace=prod", "--kubeconfig=/dev/null", "--kube-version=1.34"]
    command = ["helm", "template", release, chart, *target, *settings, *options]
    return subprocess.run(command, capture_output=True, text=True)


def render(*values: str, **how) -> dict[str, dict]:
    """Return the objects by KIND/NAME."""
    done = helm_template(*values, **how)
    assert done.returncode == 0, done.stderr
    objects = [it for it in yaml.safe_load_all(done.stdout) if it]
    named = {f"{it['kind']}/{it['metadata']['name']}": it for it in objects}
    assert len(named) == len(objects), "two objects have one name"
    return named


def render_upgrade(folder: Path, installed: dict[str, dict], *values: str) -> dict[str, dict]:
    """Return the objects of an upgrade. Fail if the chart looks up an object that is not among the `installed` ones.

    `lookup` needs Kubernetes, so a copy of the chart in `folder` reads a file instead, with the same four arguments.
    """
    chart = Path(shutil.copytree(CHART, folder / "chart"))
    versions: dict[str, dict] = {}
    for it in installed.values():
        kinds = versions.setdefault(it["apiVersion"], {})
        kinds.setdefault(it["kind"], {"prod": {}})["prod"][it["metadata"]["name"]] = it
    (chart / "installed.json").write_text(json.dumps(versions))
    for file in (chart / "templates").iterdir():
        file.write_text(file.read_text().replace('lookup "', 'index ($.Files.Get "installed.json" | fromJson) "'))
    return render(*values, chart=chart, options=("--is-upgrade",))


def template_of(workload: dict) -> dict:
    return workload["spec"].get("jobTemplate", workload)["spec"]["template"]


def pod_of(workload: dict) -> dict:
    return template_of(workload)["spec"]
