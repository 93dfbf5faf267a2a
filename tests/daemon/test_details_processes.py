"""What a running node says about its process, machine and settings."""

import os
import time
from pathlib import Path

import pytest

from raftnode.client.deadline import Deadline
from raftnode.client.dispatch.fanout import ask_all
from raftnode.wire.client import GetDetails
from raftnode.wire.details import NodeDetails, decode_details
from tests.support.processes import ProcessCluster


def details(cluster: ProcessCluster) -> dict[str, NodeDetails]:
    """Return what each node says, by its name."""
    found = ask_all(cluster.endpoints, GetDetails(0, 50), Deadline(10.0))
    names = {address: name for name, address in cluster.addresses.items()}
    return {names[address]: decode_details(answer.details) for address, answer in found.answers.items()}


def have_all_met(found: dict[str, NodeDetails], leader: str) -> bool:
    met = [name for name, one in found.items() if len(one.peer_data_dirs) == 2 and one.sync and one.sync.count]
    return len(met) == 3 and len(found[leader].round_trip_us) == 2


def test_a_node_describes_its_process_its_machine_and_its_settings(tmp_path: Path) -> None:
    """Also a change of the file that waits for a restart, and one that would be refused."""
    cluster = ProcessCluster(tmp_path, 3, {"snapshot": {"keep": 3}})
    try:
        cluster.start()
        leader = cluster.wait_leader()
        # A leader needs only two nodes. The third may still be connecting.
        deadline = Deadline(60.0)
        while not have_all_met(details(cluster), leader):
            assert deadline.pause()
        settings = cluster.data_dir("n2") / "node.toml"
        settings.write_text('[snapshot]\nkeep = 4\n[raft]\nheartbeat_interval = "50ms"\n')
        (cluster.data_dir("n3") / "node.toml").write_text("[snapshot]\nkeep = 0\n")
        before = time.time()
        found = details(cluster)
        after = time.time()
        cluster.kill("n3")
        remembered = details(cluster)
    finally:
        cluster.kill()
    assert set(found) == set(cluster.names)
    for name, one in found.items():
        assert before - 0.001 <= one.clock_ms / 1000 <= after + 0.001
        assert (one.host, one.data_dir) == (os.uname().nodename, str(cluster.data_dir(name)))
        assert one.settings["snapshot.keep"] == "3"
        assert one.disk_free_bytes is not None
        assert one.disk_bytes is not None
        assert 0 < one.disk_free_bytes <= one.disk_bytes
        assert one.memory_bytes
        assert one.log_bytes
        assert one.snapshot_bytes == 0
        assert one.sync is not None
        assert one.turn is not None
        assert one.recent_writes is not None
        assert one.sync.count > 0
        assert one.turn.max_us >= one.sync.max_us
        assert any("event=node.starting" in line for line in one.log_lines)
        others = {int(other[1:]): str(cluster.data_dir(other)) for other in cluster.names if other != name}
        assert one.peer_data_dirs == others
    assert set(found[leader].round_trip_us) == {1, 2, 3} - {int(leader[1:])}
    assert remembered["n1"].peer_data_dirs[3] == str(cluster.data_dir("n3"))
    assert len({one.machine for one in found.values()}) == 1
    assert len({one.process for one in found.values()}) == 3
    assert [one.set_in_file for one in found.values()] == [["snapshot.keep"]] * 3
    assert found["n1"].waiting_settings == {}
    assert found["n2"].waiting_settings == {"snapshot.keep": "4", "raft.heartbeat_interval": '"50ms"'}
    assert "snapshot.keep" in found["n3"].settings_problem


def test_a_node_whose_directory_has_no_utf_8_name_describes_itself(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """No message can hold that name, and the question must not end the node."""
    cluster = ProcessCluster(tmp_path, 1)
    odd = cluster.data_dir("n1").rename(tmp_path / "\udcff")
    monkeypatch.setattr(cluster, "data_dir", lambda _name: odd)
    try:
        cluster.start()
        cluster.wait_leader()
        one = details(cluster)["n1"]
        assert (one.data_dir, one.process) == ("", cluster.pid("n1"))
    finally:
        cluster.kill()
