"""A pytest plugin with real nodes for the tests of a service that uses `raftnode.client`.

`raft_client` is a `Client` of a new cluster of one node, with an empty store. `raft_cluster` is a `RaftCluster` with a
leader. Give a subprocess `env=raft_cluster.environment`, so that its `Client.from_environment()` reaches that cluster.

Each test gets new nodes, also with pytest-xdist. They listen on loopback, at ports that the system chooses. Their logs
stay in pytest's temporary directory. For a fixture of your own with another scope, use `running_cluster()` of
`raftnode.testing.cluster`.

These nodes elect a leader sooner than by default, so the `ttl` of a lock or a key may be as short as 3 seconds.

Tests of your service
---------------------

This service counts visits:

    # visits.py
    from raftnode.client import Client


    class Visits:
        def __init__(self, endpoints: str) -> None:
            self.client = Client(endpoints, timeout=30.0)

        def count(self, page: str) -> int:
            return self.client.incr(f"visits/{page}")

        def close(self) -> None:
            self.client.close()

Load the plugin in the conftest.py at the root of your tests:

    # conftest.py
    pytest_plugins = ["raftnode.testing.pytest"]

The tests then use the fixtures by their names:

    # test_visits.py
    from contextlib import closing

    from raftnode.client import Client
    from raftnode.testing.cluster import RaftCluster
    from visits import Visits


    def test_store_is_empty(raft_client: Client) -> None:
        assert list(raft_client.list("visits/")) == []


    def test_each_visit_counts_once(raft_cluster: RaftCluster) -> None:
        with closing(Visits(raft_cluster.endpoints_string)) as visits:
            assert visits.count("home") == 1

            killed = raft_cluster.kill_leader()
            assert visits.count("home") == 2
            raft_cluster.start(killed)

            with raft_cluster.freeze():  # the leader's process stops
                assert visits.count("home") == 3

            with raft_cluster.cut():  # the leader's network carries nothing
                assert visits.count("home") == 4

            raft_cluster.kill(raft_cluster.followers()[0])  # or by name: kill("n2")
            assert visits.count("home") == 5
"""

from collections.abc import Iterator

import pytest

from raftnode.client import Client
from raftnode.testing.cluster import RaftCluster, running_cluster, running_node
from raftnode.testing.nodes import READY_SECONDS


@pytest.fixture
def raft_client(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Client]:
    """A client of a new cluster of one node, with an empty store."""
    with (
        running_node(tmp_path_factory.mktemp("raft_client")) as endpoint,
        Client(endpoint, timeout=READY_SECONDS) as client,
    ):
        yield client


@pytest.fixture
def raft_cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[RaftCluster]:
    """A new cluster of three nodes with a leader, which the test can kill, freeze and partition."""
    with running_cluster(tmp_path_factory.mktemp("raft_cluster")) as cluster:
        yield cluster
