"""Three machines with a network. Each is a network namespace, and the addresses exist only inside of them."""

import json
import os
import subprocess
import sys
from pathlib import Path
from typing import Any

from raftnode.client.deadline import Deadline
from raftnode.config.cluster_file import ClusterFile
from raftnode.provisioning.format import format_node

PORT = 7001
PATIENCE = 60.0
"""How long a finding may take on a busy machine."""


def ip(*arguments: str) -> None:
    subprocess.run(["ip", *arguments], check=True, capture_output=True, timeout=60)


class Machines:
    """Machines 1 to 3 with n1 to n3, at 10.9.8.11 to 10.9.8.13. Machine 0 connects them."""

    def __init__(self, path: Path, prefix: str) -> None:
        self.path, self._prefix = path, prefix
        self._nodes: dict[int, subprocess.Popen[bytes]] = {}
        programs = os.path.dirname(sys.executable)
        self._environment = {**os.environ, "PATH": f"{programs}:{os.environ['PATH']}"}
        nodes = "".join(f'[[node]]\nid = {i}\nname = "n{i}"\naddress = "10.9.8.1{i}:{PORT}"\n' for i in (1, 2, 3))
        (path / "cluster.toml").write_text(f'[cluster]\nname = "demo"\n{nodes}')

    def name(self, machine: int) -> str:
        return f"{self._prefix}-{machine}"

    def connect(self) -> None:
        """Make the machines and their network."""
        for machine in range(4):
            ip("netns", "add", self.name(machine))
            ip("-n", self.name(machine), "link", "set", "lo", "up")
        ip("-n", self.name(0), "link", "add", "br0", "type", "bridge")
        ip("-n", self.name(0), "link", "set", "br0", "up")
        for i in (1, 2, 3):
            ip("-n", self.name(0), "link", "add", f"v{i}", "type", "veth", "peer", "eth0", "netns", self.name(i))
            ip("-n", self.name(0), "link", "set", f"v{i}", "master", "br0", "up")
            ip("-n", self.name(i), "addr", "add", f"10.9.8.1{i}/24", "dev", "eth0")
            ip("-n", self.name(i), "link", "set", "eth0", "up")

    def directory(self, machine: int) -> Path:
        return self.path / f"n{machine}"

    def format(self, machine: int) -> None:
        """Write an empty data directory."""
        format_node(ClusterFile.load(self.path / "cluster.toml"), f"n{machine}", self.directory(machine))
        settings = f'[node]\nlisten = "0.0.0.0:{PORT}"\n[tls]\nmode = "off"\n'
        (self.directory(machine) / "node.toml").write_text(settings)

    def start(self, machine: int) -> None:
        words = ["ip", "netns", "exec", self.name(machine), "raftnode", "run", "--data-dir", self.directory(machine)]
        with open(self.path / f"log{machine}", "ab") as log:
            self._nodes[machine] = subprocess.Popen(words, env=self._environment, stdout=log, stderr=log)

    def stop(self, machine: int) -> None:
        node = self._nodes.pop(machine)
        node.terminate()
        node.wait(30)

    def end(self) -> None:
        """Stop the nodes and take the network away."""
        for node in self._nodes.values():
            node.kill()
            node.wait(30)
        for machine in range(4):
            subprocess.run(["ip", "netns", "del", self.name(machine)], capture_output=True, timeout=60)

    def type(self, machine: int, command: str, *, check: bool = True) -> str:
        """Type a command on a machine, and return its output."""
        words = ["ip", "netns", "exec", self.name(machine), "bash", "-c", command]
        done = subprocess.run(words, env=self._environment, capture_output=True, text=True, timeout=120)
        assert not check or done.returncode == 0, (command, done.stderr)
        return done.stdout

    def verify(self) -> None:
        """Wait for the nodes that were just started, and fail unless `cluster verify` says EQUAL."""
        self.type(1, f"raftctl wait -e 10.9.8.11:{PORT} --members 3 --timeout {PATIENCE}s")
        verdict = self.type(1, f"raftctl cluster verify -e 10.9.8.11:{PORT} -o name")
        assert verdict == "equal\n"

    def examine(self, machine: int, code: str) -> dict[str, Any]:
        """Let doctor look at the node's directory until its first finding is `code`; "": until it finds nothing."""
        deadline = Deadline(PATIENCE)
        while True:
            found = json.loads(
                self.type(machine, f"raftctl doctor -o json --data-dir {self.directory(machine)}", check=False)
            )["findings"]
            if (found[0]["code"] if found else "") == code:
                return found[0] if found else {}
            assert deadline.pause(0.5), found
