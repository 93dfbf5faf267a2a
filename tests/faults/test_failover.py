"""One failover of real nodes, short enough for every run. test_kill_processes.py kills many more, under load."""

from raftnode.client import Client
from tests.faults.clusters import running_cluster
from tests.support.processes import READY_SECONDS


def test_acknowledged_writes_survive_a_killed_leader(tmp_path):
    with running_cluster(tmp_path) as cluster, Client(cluster.endpoints, timeout=READY_SECONDS) as client:
        assert [client.incr("count") for _ in range(3)] == [1, 2, 3]
        cluster.kill(cluster.wait_leader())
        assert client.incr("count") == 4
