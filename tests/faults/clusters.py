"""The clusters of the fault tests. When a test ends, all nodes run again, and `cluster verify` must say EQUAL."""

import contextlib
import signal
from collections.abc import Iterator
from pathlib import Path

from raftctl.cluster.connection import Cluster
from raftctl.cluster.verification import verify_members
from raftnode.client.deadline import Deadline
from raftnode.testing.nodes import NodeProcesses
from tests.support import processes, proxy, target
from tests.support.processes import READY_SECONDS, ProcessCluster
from tests.support.verification import assert_equal, no_progress

Settings = dict[str, dict[str, object]]


def assert_members_equal(nodes: NodeProcesses) -> None:
    """Resume stopped nodes, start the members that have ended, and compare all as `cluster verify` does."""
    for name in nodes.running:
        nodes.signal(name, signal.SIGCONT)
    nodes.silent.clear()
    if not nodes.running:
        nodes.start()
    leader = nodes.wait_leader()
    members = [member.name for member in nodes.wait_for("the leader", lambda found: leader in found)[leader].members]
    for name in set(members).difference(nodes.running):
        nodes.start(name)
    nodes.wait_started(*members)
    with Cluster([nodes.addresses[leader]], Deadline(READY_SECONDS), trust=nodes.trust) as cluster:
        assert_equal(verify_members(cluster, READY_SECONDS, no_progress))


@contextlib.contextmanager
def running_cluster(path: Path, size: int = 3, settings: Settings | None = None) -> Iterator[processes.ProcessCluster]:
    """Give a cluster with a leader."""
    with processes.running_cluster(path, size, settings) as cluster:
        yield cluster
        assert_members_equal(cluster)


@contextlib.contextmanager
def proxied_cluster(
    path: Path, seed: int = 0, settings: Settings | None = None, kind: type[proxy.FaultyProxy] = proxy.FaultyProxy
) -> Iterator[tuple[processes.ProcessCluster, proxy.ProxyNetwork]]:
    """Give a cluster with a leader, whose connections go through proxies."""
    with proxy.proxied_cluster(path, seed=seed, settings=settings, kind=kind) as (cluster, network):
        yield cluster, network
        network.faults.heal()
        assert_members_equal(cluster)


@contextlib.contextmanager
def running_target(path: Path, settings: Settings | None = None) -> Iterator[target.Target]:
    """Give a cluster with a leader, which requires TLS."""
    with target.running_target(path, settings) as found:
        yield found
        assert_members_equal(found.cluster)


def lead_with(cluster: ProcessCluster, name: str) -> None:
    """Hand leadership to a node, which another election may take away again at once."""
    deadline = Deadline(READY_SECONDS)
    while cluster.wait_leader() != name:
        cluster.raftctl("member", "transfer", name, check=False)
        assert not deadline.passed, f"{name} does not come to lead"


def leaves(cluster: ProcessCluster, name: str) -> None:
    """Remove a member, and end its process."""
    done = cluster.raftctl("member", "remove", name, "--yes")
    assert done.stdout.startswith("changed: true"), done
    cluster.kill(name)
    del cluster.addresses[name]
    cluster.names.remove(name)
