"""A restored cluster neither hands out nor probes the URLs in its backup, which lead to the former cluster."""

import json
import shutil
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from raftctl.recovery.dated_id import dated_id
from raftnode.client import Client
from raftnode.wire.gateway import member_key
from raftnode.wire.kv import RANGE_LEVEL
from raftnode.wire.leases import LEASE_LEVEL
from tests.gateway.processes import Gateway, running_gateway
from tests.support.processes import ProcessCluster, free_ports, running_cluster


def save_with_urls(cluster: ProcessCluster, level: int = LEASE_LEVEL) -> Path:
    """Return a backup in which the nodes 1 to 3 have gateways. No program listens at their URLs."""
    with Client(cluster.endpoints) as client:
        for node, port in enumerate(free_ports(3), 1):
            client.put(member_key(node, level), f"http://127.0.0.1:{port}")
    cluster.raftctl("snapshot", "save", str(backup := cluster.path / "backup.snap"))
    return backup


@contextmanager
def restored(path: Path, backup: Path, size: int) -> Iterator[ProcessCluster]:
    path.mkdir()
    cluster = ProcessCluster(path, size)
    file, cluster_id = cluster.cluster_file, dated_id(time.time())
    file.write_text(file.read_text().replace("[cluster]", f'[cluster]\nid = "{cluster_id}"'))
    for name in cluster.names:
        formatted = cluster.data_dir(name).rename(path / f"{name}.formatted")
        cluster.raftctl("snapshot", "restore", str(backup), "-f", str(file), "--name", name)
        shutil.copy(formatted / "node.toml", cluster.data_dir(name))
    try:
        cluster.start()
        cluster.wait_leader()
        yield cluster
    finally:
        cluster.kill()


def listed(gateway: Gateway) -> list[list[str]]:
    _, found = gateway.post("/v3/cluster/member/list", {})
    return [member.get("clientURLs", []) for member in found["members"]]


def probed(cluster: ProcessCluster) -> list[str]:
    return [each["url"] for each in json.loads(cluster.raftctl("status", "-o", "json").stdout)["gateways"]]


@pytest.mark.parametrize("level", [RANGE_LEVEL, LEASE_LEVEL], ids=["keys of 0.3.0", "present keys"])
def test_a_copy_has_only_the_urls_of_its_own_gateways(tmp_path: Path, level: int) -> None:
    with running_cluster(tmp_path, 1) as old:
        if level == LEASE_LEVEL:
            with running_gateway(tmp_path, old.endpoints[0]):
                assert len(probed(old)) == 1
        backup = save_with_urls(old, level)
        assert len(probed(old)) == 1
    with restored(tmp_path / "copy", backup, 2) as copy:
        assert probed(copy) == []
        with running_gateway(tmp_path, copy.endpoints[0]) as gateway:
            url = f"http://127.0.0.1:{gateway.port}"
            assert (listed(gateway), probed(copy)) == ([[url], []], [url])


def test_a_member_that_never_met_a_restored_node_has_no_former_url(tmp_path: Path) -> None:
    """The new members get the ids 2 and 3, which the former cluster had too."""
    with running_cluster(tmp_path, 1) as old, running_gateway(tmp_path, old.endpoints[0]):
        backup = save_with_urls(old)
    with restored(tmp_path / "copy", backup, 1) as copy:
        copy.add_voter("n2")
        copy.raftctl("member", "transfer", "n2")
        copy.raftctl("member", "remove", "n1", "--yes")
        copy.kill("n1")
        copy.names.remove("n1")
        del copy.addresses["n1"]
        copy.add_voter("n3")
        copy.raftctl("member", "transfer", "n3")
        assert [status.gateways for status in copy.statuses().values()] == [{}, {}]
        with running_gateway(tmp_path, copy.addresses["n3"]) as gateway:
            assert listed(gateway) == [[], [f"http://127.0.0.1:{gateway.port}"]]
