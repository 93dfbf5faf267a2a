"""What a client says about itself."""

import pytest

from raftnode import __version__
from raftnode.client import Client
from raftnode.client.connections.guard import ClusterGuard
from tests.support.fake_node import FakeCluster


@pytest.mark.parametrize(
    ("argv", "program"),
    [
        (["/srv/billing/worker.py", "--password", "secret"], b"worker.py"),
        (["/usr/lib/python3/billing/__main__.py"], b"billing"),
        (["billing/"], b"billing"),
        (["caf\udce9.py"], b"caf?.py"),
        (["x" * 5000], b"x" * 256),
        *(([word, "secret"], b"python") for word in ("", "-", "-c", "-m", "__main__.py")),
        ([], b"python"),
    ],
)
def test_a_client_names_its_version_and_its_program_without_arguments(monkeypatch, argv, program):
    monkeypatch.setattr("sys.argv", argv)
    with FakeCluster(1) as cluster, Client(cluster.endpoints) as client:
        client.put("a", "1")
    assert {(hello.version, hello.program) for hello in cluster.nodes[1].hellos} == {(__version__, program)}


def test_a_chosen_program_also_applies_to_other_clusters():
    guard = ClusterGuard()
    guard.program = "chosen"
    assert guard.for_any_cluster().hello().program == b"chosen"
