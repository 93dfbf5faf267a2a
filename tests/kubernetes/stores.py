"""The two stores under Kubernetes: three nodes with their gateways, and three members of etcd as the control."""

import http.client
import json
import shutil
import subprocess
import time
from abc import ABC, abstractmethod
from contextlib import closing
from pathlib import Path
from typing import Any

from tests.kubernetes.programs import WAIT_S, Programs, eventually, options
from tests.support.processes import ProcessCluster, free_ports, python_module

MEMBERS = ("n1", "n2", "n3")
PROGRESS = "--experimental-watch-progress-notify-interval=5s"
"""The gateways notify as often."""


def _run(*command: str) -> str:
    done = subprocess.run(command, capture_output=True, text=True, timeout=WAIT_S)
    assert done.returncode == 0, done.stderr
    return done.stdout


class Members(Programs, ABC):
    """Three members that serve etcd's API. The names of a member's programs end with its name."""

    def __init__(self, path: Path) -> None:
        super().__init__(path)
        self.ports = dict(zip(MEMBERS, free_ports(3), strict=True))
        self.urls = {member: f"http://127.0.0.1:{port}" for member, port in self.ports.items()}
        self.backup = str(path / "backup")

    def programs_of(self, member: str) -> list[str]:
        return [name for name in self.commands if name.endswith(member)]

    def wait_healthy(self) -> None:
        eventually(lambda: all(self._ask(member, "GET", "/health")["health"] == "true" for member in MEMBERS))

    def leader(self) -> str:
        def leads(member: str) -> bool:
            status = self._ask(member, "POST", "/v3/maintenance/status")
            return "leader" in status and status["leader"] == status["header"]["member_id"]

        return eventually(lambda: next(filter(leads, MEMBERS), ""))

    def _ask(self, member: str, method: str, path: str) -> Any:
        with closing(http.client.HTTPConnection("127.0.0.1", self.ports[member], timeout=WAIT_S)) as connection:
            connection.request(method, path, "{}" if method == "POST" else None)
            return json.load(connection.getresponse())

    @abstractmethod
    def save(self) -> None:
        """Take a backup."""

    @abstractmethod
    def restore(self) -> None:
        """Stop the members, and start them from the backup."""


class RaftnodeMembers(Members):
    def __init__(self, path: Path) -> None:
        super().__init__(path)
        self._cluster = ProcessCluster(path)
        for member in MEMBERS:
            node = options(data_dir=self._cluster.data_dir(member))
            gateway = options(node=self._cluster.addresses[member], listen=f"127.0.0.1:{self.ports[member]}")
            self.commands[f"gateway-{member}"] = python_module("raftnode", "gateway", *gateway)
            self.commands[member] = python_module("raftnode", "run", *node)

    def wait_healthy(self) -> None:
        """A gateway is healthy without its own node, so wait for the nodes too."""
        super().wait_healthy()
        goal = max(status.commit_index for status in eventually(self._cluster.statuses).values())
        eventually(lambda: sum(status.applied_index >= goal for status in self._cluster.statuses().values()) == 3)

    def save(self) -> None:
        _run(*python_module("raftctl", "snapshot", "save", self.backup, "-e", ",".join(self._cluster.endpoints)))

    def import_keys(self, file: Path) -> None:
        given = options(format="etcd", expiring="skip", endpoint=",".join(self._cluster.endpoints))
        _run(*python_module("raftctl", "kv", "import", str(file), *given))

    def restore(self) -> None:
        """The gateways keep running."""
        self.stop(*MEMBERS)
        file, cluster_id = self._cluster.cluster_file, time.strftime("test@%Y%m%dT%H%M%SZ-short", time.gmtime())
        file.write_text(file.read_text().replace("[cluster]", f'[cluster]\nid = "{cluster_id}"'))
        for member in MEMBERS:
            shutil.rmtree(self._cluster.data_dir(member))
            _run(*python_module("raftctl", "snapshot", "restore", self.backup, "-f", str(file), "--name", member))
        self.start(*MEMBERS)


class EtcdMembers(Members):
    def __init__(self, path: Path, programs: Path) -> None:
        super().__init__(path)
        self._etcdctl = str(programs / "etcdctl")
        self._identities: dict[str, list[str]] = {}
        peers = {member: f"http://127.0.0.1:{port}" for member, port in zip(MEMBERS, free_ports(3), strict=True)}
        cluster = ",".join(map("=".join, peers.items()))
        for member, url in self.urls.items():
            self._identities[member] = options(
                name=member, data_dir=path / member, initial_cluster=cluster, initial_advertise_peer_urls=peers[member]
            )
            urls = options(listen_peer_urls=peers[member], listen_client_urls=url, advertise_client_urls=url)
            self.commands[member] = [str(programs / "etcd"), *self._identities[member], *urls, PROGRESS]

    def export_keys(self, file: Path) -> None:
        file.write_text(_run(self._etcdctl, "get", "--prefix", "", "-w", "json", "--endpoints", self.urls["n1"]))

    def save(self) -> None:
        _run(self._etcdctl, "snapshot", "save", self.backup, "--endpoints", self.urls["n1"])

    def restore(self) -> None:
        self.stop(*MEMBERS)
        for member in MEMBERS:
            shutil.rmtree(self.path / member)
            _run(self._etcdctl, "snapshot", "restore", self.backup, *self._identities[member])
        self.start(*MEMBERS)
