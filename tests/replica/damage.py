"""Writes, lists and damages the files of a simulated cluster."""

from raftnode.wire import client as wire
from tests.support.replicas import Client, Cluster, Node, put


def fill(cluster: Cluster, client: Client, count: int, value: bytes = b"v") -> None:
    for number in range(count):
        assert isinstance(client.ask(cluster.leader(), put(client, b"k%d" % (number % 50), value)), wire.Written)
    cluster.settle()
    cluster.run_for(1.0)


def files(node: Node, ending: str) -> list[str]:
    return sorted(path for path in node.fs.files() if path.endswith(ending))


def damage(node: Node, path: str) -> None:
    """Flip a bit in the middle of a file."""
    node.fs.flip_bit(path, 4 * len(node.fs.contents(path)))
