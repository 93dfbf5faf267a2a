"""`RaftCluster`: what its faults do to real nodes."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from raftnode.client import Client, ClientError
from raftnode.testing.cluster import RaftCluster, running_cluster
from raftnode.testing.nodes import READY_SECONDS, NodeProcesses, reserved_ports


@pytest.fixture(scope="module")
def path(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return tmp_path_factory.mktemp("cluster")


@pytest.fixture(scope="module")
def cluster(path: Path) -> Iterator[RaftCluster]:
    """Each test leaves it whole."""
    with running_cluster(path) as cluster:
        yield cluster


@pytest.mark.parametrize("fault", [RaftCluster.freeze, RaftCluster.cut])
def test_a_faulty_leader_answers_again_after_the_block(cluster: RaftCluster, fault: type) -> None:
    """During the fault it answers no client, and another node leads."""
    old = cluster.wait_leader()
    address = next(member.address for member in cluster.client().members() if member.name == old)
    with fault(cluster) as name:
        assert name == old
        with Client(address, timeout=0.5) as client, pytest.raises(ClientError):
            client.get("a", consistency="local")
        assert cluster.wait_leader() != old
    with Client(address, timeout=READY_SECONDS) as client:
        client.get("a", consistency="local")


def test_a_cut_breaks_no_connection(cluster: RaftCluster, path: Path) -> None:
    """The old leader takes part again, on the connections that it had."""

    def connections() -> int:
        return sum(log.read_text().count("event=peer.connected") for log in path.glob("n*.log"))

    client = cluster.client()
    before = connections()
    with cluster.cut() as old:
        new = cluster.wait_leader()
        client.put("a", "1")
    (third,) = {"n1", "n2", "n3"} - {old, new}
    with cluster.freeze(third):
        client.put("a", "2")  # needs the old leader's acknowledgement
    assert connections() == before


def test_heal_undoes_every_fault(cluster: RaftCluster) -> None:
    """Two faults leave no majority."""
    cluster.freeze()
    cluster.cut()
    with pytest.raises(ClientError):
        cluster.client(timeout=0.5).put("a", "3")
    cluster.heal()
    cluster.client().put("a", "4")


def test_a_killed_node_starts_again_with_its_data(cluster: RaftCluster) -> None:
    """It can be neither frozen while it is down, nor started twice."""
    client = cluster.client()
    client.put("kept", "1")
    killed = cluster.kill_leader()
    with pytest.raises(ValueError, match=f"{killed} is not running"):
        cluster.freeze(killed)
    cluster.start(killed)
    with pytest.raises(ValueError, match=f"{killed} is running"):
        cluster.start(killed)
    with cluster.freeze():
        item = client.get("kept")
    assert item is not None
    assert item.value == b"1"


def test_any_node_can_be_killed(cluster: RaftCluster) -> None:
    """First a follower, then a frozen node, then the last one. All come back with their data."""
    client = cluster.client()
    first, second = cluster.followers()
    assert cluster.kill(first) == first
    with pytest.raises(ValueError, match=f"{first} is not running"):
        cluster.kill(first)
    client.put("survives", "1")
    assert len(cluster.followers()) == 1
    assert first not in cluster.followers()
    with cluster.freeze(second):
        cluster.kill(second)
    (last,) = set(cluster.names) - {first, second}
    cluster.kill(last)
    for name in cluster.names:
        cluster.start(name)
    assert client.get("survives") is not None


@pytest.mark.parametrize("method", [RaftCluster.kill, RaftCluster.start, RaftCluster.freeze, RaftCluster.cut])
def test_the_error_for_a_wrong_name_lists_the_nodes(cluster: RaftCluster, method: type) -> None:
    with pytest.raises(ValueError, match="there is no node 'n4': the nodes are n1, n2, n3"):
        method(cluster, "n4")


def test_the_error_shows_why_a_node_did_not_start(tmp_path: Path) -> None:
    """The end of the log comes with the exception, as soon as the process has ended."""
    with reserved_ports(1) as (port,):
        nodes = NodeProcesses(tmp_path, [f"127.0.0.1:{port}"], {"log": {"level": "loud"}})
        nodes.start()
        try:
            with pytest.raises(AssertionError, match=r"n1 did not start: exit code 2\n(.*\n)*.*log.level = \"loud\""):
                nodes.wait_started()
        finally:
            nodes.kill()
