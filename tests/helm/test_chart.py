"""What the chart renders. The tests that call helm are skipped without it."""

import json
import shutil
import subprocess
import tomllib
from pathlib import Path

import pytest
import yaml

from raftnode import __version__
from raftnode.config.cluster_file import ClusterFile
from raftnode.config.settings import NodeSettings
from tests.support.paths import ROOT
from tests.test_documents import check_command

CHART = ROOT / "packaging" / "helm"
RESTORE = ("restore=raft-1.snap", "clusterId=raft@20261230T031500Z")


def helm_template(*values: str, options: tuple[str, ...] = ()) -> subprocess.CompletedProcess[str]:
    if shutil.which("helm") is None:
        pytest.skip("helm is not in the PATH")
    settings = [f"--set={value}" for value in ("image.repository=raft", *values)]
    command = ["helm", "template", "db", CHART, "--namespace=prod", "--kubeconfig=/dev/null", *settings, *options]
    return subprocess.run(command, capture_output=True, text=True)


def render(*values: str, options: tuple[str, ...] = ()) -> dict[str, dict]:
    """Return the objects by KIND/NAME."""
    done = helm_template(*values, options=options)
    assert done.returncode == 0, done.stderr
    return {f"{it['kind']}/{it['metadata']['name']}": it for it in yaml.safe_load_all(done.stdout) if it}


def pod_of(workload: dict) -> dict:
    return workload["spec"].get("jobTemplate", workload)["spec"]["template"]["spec"]


def settings_of(objects: dict[str, dict], path: Path) -> NodeSettings:
    (path / "node.toml").write_text(objects["ConfigMap/db"]["data"]["node.toml"])
    return NodeSettings.load(path / "node.toml")


def test_the_chart_has_the_version_of_the_programs() -> None:
    chart = yaml.safe_load((CHART / "Chart.yaml").read_text())
    assert chart["version"] == chart["appVersion"] == __version__


def test_the_schema_knows_each_value() -> None:
    schema = json.loads((CHART / "values.schema.json").read_text())
    assert schema["properties"].keys() - {"global"} == yaml.safe_load((CHART / "values.yaml").read_text()).keys()


@pytest.mark.parametrize(
    "value", ["replicas=2", "replicas=8", "replica=5", "tls.enabled=no", "tls=null", "image.repository=", RESTORE[0]]
)
def test_a_wrong_value_is_refused_by_name(value: str) -> None:
    done = helm_template(value)
    assert done.returncode != 0
    assert value.partition("=")[0].partition(".")[0] in done.stderr


def test_every_container_runs_one_command_of_the_programs_and_nothing_at_its_end() -> None:
    objects = render("gateway.enabled=true", *RESTORE).values()
    pods = [pod_of(it) for it in objects if it["kind"] in ("StatefulSet", "Job", "CronJob")]
    containers = [container for pod in pods for container in (*pod["containers"], *pod.get("initContainers", ()))]
    assert {container["name"] for container in containers} == {"node", "gateway", "backup", "wait", "remove", "restore"}
    for container in containers:
        program, *arguments = container["command"]
        assert program in ("raftnode", "raftctl")
        check_command(program, arguments)
        assert "lifecycle" not in container


def test_the_cluster_file_lists_each_pod_and_has_only_a_given_id(tmp_path: Path) -> None:
    def load(*values: str) -> ClusterFile:
        (tmp_path / "cluster.toml").write_text(render(*values)["ConfigMap/db"]["data"]["cluster.toml"])
        return ClusterFile.load(tmp_path / "cluster.toml")

    file = load("replicas=4")
    assert [(node.name, node.address) for node in file.voters] == [
        (f"db-{n}", f"db-{n}.db.prod.svc.cluster.local:7001") for n in range(4)
    ]
    assert (file.name, file.given_id) == ("db", "")
    assert load('clusterId=a"<b').given_id == 'a"<b'


def test_plain_text_needs_its_value_and_leaves_room_for_the_operators_settings(tmp_path: Path) -> None:
    own = 'nodeToml=[tls]\npeer_grace = "1h"'
    objects = render(own, "gateway.enabled=true")
    assert settings_of(objects, tmp_path).tls_mode == ""
    for container in pod_of(objects["StatefulSet/db"])["containers"]:
        assert container["command"][-1].startswith("--credentials=")
    objects = render(own, "tls.enabled=false", "gateway.enabled=true")
    assert settings_of(objects, tmp_path).tls_mode == "off"
    assert "credentials" not in json.dumps(objects).lower()


def test_only_settings_and_the_id_restart_the_pods() -> None:
    def template(*values: str) -> dict:
        return render(*values)["StatefulSet/db"]["spec"]["template"]

    assert template() == template("replicas=7") == template("backups.enabled=false")
    assert template("nodeToml=# a comment") != template() != template("clusterId=a")


def test_the_gateway_gets_no_key_of_a_node() -> None:
    pod = pod_of(render("gateway.enabled=true")["StatefulSet/db"])
    (mount,) = pod["containers"][1]["volumeMounts"]
    (volume,) = [volume for volume in pod["volumes"] if volume["name"] == mount["name"]]
    assert [source["secret"]["name"] for source in volume["projected"]["sources"]] == [
        f"db-{n}-gateway" for n in range(7)
    ]


def test_the_nodes_avoid_each_other_and_only_one_is_evicted_at_a_time() -> None:
    objects = render("replicas=5")
    labels = objects["StatefulSet/db"]["spec"]["template"]["metadata"]["labels"]
    assert objects["PodDisruptionBudget/db"]["spec"] == {"maxUnavailable": 1, "selector": {"matchLabels": labels}}
    (terms,) = pod_of(objects["StatefulSet/db"])["affinity"]["podAntiAffinity"].values()
    assert {"topologyKey": "kubernetes.io/hostname", "labelSelector": {"matchLabels": labels}} in [
        term["podAffinityTerm"] for term in terms
    ]


def test_no_volume_is_deleted() -> None:
    objects = render(*RESTORE)
    assert set(objects["StatefulSet/db"]["spec"]["persistentVolumeClaimRetentionPolicy"].values()) == {"Retain"}
    claims = [it["metadata"]["annotations"] for it in objects.values() if it["kind"] == "PersistentVolumeClaim"]
    assert claims == [{"helm.sh/resource-policy": "keep"}] * 2


def test_only_members_beyond_the_replicas_are_removed_and_the_last_one_first() -> None:
    removals = {}
    for name, job in render("replicas=5").items():
        if name.startswith("Job/db-remove"):
            annotations = job["metadata"]["annotations"]
            assert annotations["helm.sh/hook"] == "pre-rollback", "an upgrade removes only pods that it has found"
            removals[int(annotations["helm.sh/hook-weight"])] = pod_of(job)["containers"][0]["command"][3]
    assert [removals[weight] for weight in sorted(removals)] == ["db-6", "db-5"]


def test_a_restore_is_rendered_only_on_request_and_never_in_an_upgrade() -> None:
    assert "Job/db-restore" not in render(RESTORE[1])
    file = render(*RESTORE)["Job/db-restore"]["spec"]["template"]["metadata"]["annotations"]["cluster.toml"]
    assert tomllib.loads(file)["cluster"]["id"] == "raft@20261230T031500Z"
    assert [node["name"] for node in tomllib.loads(file)["node"]] == ["db-0"]
    assert "backups.enabled" in helm_template(*RESTORE, "backups.enabled=false").stderr
    assert "only for `helm template`" in helm_template(*RESTORE, options=("--is-upgrade",)).stderr
