"""Fills and frees the disk of a simulated node."""

from tests.support.replicas import Cluster


def used_bytes(cluster: Cluster, node: int) -> int:
    fs = cluster.nodes[node].fs
    return sum(len(fs.contents(path)) for path in fs.files())


def fill(cluster: Cluster, node: int, room: int = 100) -> None:
    """Leave a node's disk so many bytes."""
    cluster.nodes[node].fs.capacity_bytes = used_bytes(cluster, node) + room


def make_room(cluster: Cluster, node: int) -> None:
    cluster.nodes[node].fs.capacity_bytes = None
