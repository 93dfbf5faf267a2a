"""The cluster behind forwarded ports is really out of direct reach. Otherwise its tests would prove nothing."""

from pathlib import Path

import pytest

from raftnode.client.deadline import Deadline
from raftnode.client.dispatch.fanout import ask_all
from raftnode.wire.client import GetStatus
from tests.support.forwarded import forwarded_cluster


@pytest.mark.parametrize("tls", [False, True], ids=["plain", "tls"])
def test_only_the_forwarded_ports_and_the_balancer_reach_the_nodes(tmp_path: Path, tls: bool) -> None:
    with forwarded_cluster(tmp_path, tls=tls) as cluster:

        def answering(*addresses: str) -> list[str]:
            found = ask_all(addresses, GetStatus(0), Deadline(5.0), trust=cluster.trust)
            return sorted(answer.status.node_name for answer in found.answers.values())

        assert answering(*cluster.forwarded.values()) == ["n1", "n2", "n3"]
        assert cluster.refused == []
        assert answering(*cluster.endpoints) == []
        assert set(cluster.refused) == set(cluster.endpoints)
        balancer = cluster.forward("n1", "n2", "n3").address
        assert [answering(balancer) for _ in range(4)] == [["n1"], ["n2"], ["n3"], ["n1"]]
