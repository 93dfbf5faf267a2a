"""A running cluster gets TLS, another authority, and is plain again, while clients write all the time."""

import signal
from collections.abc import Sequence
from pathlib import Path

import pytest

from raftnode.client.connections.tls import TlsConfig
from tests.faults.clusters import running_cluster
from tests.support.certificates import Authority, authority
from tests.support.load import load
from tests.support.processes import ProcessCluster
from tests.support.scale import SECONDS_MAX

pytestmark = [pytest.mark.timeout(SECONDS_MAX)]


def test_a_cluster_moves_to_tls_and_to_another_authority_and_back_without_a_failed_write(tmp_path: Path) -> None:
    """The steps of raft-operations(7). A write that fails, or a history that is not linearizable, fails the load."""
    old, new = authority(), Authority.create("the next CA")
    uri = "raft://test/client/admin?role=admin"
    both = tmp_path / "admin, who trusts both"
    old.issue(both, uri, trusted=[old, new])
    with running_cluster(tmp_path) as cluster, load(cluster.endpoints, tmp_path) as clients:
        term = max(status.term for status in cluster.statuses().values())
        install(cluster, old, [old])
        reload(cluster, "optional")
        cluster.wait_for("links with TLS", lambda found: all(s.tls and not s.tls.plain_peers for s in found.values()))
        clients.move_to(both)
        cluster.trust = TlsConfig(both)
        reload(cluster, "required")
        clients.progress(5)

        install(cluster, old, [old, new])
        reload(cluster, "required")
        install(cluster, new, [old, new])
        reload(cluster, "required")
        next_admin = new.issue(tmp_path / "admin of the next CA", uri)
        clients.move_to(next_admin)
        cluster.trust = TlsConfig(next_admin)
        install(cluster, new, [new])
        reload(cluster, "required")
        clients.progress(5)

        reload(cluster, "optional")
        clients.move_to(None)
        cluster.trust = None
        reload(cluster, "off")
        clients.progress(5)
        assert max(status.term for status in cluster.statuses().values()) == term, "a step cost the cluster its leader"


def install(cluster: ProcessCluster, signer: Authority, trusted: Sequence[Authority]) -> None:
    """Give every node a new certificate of `signer`; each trusts all of `trusted`."""
    for name in cluster.names:
        signer.issue(cluster.data_dir(name) / "tls", f"raft://test/node/{name}", trusted=trusted)


def reload(cluster: ProcessCluster, mode: str) -> None:
    """Make every node read its settings and files again, one after the other, and wait until it has."""
    for name in cluster.names:
        directory = cluster.data_dir(name)
        (directory / "node.toml").write_text(f'[tls]\nmode = "{mode}"\n')
        before = cluster.log_text(name).count("event=tls.reloaded")
        cluster.signal(name, signal.SIGHUP)

        def is_done(_: object, name: str = name, before: int = before) -> bool:
            told = [line for line in cluster.log_text(name).splitlines() if "event=tls.reloaded" in line]
            return len(told) > before and f"mode={mode}" in told[-1]

        cluster.wait_for(f"{name} has read its files", is_done)
