"""Real nodes, of which one hangs: a backup is made, and what is said about the others is complete and true."""

import json
import os
import signal
import subprocess
from pathlib import Path

import pytest

from raftnode.client import Client
from tests.support.processes import python_module, running_cluster


@pytest.mark.parametrize("hangs", ["a follower", "the leader"])
def test_no_command_fails_because_one_member_hangs(tmp_path: Path, hangs: str) -> None:
    """At once after it stopped, which is when the leader still waits for it, or the others for the leader."""
    with running_cluster(tmp_path) as cluster:
        cluster.raftctl("wait", "--health", "healthy")
        leader = cluster.wait_leader()
        silent = leader if hangs == "the leader" else next(name for name in cluster.names if name != leader)
        cluster.signal(silent, signal.SIGSTOP)
        cluster.raftctl("snapshot", "save", str(tmp_path / "backup.snap"))
        cluster.raftctl("snapshot", "trigger", "--timeout", "5s")
        members = json.loads(cluster.raftctl("status", "-o", "json").stdout)["members"]
        assert [m["name"] for m in members if m["state"] != "healthy"] == [silent]
        for command in (("events", "list"), ("events", "explain"), ("events", "tail"), ("snapshot", "list")):
            said = cluster.raftctl(*command).stderr
            assert [name for name in cluster.names if f"{name} does not answer" in said] == [silent]


@pytest.mark.parametrize("how", [signal.SIGSTOP, signal.SIGKILL])
@pytest.mark.parametrize("moment", ["taking", "copying"])
def test_a_backup_outlives_its_leader(tmp_path: Path, moment: str, how: signal.Signals) -> None:
    """snapshot save, with a state that takes a moment to write and to copy: the next leader gives the backup."""
    with running_cluster(tmp_path) as cluster:
        with Client(cluster.endpoints, timeout=30) as client:
            for number in range(60):
                client.put(f"k{number}", os.urandom(400_000))
        leader = cluster.wait_leader()
        written = cluster.data_dir(leader) / "snapshots" if moment == "taking" else tmp_path / "backups"
        (tmp_path / "backups").mkdir()
        with subprocess.Popen(
            python_module("raftctl", "snapshot", "save", str(tmp_path / "backups" / "b.snap")),
            env=os.environ | {"RAFTCTL_ENDPOINTS": ",".join(cluster.endpoints)},
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            text=True,
        ) as save:
            while not list(written.glob("*.part")):
                assert save.poll() is None, "it was over too soon"
            cluster.signal(leader, how)
            out, err = save.communicate()
        assert save.returncode == 0, err
        assert f"{leader} does not answer: " in err
        assert f"from {leader}" not in out
        assert "60 keys" in cluster.raftctl("snapshot", "verify", str(tmp_path / "backups" / "b.snap")).stdout
