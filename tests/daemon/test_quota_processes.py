"""The quota and the size of the history, with real nodes."""

import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from raftnode.client import Client, ErrorCode, Refused
from raftnode.testing.nodes import READY_SECONDS, NodeProcesses, reserved_ports
from raftnode.wire import kv
from raftnode.wire.client import Read
from raftnode.wire.codes import Refusal

VALUE = bytes(512 << 10)


def fill(client: Client, puts: int, prefix: int = 0) -> None:
    """Write until the quota refuses it, which must happen within so many puts."""
    with pytest.raises(Refused) as caught:
        _ = [client.put(f"{prefix}/{number}", VALUE) for number in range(puts)]
    assert (caught.value.code, caught.value.reason_code) == (ErrorCode.NO_SPACE, Refusal.QUOTA)


def test_a_node_refuses_writes_before_its_memory_ends(tmp_path: Path) -> None:
    with reserved_ports(1) as (port,):
        nodes = NodeProcesses(tmp_path, [f"127.0.0.1:{port}"])
        script = 'ulimit -c 0 -d 307200; exec "$0" -m raftnode run --data-dir "$1"'
        command = ["bash", "-c", script, sys.executable, nodes.data_dir("n1")]
        with subprocess.Popen(command, stderr=subprocess.PIPE) as node:
            try:
                assert any(b"node.listening" in line for line in node.stderr)
                with Client(nodes.endpoints, timeout=READY_SECONDS) as client, ThreadPoolExecutor(16) as pool:
                    client.put("first", "v")
                    list(pool.map(lambda prefix: fill(client, 800, prefix), range(16)))
                    with client.lock("lock"):
                        assert client.get("first")
                        assert client.delete("first")
            finally:
                node.kill()


def test_restarted_nodes_respect_the_quota_of_a_voter_that_is_down(tmp_path: Path) -> None:
    with reserved_ports(3) as ports:
        nodes = NodeProcesses(tmp_path, [f"127.0.0.1:{port}" for port in ports], {"limits": {"history_bytes": "1MiB"}})
        (nodes.data_dir("n3") / "node.toml").write_text('[limits]\nquota_bytes = "2MiB"\n')
        (nodes.data_dir("n2") / "quotas.json").write_text("damaged")
        try:
            nodes.start("n1", "n3")
            nodes.wait_for("the quota of n3 on n1", lambda found: "n1" in found and found["n1"].quota.member == "n3")
            nodes.kill()
            nodes.start("n1", "n2")
            nodes.wait_for("it on n2", lambda found: "n2" in found and found["n2"].quota.member == "n3")
            with Client(nodes.endpoints, timeout=READY_SECONDS) as client:
                fill(client, 5)
                changes = kv.decode_result(client.call(Read(0, kv.encode(kv.Changes(b"", 0)))).result)
                assert changes.lost_before, "2 MiB of changes do not fit into the history"
        finally:
            nodes.kill()
