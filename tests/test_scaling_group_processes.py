"""The guide's script for a scaling group removes a dead predecessor, and no member that runs."""

import json
import shutil
import subprocess
from contextlib import ExitStack
from functools import cached_property
from pathlib import Path
from unittest.mock import patch

import pytest

from tests.support.documents import shell_environment, snippets_of
from tests.support.processes import free_ports

pytestmark = pytest.mark.skipif(shutil.which("jq") is None, reason="jq is not installed")

(SCRIPT,) = snippets_of("Use a scaling group", "bash")
NAMES = ("n1", "n2", "n3", "n4")


class Group:
    """Directories stand for machines, whose nodes run the boot line with TLS."""

    def __init__(self, folder: Path, running: ExitStack) -> None:
        self.folder, self.running = folder, running
        self.addresses = {name: f"127.0.0.1:{port}" for name, port in zip(NAMES, free_ports(4), strict=True)}
        self.environment = shell_environment(folder)
        self.write_file("cluster.toml", *NAMES)
        self.raftctl("tls init")
        self.raftctl(f"tls node {' '.join(NAMES)}")

    def write_file(self, file: str, *names: str) -> None:
        nodes = [f'[[node]]\nid = {name[1]}\nname = "{name}"\naddress = "{self.addresses[name]}"\n' for name in names]
        (self.folder / file).write_text('[cluster]\nname = "prod"\n' + "".join(nodes))

    def raftctl(self, line: str) -> str:
        return subprocess.check_output(["raftctl", *line.split()], cwd=self.folder, env=self.environment, text=True)

    def ask(self, line: str) -> str:
        return self.raftctl(f"{line} -e {self.addresses['n1']} --credentials pki/n1 --timeout 2m")

    @cached_property
    def cluster_id(self) -> str:
        return json.loads(self.ask("status -o json"))["cluster"]["id"]

    def members(self) -> list[str]:
        return sorted(self.ask("member list -o name").split())

    def boot(self, name: str, *listed: str) -> subprocess.Popen[bytes]:
        self.write_file(f"{name}.toml", *listed)
        line = f"raftnode run --cluster-file {name}.toml --name {name} --data-dir {name} --credentials pki/{name}"
        node = self.running.enter_context(subprocess.Popen(line.split(), cwd=self.folder, env=self.environment))
        self.running.callback(node.kill)
        return node

    def run_script(self, *listed: str, list_status: int = 0) -> subprocess.CompletedProcess[str]:
        """Run it on the machine of n4, while the cloud lists these machines."""
        lines = "".join(f"echo {name} {self.addresses[name]}; " for name in listed)
        script = f"list-machines() {{ {lines}return {list_status}; }}\n" + SCRIPT.replace(
            "/var/lib/raftnode/tls", "pki/n4"
        )
        environment = self.environment | {"CLUSTER_ID": self.cluster_id, "NODE_NAME": "n4"}
        return subprocess.run(["bash", "-c", script], cwd=self.folder, env=environment, capture_output=True, text=True)


def assert_stale(done: subprocess.CompletedProcess[str], reason: str) -> None:
    assert done.returncode == 1, done.stdout + done.stderr
    assert f"the list is stale: {reason}" in done.stderr


def test_only_a_current_list_removes_a_member(tmp_path: Path) -> None:
    with ExitStack() as running:
        group = Group(tmp_path, running)
        *_, predecessor = [group.boot(name, "n1", "n2", "n3") for name in ("n1", "n2", "n3")]
        group.ask("wait --voters 3 --health healthy")
        predecessor.kill()
        # The plan is empty until n4 has joined. `cluster apply` plans again, and would then remove n4.
        assert_stale(group.run_script("n1", "n2", "n3"), "it lacks this machine")
        group.boot("n4", "n1", "n2", "n4")
        group.ask("wait --leader --up n4")

        assert_stale(group.run_script("n1", "n4"), "the plan changes n2,")
        with patch.dict(group.addresses, n2=f"127.0.0.1:{free_ports(1)[0]}"):
            assert_stale(group.run_script("n1", "n2", "n4"), "the plan changes n2,")
        assert group.run_script().returncode != 0
        assert group.run_script("n1", "n2", "n4", list_status=1).returncode != 0
        assert group.members() == list(NAMES)

        for result in ("changed: true", "changed: false"):
            current = group.run_script("n1", "n2", "n4")
            assert (current.returncode, result in current.stdout) == (0, True), current.stderr
            assert group.members() == ["n1", "n2", "n4"]
        group.ask("wait --health healthy")
