"""A real cluster with TLS that tests attack, and credentials for whoever attacks it."""

import contextlib
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from raftnode.client import Client
from raftnode.client.connections.tls import TlsConfig
from tests.support.certificates import Authority, authority
from tests.support.processes import ProcessCluster

PATIENCE = 20.0
"""Seconds that anything in these tests may take on a busy machine."""


class Target:
    """The cluster that is attacked."""

    def __init__(self, cluster: ProcessCluster, files: Path) -> None:
        self.cluster = cluster
        self._files = files
        self.admin = self.certificate("raft://test/client/admin?role=admin")
        cluster.trust = TlsConfig(self.admin)

    def certificate(self, *uris: str, ca: Authority | None = None, **details: Any) -> Path:
        place = self._files / str(len(list(self._files.iterdir())))
        return (ca or authority()).issue(place, *uris, **details)

    def client(self, timeout: float = PATIENCE) -> Client:
        return Client(self.cluster.endpoints, credentials=self.admin, timeout=timeout)


@contextlib.contextmanager
def running_target(path: Path, settings: dict[str, dict[str, object]] | None = None) -> Iterator[Target]:
    """Give a cluster of three nodes with a leader, which let in only whom the tests' authority vouches for."""
    cluster = ProcessCluster(path, 3, (settings or {}) | {"tls": {"mode": "required"}})
    (path / "files").mkdir()
    for name in cluster.names:
        authority().issue(cluster.data_dir(name) / "tls", f"raft://test/node/{name}")
    target = Target(cluster, path / "files")
    try:
        cluster.start()
        cluster.wait_leader()
        yield target
    finally:
        cluster.kill()
