"""The guide's script for a scaling group removes a dead predecessor, and no member that runs or restarts."""

import json
import subprocess
from contextlib import ExitStack
from functools import cached_property
from pathlib import Path
from unittest.mock import patch

import pytest

from raftnode.cli_common.errors import EXIT_NOT_ALLOWED
from raftnode.client.deadline import Deadline
from tests.support.documents import shell_environment, snippets_of
from tests.support.processes import free_ports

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

    def kill(self, node: subprocess.Popen[bytes], name: str) -> None:
        """Kill a follower, so that no election follows."""
        self.ask("member transfer n1")
        node.kill()
        node.wait()
        self.await_silence(name, 0)

    def await_silence(self, name: str, seconds: float) -> None:
        """Wait until a plan without this member is allowed."""
        self.write_file("without.toml", *(member for member in self.members() if member != name))
        line = (
            f"raftctl cluster plan without.toml --dead-after {seconds} -e {self.addresses['n1']} --credentials pki/n1"
        )
        deadline = Deadline(120)
        options = {"cwd": self.folder, "env": self.environment, "capture_output": True, "text": True}
        while (done := subprocess.run(line.split(), **options)).returncode:
            assert deadline.pause(0.2), done.stderr

    def run_script(
        self, *listed: str, list_status: int = 0, dead_after: str = "10m"
    ) -> subprocess.CompletedProcess[str]:
        """Run it on the machine of n4, while the cloud lists these machines."""
        lines = "".join(f"echo {name} {self.addresses[name]}; " for name in listed)
        script = f"list-machines() {{ {lines}return {list_status}; }}\n" + SCRIPT
        script = script.replace("/var/lib/raftnode/tls", "pki/n4").replace("-after 10m", f"-after {dead_after}")
        environment = self.environment | {"CLUSTER_ID": self.cluster_id, "NODE_NAME": "n4"}
        return subprocess.run(["bash", "-c", script], cwd=self.folder, env=environment, capture_output=True, text=True)


def assert_spared(done: subprocess.CompletedProcess[str], reason: str) -> None:
    assert (done.returncode, "E_NOT_DEAD" in done.stderr, reason in done.stderr) == (6, True, True), done.stderr


def test_only_a_member_that_has_long_been_down_is_removed(tmp_path: Path) -> None:
    with ExitStack() as running:
        group = Group(tmp_path, running)
        *_, predecessor = [group.boot(name, "n1", "n2", "n3") for name in ("n1", "n2", "n3")]
        group.ask("wait --voters 3 --health healthy")
        # Without n4 in the list, the plan is empty, although n4 has not joined.
        assert "it lacks this machine" in group.run_script("n1", "n2", "n3").stderr
        group.boot("n4", "n1", "n2", "n4")
        group.ask("wait --voters 4 --health healthy")

        assert_spared(group.run_script("n1", "n3", "n4", dead_after="0"), "n2 is healthy")
        with patch.dict(group.addresses, n2=f"127.0.0.1:{free_ports(1)[0]}"):
            assert_spared(group.run_script(*NAMES, dead_after="0"), "n2 is healthy")
        group.kill(predecessor, "n3")
        assert_spared(group.run_script("n1", "n2", "n4"), "n3 is down")
        assert group.run_script(dead_after="0").returncode != 0
        assert group.run_script("n1", "n2", "n4", list_status=1, dead_after="0").returncode != 0
        predecessor = group.boot("n3", "n1", "n2", "n3")
        group.ask("wait --voters 4 --health healthy")

        group.kill(predecessor, "n3")
        for result in ("changed: true", "changed: false"):
            current = group.run_script("n1", "n2", "n4", dead_after="0")
            assert (current.returncode, result in current.stdout) == (0, True), current.stderr
            assert group.members() == ["n1", "n2", "n4"]
        group.ask("wait --health healthy")


def test_one_run_replaces_a_member_at_its_address_after_a_restart_of_the_others(tmp_path: Path) -> None:
    """The restarted leader has never heard from n3."""
    with ExitStack() as running:
        group = Group(tmp_path, running)
        nodes = [group.boot(name, "n1", "n2", "n3") for name in ("n1", "n2", "n3")]
        group.ask("wait --voters 3 --health healthy")
        for node in nodes:
            node.kill()
            node.wait()
        for name in ("n1", "n2"):
            group.boot(name, "n1", "n2", "n3")
        group.addresses["n4"] = group.addresses["n3"]
        group.boot("n4", "n1", "n2", "n4")
        group.ask("wait --leader")
        assert_spared(group.run_script("n1", "n2", "n4"), "n3 is down")
        group.await_silence("n3", 3)

        done = group.run_script("n1", "n2", "n4", dead_after="3s")
        assert done.returncode == 0, done.stderr
        assert group.members() == ["n1", "n2", "n4"]
        group.ask("wait --voters 3 --health healthy")
        # n4 could revoke only once it had joined.
        with pytest.raises(subprocess.CalledProcessError) as refusal:
            group.raftctl(f"whoami -e {group.addresses['n1']} --credentials pki/n3")
        assert refusal.value.returncode == EXIT_NOT_ALLOWED
