"""The values with which a platform team fits the chart to its Kubernetes. The tests are skipped without helm."""

import json
import re
import shutil
from pathlib import Path

import pytest
import yaml

from tests.helm.rendering import CHART, RESTORE, helm_template, pod_of, render, template_of
from tests.support.paths import ROOT

EVERYTHING = (*RESTORE, "gateway.enabled=true", "podMonitor.enabled=true")
ALERTS = ROOT / "examples/clusters/monitoring/alerts.yml"
IDS = ("runAsUser", "runAsGroup", "fsGroup")


def as_options(**values: object) -> tuple[str, ...]:
    return tuple(f"--set-json={name}={json.dumps(value)}" for name, value in values.items())


def templates(**values: object) -> dict[str, dict]:
    """Return the template of each pod, by its workload."""
    objects = render(*EVERYTHING, options=as_options(**values))
    found = {name: template_of(it) for name, it in objects.items() if it["kind"] in ("StatefulSet", "Job", "CronJob")}
    assert len(found) == 8
    return found


def parent_chart(folder: Path, **subcharts: dict) -> Path:
    shutil.copytree(CHART, folder / "charts" / "raft")
    dependencies = [{"name": "raft", "version": "*", "alias": alias} for alias in subcharts]
    chart = {"apiVersion": "v2", "name": "parent", "version": "1.0.0", "dependencies": dependencies}
    (folder / "Chart.yaml").write_text(yaml.dump(chart))
    values = {alias: {"image": {"repository": "raft"}} | own for alias, own in subcharts.items()}
    (folder / "values.yaml").write_text(yaml.dump(values | {"global": {"region": "north"}}))
    return folder


@pytest.mark.parametrize(
    ("name", "value", "is_for_jobs"),
    [
        ("nodeSelector", {"disk": "no"}, True),
        ("tolerations", [{"key": "raft", "operator": "Exists", "tolerationSeconds": 3_000_000}], True),
        ("serviceAccountName", "on", True),
        ("priorityClassName", "off", False),
        ("topologySpreadConstraints", [{"maxSkew": 1, "topologyKey": "rack"}], False),
        ("affinity", {"podAntiAffinity": {}}, False),
    ],
)
def test_a_value_reaches_the_pods_unchanged(name: str, value: object, is_for_jobs: bool) -> None:
    pods = templates(**{name: value})
    assert pods.pop("StatefulSet/db")["spec"][name] == value
    assert [pod["spec"].get(name) for pod in pods.values()] == [value if is_for_jobs else None] * 7


def test_an_affinity_for_hosts_still_keeps_the_nodes_apart() -> None:
    own = {"nodeAffinity": {"preferredDuringSchedulingIgnoredDuringExecution": []}}
    default = templates()["StatefulSet/db"]["spec"]["affinity"]
    assert templates(affinity=own)["StatefulSet/db"]["spec"]["affinity"] == default | own


@pytest.mark.parametrize(("value", "field"), [("podLabels", "labels"), ("podAnnotations", "annotations")])
def test_metadata_is_added_to_every_pod_and_to_no_selector(value: str, field: str) -> None:
    own = {"mesh.example.org/inject": "true", "note": "{{ text }}"}
    defaults = templates().values()
    assert [pod["metadata"][field] for pod in templates(**{value: own}).values()] == [
        pod["metadata"].get(field, {}) | own for pod in defaults
    ]
    before, after = render(*EVERYTHING), render(*EVERYTHING, options=as_options(**{value: own}))
    for kind in ("StatefulSet", "Service", "PodDisruptionBudget", "PodMonitor"):
        assert before[f"{kind}/db"]["spec"]["selector"] == after[f"{kind}/db"]["spec"]["selector"]


@pytest.mark.parametrize(
    ("value", "key"),
    [
        *(("podLabels", f"app.kubernetes.io/{key}") for key in ("name", "instance", "component")),
        ("podAnnotations", "checksum/config"),
    ],
)
def test_a_key_of_the_chart_is_refused(value: str, key: str) -> None:
    assert f"{value} cannot change {key}" in helm_template(options=as_options(**{value: {key: "mine"}})).stderr


def test_the_fixed_ids_can_be_removed_also_by_a_parent_chart(tmp_path: Path) -> None:
    rest = {"runAsNonRoot", "fsGroupChangePolicy", "seccompProfile"}
    for pod in templates(podSecurityContext=dict.fromkeys(IDS)).values():
        assert pod["spec"]["securityContext"].keys() == rest
    objects = render(chart=parent_chart(tmp_path, a={"podSecurityContext": dict.fromkeys(IDS, "")}))
    assert pod_of(objects["StatefulSet/db"])["securityContext"].keys() == rest
    assert pod_of(render("podSecurityContext.fsGroup=0")["StatefulSet/db"])["securityContext"]["fsGroup"] == 0
    assert pod_of(render("podSecurityContext=null")["StatefulSet/db"])["securityContext"] == {}


def test_the_values_of_the_first_chart_render_the_defaults(tmp_path: Path) -> None:
    """`helm upgrade --reuse-values` replaces the chart's values by those of the installed chart."""
    chart = Path(shutil.copytree(CHART, tmp_path / "chart"))
    first = "image replicas storage resources nodeToml clusterId clusterDomain tls gateway backups restore"
    values = yaml.safe_load((CHART / "values.yaml").read_text())
    (chart / "values.yaml").write_text(yaml.dump({name: values[name] for name in first.split()}))
    assert [it["spec"] for it in render(chart=chart).values() if "spec" in it] == [
        it["spec"] for it in render().values() if "spec" in it
    ]


def advising(release: str, objects: dict[str, dict]) -> dict[str, dict]:
    """Return the objects with another release in RAFTCTL_HELM, because `helm upgrade` needs its real name."""
    for it in objects.values():
        if it["kind"] == "StatefulSet":
            (variable,) = [each for each in pod_of(it)["containers"][0]["env"] if each["name"] == "RAFTCTL_HELM"]
            variable["value"] = f"prod/{release}/{it['metadata']['name']}"
    return objects


def test_an_override_replaces_the_name_of_the_release_everywhere() -> None:
    assert render(*EVERYTHING, "fullnameOverride=db", release="x" * 53) == advising("x" * 53, render(*EVERYTHING))


def test_two_subcharts_share_no_name_and_no_selector_and_a_third_is_off(tmp_path: Path) -> None:
    off = {"enabled": False, "podMonitor": {"enabled": True}, "extraObjects": ["kind: Secret"], "restore": "a.snap"}
    chart = parent_chart(tmp_path, a={"fullnameOverride": "locks"}, b={"fullnameOverride": "flags"}, c=off)
    assert render(chart=chart) == advising("db", render(release="locks") | render(release="flags"))


def test_the_longest_name_fits_into_a_label_and_a_longer_one_is_refused() -> None:
    assert max(len(it["metadata"]["name"]) for it in render(*EVERYTHING, release="x" * 39).values()) <= 63
    for refused in (helm_template(release="x" * 40), helm_template(f"fullnameOverride={'x' * 40}")):
        assert "over 39 characters" in refused.stderr


@pytest.mark.parametrize("name", ["on", "no", "null", "2026-12"])
def test_a_name_stays_text(name: str) -> None:
    def as_text(release: str) -> str:
        objects = render(*EVERYTHING, release=release)
        return re.sub(r"first-\w+", "first", json.dumps(list(objects.values())))

    assert as_text(name) == as_text("placeholder").replace("placeholder", name)


def test_the_monitor_scrapes_the_ports_as_the_jobs_that_the_alerts_use() -> None:
    assert "PodMonitor/db" not in render()
    objects = render(*EVERYTHING, "podMonitor.labels.release=prometheus")
    monitor = objects["PodMonitor/db"]
    assert monitor["metadata"]["labels"]["release"] == "prometheus"
    assert monitor["spec"]["selector"] == objects["StatefulSet/db"]["spec"]["selector"]
    node, gateway = endpoints = monitor["spec"]["podMetricsEndpoints"]
    assert {"action": "replace", "targetLabel": "statefulset", "replacement": "db"} in node["relabelings"]
    assert {it["relabelings"][0]["replacement"] for it in endpoints} == set(
        re.findall(r'job="(.+?)"', ALERTS.read_text())
    )
    assert (node["port"], gateway["port"], gateway["scheme"]) == ("http", "etcd", "https")
    assert gateway["tlsConfig"]["serverName"] == "db-0.db.prod.svc.cluster.local"
    assert node["interval"] == gateway["interval"] == "5s"
    assert "scheme" not in json.dumps(render(*EVERYTHING, "tls.enabled=false")["PodMonitor/db"])


def test_an_extra_object_stays_as_it_is_and_a_string_is_a_template() -> None:
    rule = {"apiVersion": "v1", "kind": "PrometheusRule", "metadata": {"name": "alerts"}}
    rule["spec"] = yaml.safe_load(ALERTS.read_text())
    text = 'apiVersion: v1\nkind: ServiceAccount\nmetadata: {name: "{{ .Release.Name }}-pods"}'
    objects = render(options=as_options(extraObjects=[rule, text]))
    assert objects["PrometheusRule/alerts"] == rule
    assert "ServiceAccount/db-pods" in objects


def test_an_old_kubernetes_is_refused_and_a_clouds_version_is_not() -> None:
    assert "kubeVersion" in helm_template(options=("--kube-version=1.22.0",)).stderr
    assert "StatefulSet/db" in render(options=("--kube-version=v1.34.1-gke.2",))
