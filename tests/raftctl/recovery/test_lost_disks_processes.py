"""Two of three disks are lost, and an operator follows only what the programs print: every key comes back."""

import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from raftnode.client import Client
from tests.raftctl.conftest import Cli
from tests.support.processes import neighboring_ports


def run(*words: str) -> subprocess.CompletedProcess[str]:
    """Run a printed command of either program, or a script, with these programs on the path."""
    path = f"{Path(sys.executable).parent}:/usr/bin:/bin"
    return subprocess.run(words, env={"PATH": path}, capture_output=True, text=True, timeout=120, check=False)


def test_after_the_loss_of_two_disks_the_printed_advice_brings_every_key_back(
    tmp_path: Path, cli: Cli, monkeypatch: pytest.MonkeyPatch
) -> None:
    """doctor, then raftnode run, then recover. Formatting the nodes again, which would lose the keys, is refused."""
    monkeypatch.chdir(tmp_path)
    base = neighboring_ports(3)
    endpoints = [f"127.0.0.1:{base + n}" for n in range(3)]
    monkeypatch.setenv("RAFTCTL_ENDPOINTS", ",".join(endpoints))
    assert cli("cluster init demo --base-port", str(base)).code == 0
    files = ["demo/cluster.toml"]
    try:
        assert cli("cluster up -f demo/cluster.toml").code == 0
        keys = {b"k%d" % n: b"value %d" % n for n in range(5)}
        with Client(endpoints) as client:
            for key, value in keys.items():
                client.put(key, value)
        assert cli("cluster down --node n3 -f demo/cluster.toml").code == 0
        assert cli("wait --leader --timeout 2m").code == 0
        start = next(each["next"] for each in cli("doctor -o json").json["findings"] if each["code"] == "voter.down")
        assert start.startswith("raftctl cluster up ")
        assert (run(*start.split()).returncode, cli("wait --health healthy --timeout 2m").code) == (0, 0)

        assert cli("cluster down --node n2 --node n3 -f demo/cluster.toml").code == 0
        for name in ("n2", "n3"):
            shutil.rmtree(tmp_path / "demo" / "data" / name)

        found = cli("doctor -o json").json["findings"][0]
        assert "raftctl recover" in run(*found["next"].split()).stdout
        start = found["evidence"][-1].rpartition(": ")[2]
        assert start == f"raftnode run --data-dir {tmp_path}/demo/data/n2"
        refused = run(*start.split())
        assert refused.returncode == 3
        recover = re.search(r"raftctl recover .*", refused.stderr)
        assert recover is not None, refused.stderr
        again = run("raftnode", "format", "--cluster-file", "demo/cluster.toml", "--name", "n2")
        assert (again.returncode, "raftctl recover" in again.stderr) == (6, True)

        script = run(*recover[0].split()).stdout
        files.append("demo-recovered/cluster.toml")
        done = run("sh", "-ec", script)
        assert done.returncode == 0, done.stderr
        with Client(endpoints) as client:
            assert {pair.key: pair.value for pair in client.list("k")} == keys
    finally:
        for file in files:
            cli("cluster down --kill -f", file)
