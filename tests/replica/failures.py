"""Ways in which a voter of a simulated cluster fails."""

from collections.abc import Callable

from tests.support.replicas import DATA, Client, Cluster

MOMENTS = (0.0, 0.05, 0.5, 1.9, 6.0)
"""Seconds after a voter's end: before, around and long after the time in which silence is noticed."""


def kill(cluster: Cluster, leader: int, node: int) -> None:
    """Its connections break with it."""
    cluster.kill(node)


def pause(cluster: Cluster, leader: int, node: int) -> None:
    """Its connections stay open: only silence shows that it stands still."""
    cluster.nodes[node].paused = True


def cut(cluster: Cluster, leader: int, node: int) -> None:
    """Nothing gets through in either direction."""
    cluster.network.cut(leader, node)


def mute(cluster: Cluster, leader: int, node: int) -> None:
    """It hears, and cannot be heard."""
    cluster.network.cut_one_way(node, leader)


ENDS = (kill, pause, cut, mute)


End = Callable[[Cluster, int, int], None]


def set_back(cluster: Cluster, node: int, wal: dict[str, bytes]) -> None:
    """Give a node that does not run an earlier state of its log."""
    fs = cluster.nodes[node].fs
    for path in [path for path in fs.files() if path.startswith(f"{DATA}/wal/")]:
        fs.remove(path)
    for path, content in wal.items():
        fs.put(path, content)


def wal_of(cluster: Cluster, node: int) -> dict[str, bytes]:
    fs = cluster.nodes[node].fs
    return {path: fs.contents(path) for path in fs.files() if path.startswith(f"{DATA}/wal/")}


def three(seconds: float, end: End) -> tuple[Cluster, Client, int, int, int]:
    """Return a cluster of three, a client, the leader, the voter that ended `seconds` ago, and the other one."""
    cluster = Cluster()
    client = cluster.client()
    leader = cluster.leader()
    cluster.settle()
    cluster.run_for(0.3)
    gone, left = cluster.followers(leader)
    end(cluster, leader, gone)
    cluster.run_for(seconds)
    assert cluster.leading() == leader
    return cluster, client, leader, gone, left
