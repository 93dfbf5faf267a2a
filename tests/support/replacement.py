"""Another cluster takes over the addresses of scripted nodes, as after a restore."""

from collections.abc import Iterator, Sequence
from contextlib import contextmanager

from raftnode.wire.client import AnyRequest
from tests.support.fake_node import FakeCluster, FakeNode


@contextmanager
def replaced(old: FakeCluster, node_ids: Sequence[int] = (), cluster_id: str = "beef") -> Iterator[list[AnyRequest]]:
    """Replace these nodes, or all, by those of a cluster that node 1 leads. Yield the list of their requests."""
    requests: list[AnyRequest] = []
    with FakeCluster(len(old.nodes), cluster_id=cluster_id, level=4) as new:
        new.members = old.members
        for node_id in node_ids or old.nodes:
            old.stop(node_id)
            new.nodes[node_id].close()
            host, port = old.nodes[node_id].address.split(":")
            handler = new.nodes[node_id].handler
            new.nodes[node_id] = FakeNode(handler, node_id=node_id, cluster_id=cluster_id, listen=(host, int(port)))
            new.nodes[node_id].requests = requests
        yield requests
