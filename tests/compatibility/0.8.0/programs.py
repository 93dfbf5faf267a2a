"""A program for version 0.8.0: one member's status, events by level, and -f DIR. Its argument is HOST:PORT."""

import json
import subprocess
import sys
import tempfile
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

from raftnode.client import Client
from raftnode.testing.nodes import reserved_ports
from raftnode.wire.client import GetStatus


def output_of(*words: str) -> bytes:
    """Run a command of raftctl that has to succeed."""
    return subprocess.check_output([sys.executable, "-P", "-m", "raftctl", *words])


def raftctl(*words: str) -> list[Any]:
    """Run a command with the cluster, and return the objects that it prints."""
    return [json.loads(printed) for printed in output_of(*words, "-e", sys.argv[1], "--timeout", "60s").splitlines()]


def look_at_a_member(client: Client) -> None:
    (member,) = client.members()
    (shown,) = raftctl("status", member.name, "-o", "json")
    assert shown["schema"] == "raftctl.status.member/1"
    assert (shown["member"]["name"], shown["member"]["role"]) == (member.name, "leader")
    assert isinstance(shown["findings"], list)
    assert {event["node"] for event in shown["events"]} == {member.name}


def list_events_by_level() -> None:
    for level in ("info", "warn"):
        types = {event["type"] for event in raftctl("events", "list", "--level", level, "-o", "jsonl")}
        assert ("leader.ready" in types) == (level == "info")


def restore_into(folder: Path, address: str) -> None:
    """Name the cluster file by its directory, and ask the new node where its own log begins."""
    backup = str(folder / "backup.snap")
    raftctl("snapshot", "save", backup, "-o", "json")
    cluster_id = f"new@{datetime.now(UTC):%Y%m%dT%H%M%SZ}"
    node_table = f'[[node]]\nid = 1\nname = "n1"\naddress = "{address}"\ndata_dir = "n1"\n'
    (folder / "cluster.toml").write_text(f'[cluster]\nname = "new"\nid = "{cluster_id}"\n{node_table}')
    output_of("snapshot", "restore", backup, "-f", str(folder), "--name", "n1")
    restored = json.loads(output_of("snapshot", "inspect", "--data-dir", str(folder / "n1"), "-o", "json"))
    with subprocess.Popen([sys.executable, "-m", "raftnode", "run", "--data-dir", "n1"], cwd=folder) as node:
        try:
            output_of("wait", "--leader", "-e", address, "--timeout", "60s")
            with Client(address, timeout=60) as client:
                assert [item.value for item in client.list("app/")] == [b"red"]
                assert client.call(GetStatus(0)).status.restored_index == restored["index"]
        finally:
            node.terminate()


if __name__ == "__main__":
    with Client(sys.argv[1], timeout=60) as shared:
        shared.put("app/color", "red")
        look_at_a_member(shared)
    list_events_by_level()
    with tempfile.TemporaryDirectory() as temporary, reserved_ports(1) as (port,):
        restore_into(Path(temporary), f"127.0.0.1:{port}")
