"""The advice of `doctor` and `status` with the environment of a rendered pod."""

import re

import pytest
from msgspec.structs import replace

from raftctl.cluster.health import build_view
from raftctl.cluster.problems import Problem
from raftctl.diagnosis.diagnose import diagnose
from raftctl.diagnosis.findings import Facts
from raftctl.diagnosis.remedies import HELM_GUIDE, Kubernetes, Step, Target, find_remedies
from raftnode.wire.client import MemberState, MemberStatus
from tests.helm.rendering import pod_of, render
from tests.support.fake_node import make_status
from tests.support.paths import ROOT

UP = MemberState.UP


@pytest.fixture(scope="module")
def stateful_set() -> dict:
    return render("fullnameOverride=locks", "gateway.enabled=true")["StatefulSet/locks"]


@pytest.fixture(autouse=True)
def in_pod(stateful_set: dict, monkeypatch) -> None:
    variables = {it["name"]: it.get("value") for it in pod_of(stateful_set)["containers"][0]["env"]}
    monkeypatch.setenv("RAFTCTL_HELM", variables["RAFTCTL_HELM"])


def advice(
    second: MemberState,
    third: MemberState,
    namespace: str = "prod",
    *,
    has_namesake: bool = False,
    is_damaged: bool = False,
) -> str:
    """Return all that is advised if the leader reports these states of the other pods. `is_damaged` is about itself."""
    members = [
        MemberStatus(i + 1, f"locks-{i}", f"locks-{i}.locks.{namespace}.svc.cluster.local:7001", "voter", state=state)
        for i, state in enumerate((None, second, third))
    ]
    statuses = [
        make_status(
            m.id, members, node_name=m.name, role="follower" if m.state else "leader", leader_id=1, last_log_index=9
        )
        for m in members
        if m.state != MemberState.DOWN
    ]
    if is_damaged:
        statuses[0] = replace(statuses[0], damaged_files={"/data/wal/1.wal": "wrong checksum"})
    namesake = make_status(1, members, cluster_id="beef", last_log_index=9)
    view = build_view(statuses, others=[namesake] if has_namesake else [])
    remedies = find_remedies(is_embedded=False, view=view)
    view = view._replace(problems=tuple(map(remedies.adapt, view.problems)))
    closed = [m.address for m in members if m.state == MemberState.DOWN]
    findings = diagnose(Facts(0, view, setup=remedies, not_listening=closed))
    return "\n".join([*view.reasons, *(line for finding in findings for line in finding.lines())])


@pytest.mark.parametrize("second", [UP, MemberState.DOWN, MemberState.REJECTED])
@pytest.mark.parametrize("third", MemberState)
def test_a_claim_is_deleted_only_for_lost_data_and_with_a_quorum(second: MemberState, third: MemberState) -> None:
    text = advice(second, third)
    is_lost = second == UP and third in (MemberState.REJECTED, MemberState.LOST_LOG)
    assert ("delete pvc data-locks-2" in text) == is_lost
    assert not re.search("systemctl|raftnode (run|join)|member (replace|remove)|on the machine of|ping ", text), text
    for anchor in re.findall(r"helm\.md#([a-z-]+)", text):
        assert f"## {anchor.replace('-', ' ')}\n" in (ROOT / HELM_GUIDE).read_text().lower()


def test_the_advised_names_are_those_of_the_chart(stateful_set: dict) -> None:
    node, gateway = (it["name"] for it in pod_of(stateful_set)["containers"])
    claim = stateful_set["spec"]["volumeClaimTemplates"][0]["metadata"]["name"]
    crashed = advice(UP, MemberState.DOWN)
    assert f"next: kubectl logs locks-2 -c {node} -n prod" in crashed
    assert "kubectl delete pod locks-2 -n prod" in crashed
    assert f"kubectl delete pvc {claim}-locks-2 --wait=false -n prod" in advice(UP, MemberState.REJECTED)
    remedies, pod = find_remedies(is_embedded=False), Target("locks-2", "/data")
    assert remedies.start_gateway(pod, "").command == f"kubectl logs locks-2 -c {gateway} -n prod"
    assert remedies.change_settings(pod).command.endswith("helm upgrade db CHART -f values.yaml -n prod")
    assert remedies.on_member(Step("a | b", pod.name)) == Step("kubectl exec locks-2 -n prod -- sh -c 'a | b'")


def test_no_claim_is_deleted_while_a_second_cluster_has_the_name() -> None:
    assert "delete pvc" not in advice(UP, MemberState.REJECTED, has_namesake=True)


def test_a_pod_that_crashes_on_damage_needs_a_new_volume() -> None:
    (line,) = [line for line in advice(UP, MemberState.DOWN).splitlines() if "damaged" in line]
    assert "locks-2 needs a new volume" in line
    assert "helm.md#replace-a-volume" in line


@pytest.mark.parametrize(("second", "has_namesake"), [(MemberState.DOWN, False), (UP, True)])
def test_a_damaged_pod_keeps_its_claim_without_a_sure_quorum(second: MemberState, has_namesake: bool) -> None:
    text = advice(second, MemberState.DOWN, has_namesake=has_namesake)
    assert "new volume" not in text
    assert "damaged, keep its claim" in text


def test_a_running_pod_with_damage_keeps_its_claim_if_the_quorum_needs_it() -> None:
    assert "locks-0 needs a new volume" in advice(UP, UP, is_damaged=True)
    assert "locks-0 has both, keep its claim" in advice(UP, MemberState.DOWN, is_damaged=True)


def test_lost_data_in_another_namespace_deletes_no_claim_here() -> None:
    assert "kubectl" not in advice(UP, MemberState.REJECTED, "staging")


def test_a_waiting_pod_does_not_pass_on_its_advice_for_machines() -> None:
    problem = Problem("voter.down", "locks-2", "it is waiting without data", "mount its volume")
    remedies = Kubernetes("prod", "db", "locks", waiting=frozenset({"locks-2"}))
    assert remedies.adapt(problem).text.endswith("check their pods: kubectl get pods -n prod")
