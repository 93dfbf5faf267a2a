"""Maintenance of real nodes as raft-operations(7) describes it."""

import json
from pathlib import Path

from tests.support.processes import free_ports, running_cluster


def test_a_leader_is_drained_moved_to_another_address_and_taken_back(tmp_path: Path) -> None:
    """Each step as on the manual page. Only one voter can be drained, and `can-stop` agrees with what follows."""
    with running_cluster(tmp_path) as cluster:
        name = cluster.wait_leader()
        cluster.raftctl("kv", "put", "k", "v")
        drained = json.loads(cluster.raftctl("member", "drain", name, "-o", "json").stdout)
        assert drained["changed"] is True
        other = cluster.wait_leader(but=[name])
        assert cluster.raftctl("member", "can-stop", name).returncode == 0
        refused = cluster.raftctl("member", "drain", other, check=False)
        assert refused.returncode == 6
        assert "1 of 3 voters" in refused.stderr
        assert cluster.raftctl("member", "transfer", name, check=False).returncode == 6

        assert cluster.stop(name) == 0
        address = f"127.0.0.1:{free_ports(1)[0]}"
        said = cluster.raftctl("member", "update", name, "--address", address)
        assert f'listen = "{address}"' in said.stderr
        (cluster.data_dir(name) / "node.toml").write_text(f'[node]\nlisten = "{address}"\n[raft]\npriority = 0.5\n')
        cluster.addresses[name] = address
        cluster.start(name)
        cluster.raftctl("wait", "--health", "healthy")
        assert cluster.raftctl("member", "undrain", name).stdout.startswith("changed: true")
        members = {m["name"]: m for m in json.loads(cluster.raftctl("status", "-o", "json").stdout)["members"]}
        assert (members[name]["address"], members[name]["priority"], members[name]["drained"]) == (address, 0.5, False)
        assert cluster.raftctl("member", "transfer", name).returncode == 0
        assert cluster.raftctl("kv", "get", "k").stdout == "v\n"
