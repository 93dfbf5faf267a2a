"""cluster apply on real nodes: three of them become another three, with an interruption."""

import shlex
import signal
import subprocess
from pathlib import Path

from raftnode.config.cluster_file import ClusterFile, ClusterNode, render
from tests.support.processes import free_ports, python_module, running_cluster


def test_three_nodes_become_another_three(tmp_path: Path) -> None:
    """The leader goes, a new node comes by the printed command, and an interrupted apply is continued."""
    with running_cluster(tmp_path) as cluster:
        leader = cluster.wait_leader()
        cluster.raftctl("kv", "put", "key", "value")
        file = ClusterFile.load(cluster.cluster_file)
        new = ClusterNode(4, "n4", f"127.0.0.1:{free_ports(1)[0]}", tmp_path / "data" / "n4")
        path = tmp_path / "wanted.toml"
        path.write_text(render(file.name, file.id, [*(n for n in file.nodes if n.name != leader), new]))
        # Without the directories of the others, the file is not one for `cluster add`.
        path.write_text(path.read_text().replace("data_dir =", "# data_dir =", 2))
        apply = ["cluster", "apply", "-f", str(path), "--yes"]
        stopped = cluster.raftctl(*apply, check=False)
        assert stopped.returncode == 7
        (join,) = [line.strip() for line in stopped.stderr.splitlines() if line.startswith("    raftnode join")]
        subprocess.run(python_module(*shlex.split(join)), check=True, capture_output=True, timeout=60)

        with subprocess.Popen(
            python_module("raftctl", *apply, "-e", ",".join(cluster.endpoints)), stderr=subprocess.PIPE, text=True
        ) as waiting:
            assert waiting.stderr is not None
            assert "n4 does not answer yet" in waiting.stderr.readline()
            assert waiting.stderr.readline() == f"  raftnode run --data-dir {new.data_dir}\n"
            waiting.send_signal(signal.SIGINT)
            assert "n4 stays a learner" in waiting.stderr.read()
        assert waiting.returncode == -signal.SIGINT

        cluster.names.append("n4")
        cluster.addresses["n4"] = new.address
        cluster.start("n4")
        cluster.raftctl(*apply)
        assert cluster.raftctl("cluster", "plan", "-f", str(path), "-o", "name").stdout == ""
        members = cluster.raftctl("member", "list", "-o", "name").stdout.split()
        assert members == [name for name in cluster.names if name != leader]
        assert cluster.raftctl("kv", "get", "key").stdout == "value\n"
