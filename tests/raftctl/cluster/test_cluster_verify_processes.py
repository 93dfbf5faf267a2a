"""raftctl cluster verify with real nodes."""

import subprocess
import sys
from pathlib import Path

from tests.raftctl.data_dirs import falsify
from tests.support.processes import running_cluster


def test_a_real_cluster_is_equal_until_an_entry_is_changed_on_one_disk(tmp_path: Path) -> None:
    """Equal while clients write; then one member's log gets other bytes under the same term, which Raft cannot see."""
    with running_cluster(tmp_path) as cluster:
        cluster.raftctl("kv", "put", "first", "true")
        load = subprocess.Popen(
            [
                sys.executable,
                "-m",
                "raftctl.main",
                "cluster",
                "bench",
                "--connections",
                "4",
                "--seconds",
                "2",
                "-e",
                cluster.endpoints[0],
            ],
            stdout=subprocess.DEVNULL,
        )
        try:
            done = cluster.raftctl("cluster", "verify")
            assert "  EQUAL  3 of 3 members " in done.stdout
        finally:
            assert load.wait(60) == 0
        leader = cluster.wait_leader()
        victim = next(name for name in cluster.names if name != leader)
        cluster.raftctl("snapshot", "trigger", "--all")
        assert cluster.stop(victim) == 0
        cluster.start(victim)
        cluster.wait_follows(victim)
        done = cluster.raftctl("cluster", "verify")
        assert "  EQUAL  3 of 3 members " in done.stdout, "also one that began with a snapshot"
        assert cluster.stop(victim) == 0
        index = falsify(cluster.data_dir(victim) / "wal")
        cluster.start(victim)
        cluster.wait_follows(victim)
        done = cluster.raftctl("cluster", "verify", check=False)
    assert done.returncode == 3, done.stdout + done.stderr
    assert f"error: {victim} " in done.stderr
    assert "E_DIFFERENT" in done.stderr
    assert f"entry {index}: " in done.stderr
