"""The chart's life on a real kubelet, with the commands of its guide. It runs on request: see tests/README.md."""

import contextlib
import itertools
import json
import shutil
import subprocess
import time
from collections.abc import Callable
from datetime import datetime
from pathlib import Path

import pytest

from raftnode.cli_common.errors import EXIT_NOT_ALLOWED
from tests.compatibility.releases import COMMITS, LAST
from tests.deployment.machines import STEP_SECONDS, host
from tests.helm.guide import NODES, RAFTCTL, Operator, documented
from tests.helm.kubernetes import build_image, obstacle, running_node
from tests.support.paths import ROOT

pytestmark = [pytest.mark.skipif(bool(obstacle()), reason=obstacle()), pytest.mark.timeout(3600)]

REMOVALS = "app.kubernetes.io/component=remove"
LASTING = "statefulsets,services,configmaps,poddisruptionbudgets,cronjobs,pvc"


class Life(Operator):
    """Has one method for each step of the chart's life."""

    def install(self, source: Path = ROOT, tag: str = "v1") -> None:
        self.prepare(source, tag)
        self.type(documented("helm install"))
        self.type(documented("raftctl status"))
        self.writer.start()
        self.settle(3)
        assert len(self.wait_for_backups()) == 1

    def use_the_gateway(self) -> None:
        self.type(documented("etcdctl put"))
        assert self.type(f"{RAFTCTL} kv get billing/plan").strip() == "monthly"

    def delete_the_leader(self) -> None:
        (leader,) = [member["name"] for member in self.status()["members"] if member["role"] == "leader"]
        self.type(f"kubectl delete pod {leader}")
        self.settle(3)

    def delete_all_pods(self) -> None:
        members = self.member_ids()
        self.type(f"kubectl delete pods -l {NODES} --now")
        self.settle(3)
        assert self.member_ids() == members

    def roll_an_update(self) -> None:
        before = self.pods()
        with (self.directory / "values.yaml").open("a") as values:
            values.write(documented("nodeToml:"))
        self.type(documented("cluster health"))
        self.settle(3)
        assert set(before.values()).isdisjoint(self.pods().values())

    def grow(self) -> None:
        before = self.pods()
        self.certify_two_more()
        self.set_values(replicas=5)
        self.type(documented("--voters 5"))
        self.settle(5)
        assert before.items() <= self.pods().items()

    def shrink_with_an_image_that_comes_late(self) -> None:
        members, pods = self.member_ids(), self.pods()
        self.set_image("late")
        assert "raft-remove-4" in self.attempt(f"{self.scale(3)} --timeout 15s").stderr
        assert self.type(f"kubectl get jobs -l {REMOVALS} -o name") == ""
        self.set_image("v1")
        self.set_values(replicas=5)
        self.type("helm rollback raft --wait")
        self.push_image("late")
        self.wait_for(f'[ -z "$(kubectl get jobs,pods -l {REMOVALS} -o name)" ]')
        self.settle(5)
        assert (self.member_ids(), self.pods()) == (members, pods)

    def scale_with_kubectl(self) -> None:
        members = self.member_ids()
        self.type("kubectl scale statefulset raft --replicas 4; kubectl wait pod/raft-4 --for delete --timeout 5m")
        assert self.member_ids() == members
        self.type("kubectl scale statefulset raft --replicas 5")
        self.settle(5)
        assert self.member_ids() == members

    def shrink(self) -> None:
        self.type(f"{RAFTCTL} member transfer raft-4")
        self.type(f"{self.scale(3)} --force-conflicts")
        assert sorted(self.member_ids()) == ["raft-0", "raft-1", "raft-2"]
        self.type("kubectl wait pod/raft-3 pod/raft-4 --for delete --timeout 5m; kubectl get pvc data-raft-{3,4}")
        self.settle(3)

    def grow_again(self) -> None:
        """The operator forgets one of the old claims, and follows the log of its pod."""
        self.type("kubectl delete pvc data-raft-3")
        self.type(self.scale(5).removesuffix(" --wait"))
        self.wait_for("kubectl logs raft-4 | grep 'its claim'")
        assert "raft-4" not in self.member_ids()
        self.lose_volumes("raft-4")
        self.settle(5)

    def lose_the_first_volume(self) -> None:
        before = self.member_ids()
        self.type(documented("--wait=false"))
        self.settle(5)
        assert self.member_ids()["raft-0"] > max(before.values())

    def lose_two_volumes_without_a_quorum(self) -> None:
        with self.unreachable("raft-2"):
            self.lose_volumes("raft-0", "raft-1")
            for pod in ("raft-0", "raft-1"):
                self.wait_for(f"kubectl logs {pod} | grep 'the cluster exists.*but no leader answers'")
            count = len(self.writer.acknowledged)
            refused = self.attempt(self.scale(3))
            assert refused.returncode != 0
            assert "raft-remove-4" in refused.stderr
            assert "error: " in refused.stderr, "Helm prints the log of the Job that it deletes"
            assert self.type(f"kubectl get jobs -l {REMOVALS} -o name") == ""
            assert len(self.pods()) == 5
            assert len(self.writer.acknowledged) == count
        self.settle(5)

    def renew_the_certificates(self) -> None:
        before = self.pods()
        self.type(documented("tls renew"))
        self.type("raftctl tls client intern --role reader; raftctl tls revoke intern --offline")
        self.type(documented("kubectl create secret"))
        for pod in before:
            self.wait_for(f"kubectl logs {pod} | grep tls.reloaded")
            self.wait_for(f"kubectl logs {pod} -c gateway | grep gateway.tls_reloaded")
        assert "revoked" in self.attempt(f"raftctl status -e {self.endpoint('raft-4')} --credentials pki/intern").stderr
        self.settle(5)
        assert self.pods() == before

    def revoke_a_client(self) -> None:
        """The Secrets never get the revocation. It must outlast all pods, and reach one with a new volume."""
        self.type("raftctl tls client intern --role reader; raftctl tls client guest --role reader")
        self.type(f"{RAFTCTL} kv put mark watched")
        options = f"-e {self.endpoint('raft-1')} --credentials pki/intern"
        with self.start(f"timeout 5m raftctl kv watch mark {options}", stdout=subprocess.DEVNULL) as watch:
            self.wait_for(f"{RAFTCTL} clients | grep intern")
            self.type(documented("tls revoke billing").splitlines()[0].replace("billing", "intern"))
            self.check_refused("intern", 3)
            assert watch.wait(STEP_SECONDS) == EXIT_NOT_ALLOWED
        self.delete_all_pods()
        self.check_refused("intern", 3)
        self.type(documented("--wait=false"))
        self.settle(3)
        self.check_refused("intern", 3)

    def check_refused(self, client: str, pods: int) -> None:
        """Each node and gateway refuses the client, and serves the client guest."""
        for number in range(pods):
            node = self.endpoint(f"raft-{number}")
            etcdctl = f"etcdctl --endpoints https://{node.replace(':7001', ':2379')} --cacert pki/ca.crt get mark"
            for line in (
                f"raftctl kv get mark -e {node} --credentials pki/NAME",
                f"{etcdctl} --cert pki/NAME/client.crt --key pki/NAME/client.key",
            ):
                assert self.attempt(line.replace("NAME", client)).returncode != 0
                self.wait_for(line.replace("NAME", "guest"))

    def retire_two_pods(self) -> None:
        """The pods that have grown back have the revocation. A certificate is kept until the operator revokes it."""
        self.check_refused("intern", 5)
        self.shrink_with_helm()
        self.type(f"{RAFTCTL} member remove raft-4 --yes")
        for holder, code in (("raft-3", 0), ("raft-4", EXIT_NOT_ALLOWED), ("raft-4-gateway", EXIT_NOT_ALLOWED)):
            line = f"raftctl whoami -e {self.endpoint('raft-0')} --credentials pki/{holder}"
            assert self.attempt(line).returncode == code

    def revoke_and_restore_an_earlier_backup(self) -> None:
        """Only the Secrets of the pods have the revocation of thief, and only the old volumes that of spy."""
        for client in ("thief", "spy", "guest"):
            self.type(f"raftctl tls client {client} --role writer")
            self.type(f"raftctl kv put mark {client} -e {self.endpoint('raft-0')} --credentials pki/{client}")
        self.writer.stop()
        self.type(documented("kubectl create job"))
        backup = self.fetch_backups()[-1]
        in_a_pod, in_pki = documented("tls revoke billing").splitlines()
        self.type(in_a_pod.replace("billing", "spy"))
        self.type(documented("raft-revoked"))
        self.type(in_a_pod.replace("billing", "thief"))
        self.type(in_pki.replace("billing", "thief"))
        self.type(documented("kubectl create secret"))

        self.type(documented("helm uninstall"))
        assert "restored raft-0" in self.restore(backup.name)
        self.type(documented("--field-selector"))
        self.settle(3)
        for client in ("thief", "spy"):
            self.check_refused(client, 3)
        for pod in self.pods():
            stored = json.loads(self.type(f"kubectl exec {pod} -- cat /data/revoked.json"))
            assert stored["content"]["revocations"] == ["name:spy", "name:thief"]
        self.writer.start()

    def shrink_with_helm(self) -> None:
        self.type(self.scale(3))
        self.type("kubectl wait pod/raft-3 pod/raft-4 --for delete --timeout 5m")
        self.settle(3)

    def grow_with_the_same_secrets(self) -> None:
        self.type(documented("pvc data-raft-3"))
        self.type(self.scale(5))
        self.settle(5)

    def roll_back_to_three(self) -> None:
        history = json.loads(self.type("helm history raft -o json"))
        self.type(f"helm rollback raft {history[1]['revision']} --wait")
        assert sorted(self.member_ids()) == ["raft-0", "raft-1", "raft-2"]
        self.settle(3)

    def back_up_and_restore(self) -> None:
        saved = self.writer.acknowledged
        self.type(documented("kubectl create job"))
        backup = self.fetch_backups()[-1]
        self.type(f"raftctl snapshot verify {backup}")
        self.writer.check()
        self.writer.stop()
        last = list(self.writer.acknowledged)[-1]

        self.type(documented("helm uninstall"))
        assert "E_FILE" in self.restore("missing.snap")
        assert self.attempt(documented("--field-selector")).returncode != 0
        self.type("kubectl get pvc data-raft-1 data-raft-2; kubectl delete job/raft-restore pvc/data-raft-0")
        assert "restored raft-0" in self.restore(backup.name)
        self.type(documented("--field-selector"))
        self.settle(3)
        assert last not in self.writer.found()
        self.writer.go_back_to(saved)
        self.writer.start()

    def uninstall_and_install(self) -> None:
        members = self.member_ids()
        self.type(documented("helm uninstall").partition("kubectl delete")[0] + "true")
        self.type(documented("helm install"))
        self.settle(3)
        assert self.member_ids() == members
        self.type("kubectl get pvc raft-backups")

    def restore_in_a_new_namespace(self) -> None:
        """The values have the id of the restored cluster."""
        self.writer.stop()
        self.type(documented("kubectl create job"))
        backup = Path(shutil.copy(self.fetch_backups()[-1], self.directory))
        self.type(
            "helm uninstall raft; kubectl create namespace new; kubectl config set-context --current --namespace new"
        )
        self.namespace = "new"
        self.type(documented("tls init").split("\n", 2)[2].replace("raft.default", "raft.new"))
        self.type(documented("kubectl create secret"))
        self.type(documented("helm install").replace(" --wait", ""))
        self.type(documented("kubectl create job").splitlines()[0])
        assert self.fetch_backups(upload=backup) == []
        self.type(documented("helm uninstall"))
        assert "restored raft-0" in self.restore(backup.name)
        self.type(documented("--field-selector"))
        self.settle(3)
        self.wait_for(documented("etcdctl put").replace("raft.default", "raft.new"))
        self.writer.start()

    def replace_a_damaged_volume(self) -> None:
        before = self.member_ids()
        self.type(f"{RAFTCTL} kv put mark first-damage")
        self.damage_log("raft-0", "first-damage")
        self.wait_for(f'grep "damaged, raft-0 needs a new volume" <<<"$({documented("raftctl doctor")})"')
        self.type(documented("--wait=false"))
        self.settle(3)
        assert self.member_ids()["raft-0"] > max(before.values())

    def recover_from_a_damaged_survivor(self) -> None:
        """Only the write at the damage is lost. The one backup is older than most of the others."""
        self.writer.stop()
        self.wait_for(f"{RAFTCTL} cluster verify")
        self.type(f"{RAFTCTL} kv put mark second-damage")
        self.damage_log("raft-2", "second-damage")
        self.lose_volumes("raft-1")
        self.wait_for(f'grep "damaged, keep its claim" <<<"$({RAFTCTL} doctor)"')
        self.lose_volumes("raft-0")
        self.wait_for("kubectl logs raft-0 | grep node.waiting")
        assert "new volume" not in self.attempt(documented("raftctl doctor")).stdout
        for words in ("--accept-damage", "job upload", "helm uninstall"):
            self.type(documented(words))
        assert "restored raft-0" in self.restore("raft-2.snap")
        self.type(documented("--field-selector"))
        self.settle(3)
        assert self.type(f"{RAFTCTL} kv get mark").strip() == "first-damage"
        self.writer.start()

    def install_the_last_release(self) -> None:
        source = self.directory / "release"
        source.mkdir()
        host("git", "-C", ROOT, "archive", "--output", source / "all.tar", COMMITS[LAST])
        host("tar", "--extract", "--file", source / "all.tar", "--directory", source)
        build_image("raft:old", source)
        self.install(source, "old")

    def upgrade_the_chart_and_the_image(self) -> None:
        objects = f"kubectl get {LASTING} -o custom-columns=:kind,:metadata.name,:metadata.uid,:spec.selector"
        before, members, pods = self.type(objects), self.member_ids(), self.pods()
        self.copy_chart(ROOT)
        self.type("helm upgrade raft chart --reuse-values --set image.tag=old --wait")
        assert self.pods() == pods, "the chart alone changes no pod"
        self.set_image("v1")
        self.type(documented("cluster health"))
        self.settle(3)
        assert (self.type(objects), self.member_ids()) == (before, members)
        assert (
            self.type(f"kubectl get pods -l {NODES} -o jsonpath={{..spec..image}}").split() == ["localhost/raft:v1"] * 6
        )

    def replace_a_volume_during_a_drain(self) -> None:
        """As `kubectl drain` does, the loop repeats the eviction until the disruption budget allows it."""
        self.writer.fill(100)
        eviction = json.dumps({"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": "raft-1"}})
        evict = f"kubectl create --raw /api/v1/namespaces/default/pods/raft-1/eviction -f - <<<'{eviction}'"
        before = self.member_ids()
        self.type(documented("--wait=false"))
        self.type("kubectl wait pdb/raft --for jsonpath={.status.disruptionsAllowed}=0")
        assert "disruption budget" in self.attempt(evict).stderr
        evicted_at = float(self.type(f"until {evict} >&2; do :; done; date +%s.%N"))
        self.settle(3)
        new_id = self.member_ids()["raft-0"]
        assert new_id > max(before.values())
        events = self.type(f"{RAFTCTL} events list --type member.promoted -o jsonl").splitlines()
        promoted_at = [event["ts"] for event in map(json.loads, events) if event["data"]["id"] == new_id]
        assert datetime.fromisoformat(min(promoted_at)).timestamp() < evicted_at

    def enlarge_the_volumes(self) -> None:
        """The node's volumes have no size, so this shows only that Kubernetes accepts the steps."""
        before = self.pods()
        self.set_values(storage={"size": "20Gi"})
        self.type(documented("--cascade=orphan"))
        self.settle(3)
        assert self.pods() == before
        sizes = f"kubectl get statefulsets,pvc -l {NODES} -o jsonpath={{..requests.storage}}"
        assert self.type(sizes).split() == ["20Gi"] * 4

    def apply_the_rendered_chart(self) -> None:
        self.prepare(ROOT, "v1")
        self.set_values(backups={"keep": 1})
        self.type(documented("--no-hooks"))
        self.settle(3)
        self.writer.start()
        assert len(self.wait_for_backups()) == 1

    def apply_it_with_another_image(self) -> None:
        before = self.pods()
        self.push_image("v2")
        self.set_image("v2")
        for _ in range(2):
            self.type(documented("--no-hooks"))
        self.type("kubectl rollout status statefulset/raft --timeout 9m")
        self.settle(3)
        assert set(before.values()).isdisjoint(self.pods().values())
        assert len(self.wait_for_backups()) == 2
        assert self.type(f"kubectl get jobs -l {REMOVALS} -o name") == ""
        # The first backups' Jobs have deleted nothing, so the CronJob's has two files to delete.
        assert self.type(documented("kubectl create job")).count("removed /backups/") == 2

    def grow_and_shrink_without_helm(self) -> None:
        self.certify_two_more()
        self.set_values(replicas=5)
        self.type(documented("--no-hooks"))
        self.settle(5)
        self.wait_for_backups()
        self.type(documented("member remove"))
        self.set_values(replicas=3)
        self.type(documented("--no-hooks"))
        self.type(documented("pvc data-raft-3"))
        self.settle(3)
        self.set_values(replicas=5)
        self.type(documented("--no-hooks"))
        self.settle(5)


def take(operator: Life, step: Callable[[Life], None]) -> None:
    """Take a step, look for every acknowledged write, and print how long writes paused."""
    begun = time.time()
    step(operator)
    operator.writer.check()
    acknowledged = operator.writer.acknowledged
    times = [begun, *(when for when in acknowledged.values() if when > begun)]
    pause = max(later - earlier for earlier, later in itertools.pairwise(times))
    print(f"{time.time() - begun:4.0f} s  {len(acknowledged):6} writes, pause {pause:5.1f} s  {step.__name__}")


def live(directory: Path, *steps: Callable[[Life], None]) -> None:
    operator = Life(directory)
    with running_node("raft:v1"), contextlib.ExitStack() as cleanup:
        cleanup.callback(operator.writer.stop)
        for step in steps:
            take(operator, step)


def test_no_acknowledged_write_is_lost_in_the_life_of_a_release(tmp_path: Path) -> None:
    live(
        tmp_path,
        Life.install,
        Life.use_the_gateway,
        Life.delete_the_leader,
        Life.delete_all_pods,
        Life.roll_an_update,
        Life.grow,
        Life.shrink_with_an_image_that_comes_late,
        Life.scale_with_kubectl,
        Life.shrink,
        Life.grow_again,
        Life.lose_the_first_volume,
        Life.lose_two_volumes_without_a_quorum,
        Life.renew_the_certificates,
        Life.roll_back_to_three,
        Life.back_up_and_restore,
        Life.uninstall_and_install,
        Life.restore_in_a_new_namespace,
    )


def test_a_cluster_of_the_last_release_is_upgraded_and_survives_a_drain(tmp_path: Path) -> None:
    live(
        tmp_path,
        Life.install_the_last_release,
        Life.upgrade_the_chart_and_the_image,
        Life.replace_a_volume_during_a_drain,
        Life.enlarge_the_volumes,
    )


def test_a_damaged_pod_has_a_way_out_with_and_without_a_quorum(tmp_path: Path) -> None:
    live(tmp_path, Life.install, Life.replace_a_damaged_volume, Life.recover_from_a_damaged_survivor)


def test_a_revocation_holds_and_shrinking_locks_no_pod_out(tmp_path: Path) -> None:
    live(
        tmp_path,
        Life.install,
        Life.revoke_a_client,
        Life.grow,
        Life.shrink_with_helm,
        Life.grow_with_the_same_secrets,
        Life.retire_two_pods,
    )


def test_a_revocation_outlasts_the_restore_of_an_earlier_backup(tmp_path: Path) -> None:
    live(tmp_path, Life.install, Life.revoke_and_restore_an_earlier_backup)


def test_the_rendered_chart_can_be_applied_again(tmp_path: Path) -> None:
    live(tmp_path, Life.apply_the_rendered_chart, Life.apply_it_with_another_image, Life.grow_and_shrink_without_helm)
