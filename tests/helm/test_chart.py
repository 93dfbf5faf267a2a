"""What the chart renders. The tests that call helm are skipped without it."""

import json
import re
import tomllib
from pathlib import Path

import pytest
import yaml

from raftnode import __version__
from raftnode.config.cluster_file import ClusterFile
from raftnode.config.settings import NodeSettings
from tests.helm.rendering import CHART, RESTORE, helm_template, pod_of, render, render_upgrade
from tests.support.printed_commands import check_command


def settings_of(objects: dict[str, dict], path: Path) -> NodeSettings:
    (path / "node.toml").write_text(objects["ConfigMap/db"]["data"]["node.toml"])
    return NodeSettings.load(path / "node.toml")


def test_the_chart_has_the_version_of_the_programs() -> None:
    chart = yaml.safe_load((CHART / "Chart.yaml").read_text())
    assert chart["version"] == chart["appVersion"] == __version__


def test_the_schema_knows_each_value() -> None:
    schema = json.loads((CHART / "values.schema.json").read_text())
    assert schema["properties"].keys() == yaml.safe_load((CHART / "values.yaml").read_text()).keys()


@pytest.mark.parametrize(
    "value",
    [
        "replicas=2",
        "replicas=8",
        "replica=5",
        "tls.enabled=no",
        "tls=null",
        "image.repository=",
        "fullnameOverride=1a",
        RESTORE[0],
    ],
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


def test_a_removal_keeps_the_certificate_for_the_pods_return() -> None:
    assert "--keep-certificate" in pod_of(render()["Job/db-remove-3"])["containers"][0]["command"]


@pytest.mark.long
@pytest.mark.parametrize(("override", "name"), [("", "db"), ("locks", "locks")])
@pytest.mark.parametrize(("replicas", "leaving"), [(3, [3, 4]), (5, []), (6, [])])
def test_an_upgrade_removes_the_members_whose_pods_it_ends(
    tmp_path: Path, override: str, name: str, replicas: int, leaving: list[int]
) -> None:
    naming = f"fullnameOverride={override}"
    objects = render_upgrade(tmp_path, render(naming, "replicas=5"), naming, f"replicas={replicas}").values()
    hooks = [it for it in objects if "pre-upgrade" in it["metadata"].get("annotations", {}).get("helm.sh/hook", "")]
    commands = sorted(pod_of(job)["containers"][0]["command"][1:4] for job in hooks)
    assert commands == [["member", "remove", f"{name}-{ordinal}"] for ordinal in leaving]


@pytest.mark.parametrize("phase", ["Pending", "Bound"])
def test_an_upgrade_takes_a_first_backup_only_if_the_claim_is_not_bound(tmp_path: Path, phase: str) -> None:
    installed = render("fullnameOverride=locks")
    installed["PersistentVolumeClaim/locks-backups"]["status"] = {"phase": phase}
    names = render_upgrade(tmp_path, installed, "fullnameOverride=locks")
    assert any(name.startswith("Job/locks-backup-first") for name in names) == (phase == "Pending")


def test_a_restore_is_rendered_only_on_request_and_never_in_an_upgrade() -> None:
    assert "Job/db-restore" not in render(RESTORE[1])
    file = render(*RESTORE)["Job/db-restore"]["spec"]["template"]["metadata"]["annotations"]["cluster.toml"]
    assert tomllib.loads(file)["cluster"]["id"] == "raft@20261230T031500Z"
    assert [node["name"] for node in tomllib.loads(file)["node"]] == ["db-0"]
    assert "backups.enabled" in helm_template(*RESTORE, "backups.enabled=false").stderr
    assert "only for `helm template`" in helm_template(*RESTORE, options=("--is-upgrade",)).stderr


def test_a_restore_finds_the_revocations_of_the_secrets_beside_its_certificate() -> None:
    pod = pod_of(render(*RESTORE)["Job/db-restore"])
    (container,), (volume,) = pod["containers"], [each for each in pod["volumes"] if each["name"] == "tls"]
    assert {"name": "RAFTCTL_CREDENTIALS", "value": "/tls/db-0"} in container["env"]
    assert {"name": "tls", "mountPath": "/tls"} in container["volumeMounts"]
    secrets = [source["secret"] for source in volume["projected"]["sources"]]
    paths = {item["path"]: secret["name"] for secret in secrets for item in secret["items"]}
    assert (paths["db-0/access.toml"], paths["db-0/revoked.json"]) == ("db-0", "db-revoked")
    assert all(secret["optional"] for secret in secrets)


def test_every_job_has_a_deadline_beyond_the_timeouts_of_its_commands() -> None:
    jobs = [it for it in render(*RESTORE).values() if it["kind"] in ("Job", "CronJob")]
    assert len(jobs) == 7
    for job in jobs:
        minutes = sum(map(int, re.findall(r"--timeout=(\d+)m", json.dumps(job))))
        assert job["spec"].get("jobTemplate", job)["spec"]["activeDeadlineSeconds"] > 60 * minutes


def test_a_failed_removal_is_printed_and_deleted_and_ends_before_helm_gives_up() -> None:
    job = render()["Job/db-remove-3"]
    annotations = job["metadata"]["annotations"]
    assert "hook-failed" in annotations["helm.sh/hook-delete-policy"].split(",")
    assert annotations["helm.sh/hook-output-log-policy"] == "hook-failed"
    assert job["spec"]["activeDeadlineSeconds"] < 300


@pytest.mark.long
@pytest.mark.parametrize(
    "change", ["image.tag=v2", "replicas=5", "resources.limits.memory=2Gi", "podLabels.team=a", "nodeSelector.disk=ssd"]
)
def test_a_job_with_another_pod_has_another_name_and_deletes_no_backup(change: str) -> None:
    def only_job(*values: str) -> dict:
        (job,) = [it for it in render(*values, options=("--no-hooks",)).values() if it["kind"] == "Job"]
        return job

    assert only_job() == only_job()
    assert only_job()["metadata"]["name"] != only_job(change)["metadata"]["name"]
    assert "--keep" not in json.dumps(only_job(change))
    assert "--keep=14" in pod_of(render(change)["CronJob/db-backup"])["containers"][0]["command"]
