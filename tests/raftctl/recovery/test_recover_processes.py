"""A majority is destroyed, and the printed commands bring back every acknowledged write: real processes."""

import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from raftnode.client import Client
from tests.raftctl.conftest import Cli
from tests.support.processes import running_cluster


def test_every_acknowledged_write_survives_the_loss_of_the_majority(
    tmp_path: Path, cli: Cli, monkeypatch: pytest.MonkeyPatch
) -> None:
    """recover beside the running survivor, which led; then its commands as they are printed."""
    monkeypatch.chdir(tmp_path)
    (tmp_path / "old ones").mkdir()
    with running_cluster(tmp_path / "old ones") as old:
        leader = old.wait_leader()
        lost = [name for name in old.names if name != leader]
        with Client(old.endpoints) as client:
            for number in range(200):
                client.put(f"k{number}", f"value {number}")
        old.kill(*lost)
        for name in lost:
            shutil.rmtree(old.data_dir(name))
        got = cli("recover -o json", *(f"old ones/data/{name}" for name in old.names)).json
        assert got["best"] == f"old ones/data/{leader}"
        assert got["directories"][0]["process"] == old.pid(leader)
        *commands, up = got["commands"]
        for command in commands:
            if command.startswith("raftctl ") and "&&" not in command:
                assert cli(command.removeprefix("raftctl ")).code == 0
            elif not command.startswith("raftctl "):
                subprocess.run(["sh", "-ec", command], check=True)
        assert old.stop(leader) == 0
        assert cli(up.removeprefix("raftctl ")).code == 0
        try:
            with Client(old.endpoints) as client:
                found = {pair.key: pair.value for pair in client.list("k")}
        finally:
            assert cli(up.removeprefix("raftctl ").replace("cluster up", "cluster down --kill")).code == 0
        assert found == {b"k%d" % number: b"value %d" % number for number in range(200)}


@pytest.mark.skipif(shutil.which("fuser") is None, reason="the script stops the nodes with fuser(1)")
def test_the_script_works_with_copies(tmp_path: Path, cli: Cli, monkeypatch: pytest.MonkeyPatch) -> None:
    """recover: the survivor runs on the directory that was copied, and holds an address of the new cluster."""
    monkeypatch.chdir(tmp_path)
    with running_cluster(tmp_path) as old:
        leader = old.wait_leader()
        with Client(old.endpoints) as client:
            client.put("k", "v")
        old.kill(*(name for name in old.names if name != leader))
        shutil.copytree(old.data_dir(leader), "copy")
        script = cli("recover copy").out
        path = f"{Path(sys.executable).parent}:{os.environ['PATH']}"
        try:
            subprocess.run(["sh", "-e"], input=script, env=os.environ | {"PATH": path}, text=True, check=True)
            with Client(old.endpoints) as client:
                assert [pair.value for pair in client.list("k")] == [b"v"]
        finally:
            assert cli("cluster down --kill -f test-recovered/cluster.toml").code == 0
