"""A program for version 0.10.0: held watches, new status fields, and warnings in JSON. Its argument is HOST:PORT."""

import json
import subprocess
import sys
import tempfile
import threading
import time
from pathlib import Path
from typing import Any

from raftnode.client import Client
from raftnode.testing.nodes import reserved_ports
from raftnode.wire.client import GetStatus


def raftctl(*words: str) -> str:
    """Run a command that has to succeed, and return what it prints."""
    options = ("-e", sys.argv[1], "--timeout", "60s")
    return subprocess.check_output([sys.executable, "-P", "-m", "raftctl", *words, *options], text=True)


def report(*words: str) -> Any:
    return json.loads(raftctl(*words, "-o", "json"))


def wake_an_idle_mirror(client: Client) -> None:
    """During the pause, the node holds the watch and sends progress reports."""
    changed = threading.Event()
    with client.mirror("app/", on_change=lambda _: changed.set()) as mirror:
        time.sleep(2.5)
        client.put("app/color", "red")
        assert changed.wait(60)
        assert dict(mirror) == {b"app/color": b"red"}


def read_a_warning(client: Client, folder: Path) -> None:
    export = folder / "keys.jsonl"
    export.write_text(raftctl("kv", "export"))
    client.put("app/color", "green", ttl=3600)
    (warning,) = report("kv", "import", str(export))["warnings"]
    assert "app/color" in warning


def plan_from_a_directory(client: Client, folder: Path) -> None:
    name = client.call(GetStatus(0)).status.cluster_name
    node = f'[[node]]\nid = 1\nname = "n1"\naddress = "{sys.argv[1]}"\n'
    (folder / "cluster.toml").write_text(f'[cluster]\nname = "{name}"\n\n{node}')
    assert report("cluster", "plan", str(folder))["steps"] == []


def measure_a_learners_lag(client: Client) -> None:
    with reserved_ports(1) as (port,):
        raftctl("member", "add", "n2", "--address", f"127.0.0.1:{port}", "--learner", "--no-wait")
        voter, learner = client.members()
        assert voter.lag_bytes is None
        assert learner.lag_bytes > 0
        raftctl("member", "remove", "n2", "--yes")


if __name__ == "__main__":
    with Client(sys.argv[1], timeout=60) as shared, tempfile.TemporaryDirectory() as directory:
        status = shared.call(GetStatus(0, wait_ms=30_000)).status
        assert (status.leader_id, status.is_behind) == (1, False)
        wake_an_idle_mirror(shared)
        read_a_warning(shared, Path(directory))
        plan_from_a_directory(shared, Path(directory))
        measure_a_learners_lag(shared)
