"""The Kubernetes of node.sh, an operator's shell on it, and a writer that records what the cluster acknowledges."""

import contextlib
import itertools
import os
import shutil
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

from tests.deployment.machines import STEP_SECONDS, host, requirement_sets, wait_until
from tests.support.paths import ROOT

NODE = Path(__file__).with_name("node.sh")
PROGRAMS = (
    *("kubelet", "kube-apiserver", "kubectl", "helm", "coredns", "etcd"),
    *("containerd", "runc", "buildah", "catatonit", "debootstrap", "ip"),
)
WRITER = Path(__file__).with_name("writer.py")


def obstacle() -> str:
    """Return why this machine cannot run the node; empty: it can."""
    if not os.environ.get("RAFT_TEST_HELM"):
        return "RAFT_TEST_HELM is not set"
    if missing := [name for name in PROGRAMS if shutil.which(name) is None]:
        return f"not in the PATH: {', '.join(missing)}"
    if os.geteuid() != 0 or not Path("/sys/fs/cgroup/memory").is_dir():
        return "the kubelet needs root and cgroup v1"
    return ""


@contextlib.contextmanager
def running_node(image: str) -> Iterator[None]:
    """Run Kubernetes, with the project's Dockerfile built as localhost/IMAGE."""
    Path(os.environ["RAFT_TEST_HELM"]).mkdir(parents=True, exist_ok=True)
    host(NODE, "up", "setuptools", *map("\n".join, requirement_sets()))
    try:
        build_image(image, ROOT)
        yield
    finally:
        host(NODE, "down")


def build_image(image: str, source: Path) -> None:
    host(NODE, "build", image, source / "examples/clusters/docker/Dockerfile", source)


class Shell:
    """bash on the node, in one directory, with this checkout's raftctl."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.namespace = "default"

    def endpoint(self, pod: str) -> str:
        return f"{pod}.raft.{self.namespace}.svc.cluster.local:7001"

    def _command(self, lines: str) -> list[str | Path]:
        return [NODE, "exec", "bash", "-c", f"set -eo pipefail; PATH={Path(sys.executable).parent}:$PATH\n{lines}"]

    def start(self, lines: str, **options) -> subprocess.Popen[str]:
        return subprocess.Popen(
            self._command(lines), cwd=self.directory, stdin=subprocess.DEVNULL, text=True, **options
        )

    def attempt(self, lines: str) -> subprocess.CompletedProcess[str]:
        options = {"stdin": subprocess.DEVNULL, "capture_output": True, "text": True, "timeout": STEP_SECONDS}
        return subprocess.run(self._command(lines), cwd=self.directory, **options)

    def type(self, lines: str) -> str:
        """Run lines that must succeed, and return their standard output."""
        done = self.attempt(lines)
        if done.returncode != 0:
            pods = self.attempt("kubectl get pods,pvc; kubectl logs --prefix --tail 15 -l app.kubernetes.io/name=raft")
            raise AssertionError(f"{lines}\n{done.stdout}{done.stderr}\n{pods.stdout}")
        return done.stdout

    def wait_for(self, lines: str) -> None:
        """Repeat lines until they succeed."""
        wait_until(lambda: self.attempt(lines).returncode == 0, lines)


class Writer:
    """Puts keys in the background. Each start is a new process with new keys."""

    def __init__(self, shell: Shell) -> None:
        self._shell = shell
        self._record, self._stop = shell.directory / "acknowledged", shell.directory / "stop"
        self._process: subprocess.Popen[str] | None = None
        self._runs = itertools.count()

    @property
    def _program(self) -> str:
        endpoints = ",".join(self._shell.endpoint(f"raft-{n}") for n in range(3))
        return f"RAFTCTL_ENDPOINTS={endpoints} RAFTCTL_CREDENTIALS=pki/billing python {WRITER}"

    def fill(self, mebibytes: int) -> None:
        """Add that much data, which `found` leaves out."""
        self._shell.type(f"{self._program} fill {mebibytes}")

    def start(self) -> None:
        self._stop.unlink(missing_ok=True)
        with self._record.open("a") as record, (self._shell.directory / "failed").open("a") as failed:
            line = f"{self._program} write {next(self._runs)} {self._stop}"
            self._process = self._shell.start(line, stdout=record, stderr=failed)

    def stop(self) -> None:
        if self._process is not None:
            self._stop.touch()
            assert self._process.wait(STEP_SECONDS) == 0, (self._shell.directory / "failed").read_text()
            self._process = None

    @property
    def acknowledged(self) -> dict[str, float]:
        """The time of each acknowledged write, by its key."""
        lines = self._record.read_text().split("\n")[:-1]
        return {key: float(when) for key, when in map(str.split, lines)}

    def go_back_to(self, acknowledged: dict[str, float]) -> None:
        """Expect only these writes from now on, as after a restore. The writer must be stopped."""
        self._record.write_text("".join(f"{key} {when}\n" for key, when in acknowledged.items()))

    def found(self) -> set[str]:
        """Return the keys that a new client reads."""
        return set(self._shell.type(f"{self._program} read").split())

    def check(self) -> None:
        """Fail unless the cluster acknowledges further writes, and has all earlier ones."""
        count = len(self.acknowledged)
        wait_until(lambda: len(self.acknowledged) > count + 5, "further writes")
        expected = self.acknowledged.keys()
        assert expected - self.found() == set()
