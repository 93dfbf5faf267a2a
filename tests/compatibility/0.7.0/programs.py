"""A program for version 0.7.0: backups in a pipe, times in words, and the boot line. Its argument is HOST:PORT."""

import json
import subprocess
import sys
import tempfile
from contextlib import ExitStack
from pathlib import Path
from typing import Any

from raftnode.client import Client
from raftnode.testing.nodes import reserved_ports


def output_of(*words: str, piped: bytes = b"") -> bytes:
    """Run a command of raftctl that has to succeed."""
    return subprocess.check_output([sys.executable, "-P", "-m", "raftctl", *words], input=piped)


def raftctl(*words: str, endpoints: str = sys.argv[1]) -> list[Any]:
    """Run a command with a cluster, and return the objects that it prints."""
    return [json.loads(printed) for printed in output_of(*words, "-e", endpoints, "--timeout", "60s").splitlines()]


def undo_the_largest_deletion(client: Client) -> None:
    client.put("app/colors/1", "red")
    client.put("app/colors/2", "green")
    client.put("app/shape", "round", ttl=3600)
    client.delete_prefix("app/colors/")
    client.delete("app/shape")
    for since in ("10 minutes ago", "0.25h"):
        assert len(raftctl("log", "range", "--key", "app/shape", "--since", since, "-o", "jsonl")) == 2
    (undone,) = raftctl("kv", "restore", "app/", "--yes", "-o", "json")
    largest = undone["other_deletions"]["largest"]
    assert (undone["written"], undone["outdated"], largest["key_count"]) == (1, None, 2)
    raftctl("kv", "restore", "app/", "--deletion", str(largest["first_revision"]), "--yes", "-o", "json")
    assert [item.value for item in client.list("app/")] == [b"red", b"green", b"round"]


def check_a_backup_in_a_pipe() -> None:
    backup = output_of("snapshot", "save", "/dev/stdout", "-e", sys.argv[1], "--timeout", "60s")
    output_of("snapshot", "verify", "/dev/stdin", piped=backup)
    assert json.loads(output_of("snapshot", "inspect", "/dev/stdin", "-o", "json", piped=backup))["keys"] == 3


def form_a_cluster(stack: ExitStack) -> None:
    """Run the same line for two nodes without data, until `stack` closes."""
    folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
    ports = stack.enter_context(reserved_ports(2))
    addresses = {f"n{number}": f"127.0.0.1:{port}" for number, port in enumerate(ports, 1)}
    nodes = "".join(f'[[node]]\nname = "{name}"\naddress = "{address}"\n' for name, address in addresses.items())
    (folder / "cluster.toml").write_text(f'[cluster]\nname = "booted"\n{nodes}')
    for name in addresses:
        line = f"run --cluster-file cluster.toml --name {name} --data-dir {name}"
        node = stack.enter_context(subprocess.Popen([sys.executable, "-m", "raftnode", *line.split()], cwd=folder))
        stack.callback(node.terminate)
    endpoints = ",".join(addresses.values())
    raftctl("wait", "--health", "healthy", "--voters", "2", "-o", "json", endpoints=endpoints)
    with Client(endpoints, timeout=60) as client:
        client.put("first", "write")
        assert [(member.name, member.kind) for member in client.members()] == [("n1", "voter"), ("n2", "voter")]


if __name__ == "__main__":
    with Client(sys.argv[1], timeout=60) as shared:
        undo_the_largest_deletion(shared)
    check_a_backup_in_a_pipe()
    with ExitStack() as resources:
        form_a_cluster(resources)
