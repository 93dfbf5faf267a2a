"""An operator who types the commands of the chart's guide, and looks at their results."""

import contextlib
import json
import re
import shutil
from collections.abc import Iterator
from pathlib import Path

import yaml

from docs.tools.pages import DOCS, parse
from tests.helm.kubernetes import Shell, Writer

BLOCKS = [node for node in parse(DOCS / "how-to" / "helm.md").walk() if node.type == "fence"]
NODES = "app.kubernetes.io/component=node"
BACKUPS = "app.kubernetes.io/component=backup"
RAFTCTL = "kubectl exec raft-0 -- raftctl"


def documented(words: str) -> str:
    """Return the first block of the guide that has these words, without the output that it shows."""
    block = next(block for block in BLOCKS if words in block.content)
    if block.info != "console":
        return block.content
    return "\n".join(re.findall(r"^\$ (.*)", block.content.replace("\\\n", ""), re.MULTILINE))


class Operator(Shell):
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

    def set_values(self, **values: object) -> None:
        file = self.directory / "values.yaml"
        file.write_text(yaml.dump(yaml.safe_load(file.read_text()) | values))

    def set_image(self, tag: str) -> None:
        self.set_values(image={"repository": "localhost/raft", "tag": tag})

    def push_image(self, tag: str) -> None:
        """Give the image v1 another tag."""
        self.type(f"ctr --namespace k8s.io images tag localhost/raft:v1 localhost/raft:{tag}")

    def copy_chart(self, source: Path) -> None:
        shutil.rmtree(self.directory / "chart", ignore_errors=True)
        shutil.copytree(source / "packaging" / "helm", self.directory / "chart")

    def prepare(self, source: Path, tag: str) -> None:
        """Do all that comes before the installation."""
        self.copy_chart(source)
        (self.directory / "values.yaml").write_text(documented("repository:"))
        self.set_image(tag)
        self.type("kubectl label namespace default pod-security.kubernetes.io/enforce=restricted")
        for words in ("tls init", "kubectl create secret", "tls client billing"):
            self.type(documented(words))

    def certify_two_more(self) -> None:
        self.type(documented("tls init").partition("\n")[2].replace("raft-0 raft-1 raft-2", "raft-3 raft-4"))
        self.type(documented("kubectl create secret"))

    def scale(self, replicas: int) -> str:
        """Change the values, and return the command that applies them."""
        self.set_values(replicas=replicas)
        return documented("--voters 5").splitlines()[0]

    def wait_for_backups(self) -> set[str]:
        """Wait for all backups' Jobs, and return the names of those Jobs."""
        self.type(f"kubectl wait jobs -l {BACKUPS} --for condition=Complete --timeout 5m")
        return set(self.type(f"kubectl get jobs -l {BACKUPS} -o name").split())

    def fetch_backups(self, upload: Path | None = None) -> list[Path]:
        """Copy the claim's files to this machine with the Job `now`, which must exist. Return them, oldest first."""
        *start, end = documented("kubectl debug").splitlines()
        shutil.rmtree(self.directory / "backups", ignore_errors=True)
        self.wait_for("kubectl get pods -l job-name=now -o name | grep .")
        self.type("\n".join([*start, *([f"kubectl cp {upload} backups:/backups/"] if upload else []), end]))
        return sorted(self.directory.glob("backups/*.snap"))

    def lose_volumes(self, *pods: str) -> None:
        claims = " ".join(f"data-{pod}" for pod in pods)
        self.type(f"kubectl delete pvc {claims} --wait=false; kubectl delete pod {' '.join(pods)} --now")

    def damage_log(self, pod: str, text: str) -> None:
        """Change this text in a pod's log, and crash its node before it can heal that."""
        volume = self.type(f"kubectl get pvc data-{pod} -o jsonpath={{.spec.volumeName}}")
        data = Path(self.type(f"kubectl get pv {volume} -o jsonpath={{.spec.local.path}}"))
        self.wait_for(f"grep -q {text} {data}/wal/*.wal")
        segment = next(file for file in data.glob("wal/*.wal") if text.encode() in file.read_bytes())
        process = self.process_of(pod)
        self.type(f"kill -STOP {process}")
        with segment.open("r+b") as file:
            file.seek(file.read().index(text.encode()))
            file.write(b"?")
        self.type(f"kill -KILL {process}")
        self.wait_for(f"kubectl logs {pod} | grep 'only if the other members have a quorum.*#replace-a-volume'")

    def process_of(self, pod: str) -> int:
        return int(self.type(f"pgrep --newest --full 'raftnode run.*--name=[{pod[0]}]{pod[1:]}'"))

    def restore(self, file: str) -> str:
        return self.type(re.sub(r"raft-\w+\.\w+\.snap", file, documented("--set restore=")))

    @contextlib.contextmanager
    def unreachable(self, pod: str) -> Iterator[None]:
        namespace = self.type(f"ip netns identify {self.process_of(pod)}")
        self.type(f"ip -n {namespace.strip()} rule add blackhole")
        yield
        self.type(f"ip -n {namespace.strip()} rule delete blackhole")
