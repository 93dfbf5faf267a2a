"""A lease on the real nodes of `raftnode.testing`."""

from pathlib import Path

from raftnode.testing.cluster import running_cluster
from tests.support.waiting import wait_until


def test_a_renewed_lease_survives_a_leader_and_an_abandoned_one_expires(tmp_path: Path) -> None:
    with running_cluster(tmp_path) as cluster:
        client = cluster.client()
        with client.lease(12) as lease:
            client.put("kept", "v", lease=lease)
            with cluster.client() as other:
                other.put("abandoned", "v", lease=other.lease(13).grant())
            cluster.kill_leader()
            wait_until(lambda: client.get("abandoned") is None)
            assert client.get("kept")
        assert client.get("kept") is None
