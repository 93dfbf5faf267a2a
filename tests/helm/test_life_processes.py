"""The chart's life on a real kubelet, with the commands of its guide. It runs on request: see CONTRIBUTING.md."""

import contextlib
import itertools
import json
import re
import shutil
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from docs.tools.pages import DOCS, parse
from tests.helm.kubernetes import DOMAIN, Shell, Writer, obstacle, running_node
from tests.support.paths import ROOT

pytestmark = [pytest.mark.skipif(bool(obstacle()), reason=obstacle()), pytest.mark.timeout(3600)]

BLOCKS = [node for node in parse(DOCS / "how-to" / "helm.md").walk() if node.type == "fence"]
NODES = "app.kubernetes.io/component=node"
RAFTCTL = "kubectl exec raft-0 -- raftctl"


def documented(words: str) -> str:
    """Return the first block of the guide that has these words, without the output that it shows."""
    block = next(block for block in BLOCKS if words in block.content)
    if block.info != "console":
        return block.content
    return "\n".join(re.findall(r"^\$ (.*)", block.content.replace("\\\n", ""), re.MULTILINE))


class Operator(Shell):
    """Has one method for each step of the chart's life."""

    def __init__(self, directory: Path) -> None:
        super().__init__(directory)
        self.writer = Writer(self)

    def status(self, pod: str = "raft-0") -> dict:
        return json.loads(self.attempt(f"kubectl exec {pod} -- raftctl status -o json").stdout)

    def member_ids(self) -> dict[str, int]:
        return {member["name"]: member["id"] for member in self.status()["members"]}

    def pods(self) -> dict[str, tuple[str, int]]:
        """Return each node's pod with its id, and how often its containers were restarted."""
        found = {}
        for pod in json.loads(self.type(f"kubectl get pods -l {NODES} -o json"))["items"]:
            restarts = sum(container["restartCount"] for container in pod["status"]["containerStatuses"])
            found[pod["metadata"]["name"]] = pod["metadata"]["uid"], restarts
        return found

    def settle(self, voters: int) -> None:
        self.wait_for(f"kubectl wait statefulset/raft --for jsonpath={{.status.readyReplicas}}={voters}")
        self.wait_for(f"{RAFTCTL} wait --voters {voters} --members {voters} --health healthy")

    def scale(self, replicas: int) -> str:
        return documented("--set replicas=5").replace("replicas=5", f"replicas={replicas}").splitlines()[0]

    def lose_volumes(self, *pods: str) -> None:
        claims = " ".join(f"data-{pod}" for pod in pods)
        self.type(f"kubectl delete pvc {claims} --wait=false; kubectl delete pod {' '.join(pods)} --now")

    def restore(self, file: str) -> str:
        return self.type(re.sub(r"raft-\w+\.\w+\.snap", file, documented("--set restore=")))

    @contextlib.contextmanager
    def unreachable(self, pod: str) -> Iterator[None]:
        namespace = self.type(f"ip netns identify $(pgrep --newest --full 'raftnode run.*--name=[{pod[0]}]{pod[1:]}')")
        self.type(f"ip -n {namespace.strip()} rule add blackhole")
        yield
        self.type(f"ip -n {namespace.strip()} rule delete blackhole")

    # The steps.

    def install(self) -> None:
        shutil.copytree(ROOT / "packaging" / "helm", self.directory / "chart")
        values = documented("repository:").replace("registry.example.org", "localhost")
        (self.directory / "values.yaml").write_text(values)
        self.type("kubectl label namespace default pod-security.kubernetes.io/enforce=restricted")
        for words in ("tls init", "kubectl create secret", "helm install", "raftctl status", "tls client billing"):
            self.type(documented(words))
        self.writer.start()
        self.settle(3)
        self.type("kubectl wait job/raft-backup-first-1 --for condition=Complete --timeout 5m")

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
        self.type(documented("tls node raft-3"))
        self.type(documented("kubectl create secret"))
        self.type(documented("--set replicas=5"))
        self.settle(5)
        assert before.items() <= self.pods().items()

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
            assert len(self.pods()) == 5
            assert len(self.writer.acknowledged) == count
        self.settle(5)

    def renew_the_certificates(self) -> None:
        before = self.pods()
        self.type(documented("tls renew"))
        self.type("raftctl tls client intern --role reader; raftctl tls revoke intern")
        self.type(documented("kubectl create secret"))
        for pod in before:
            self.wait_for(f"kubectl logs {pod} | grep tls.reloaded")
            self.wait_for(f"kubectl logs {pod} -c gateway | grep gateway.tls_reloaded")
        assert "revoked" in self.attempt(f"raftctl status -e raft-4.{DOMAIN}:7001 --credentials pki/intern").stderr
        self.settle(5)
        assert self.pods() == before

    def roll_back_to_three(self) -> None:
        history = json.loads(self.type("helm history raft -o json"))
        self.type(f"helm rollback raft {history[1]['revision']} --wait")
        assert sorted(self.member_ids()) == ["raft-0", "raft-1", "raft-2"]
        self.settle(3)

    def back_up_and_restore(self) -> None:
        saved = self.writer.acknowledged
        self.type(documented("kubectl create job"))
        self.type(documented("kubectl debug"))
        backup = max(self.directory.glob("backups/*.snap"))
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
        self.type(documented("helm uninstall").partition("kubectl delete")[0])
        self.type(documented("helm install"))
        self.settle(3)
        assert self.member_ids() == members
        self.type("kubectl get pvc raft-backups")


STEPS = (
    Operator.install,
    Operator.use_the_gateway,
    Operator.delete_the_leader,
    Operator.delete_all_pods,
    Operator.roll_an_update,
    Operator.grow,
    Operator.scale_with_kubectl,
    Operator.shrink,
    Operator.grow_again,
    Operator.lose_the_first_volume,
    Operator.lose_two_volumes_without_a_quorum,
    Operator.renew_the_certificates,
    Operator.roll_back_to_three,
    Operator.back_up_and_restore,
    Operator.uninstall_and_install,
)


def take(operator: Operator, step) -> None:
    """Take a step, look for every acknowledged write, and print how long writes paused."""
    begun = time.time()
    step(operator)
    operator.writer.check()
    acknowledged = operator.writer.acknowledged
    times = [begun, *(when for when in acknowledged.values() if when > begun)]
    pause = max(later - earlier for earlier, later in itertools.pairwise(times))
    print(f"{time.time() - begun:4.0f} s  {len(acknowledged):6} writes, pause {pause:5.1f} s  {step.__name__}")


def test_no_acknowledged_write_is_lost_in_the_life_of_a_release(tmp_path: Path) -> None:
    operator = Operator(tmp_path)
    with running_node("raft:v1"), contextlib.ExitStack() as cleanup:
        cleanup.callback(operator.writer.stop)
        for step in STEPS:
            take(operator, step)
