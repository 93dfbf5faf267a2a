"""A program for version 0.11.0: checks by a cluster file, and a context's cluster id. Its argument is HOST:PORT."""

import json
import os
import subprocess
import sys
import tempfile
from pathlib import Path
from typing import Any

from raftnode.client import Client
from raftnode.wire.client import GetStatus

ADDRESS = sys.argv[1]


def raftctl(*words: str, exit_code: int = 0) -> str:
    """Run a command that has to exit with this code, and return what it prints."""
    done = subprocess.run([sys.executable, "-P", "-m", "raftctl", *words], stdout=subprocess.PIPE, text=True)
    assert done.returncode == exit_code, (words, done.returncode, done.stdout)
    return done.stdout


def report(*words: str, exit_code: int = 0) -> Any:
    return json.loads(raftctl(*words, "-o", "json", exit_code=exit_code))


def write_cluster_file(folder: Path, name: str) -> Path:
    file = folder / "cluster.toml"
    file.write_text(f'[cluster]\nname = "{name}"\n\n[[node]]\nid = 1\nname = "n1"\naddress = "{ADDRESS}"\n')
    return file


def check_the_cluster_of_a_file(folder: Path, name: str) -> None:
    """Only the file gives the address."""
    file = write_cluster_file(folder, name)
    for path in (file, folder):
        assert report("cluster", "health", str(path), "--timeout", "60s")["health"] == "healthy"
        raftctl("cluster", "verify", str(path), "--timeout", "60s")


def notice_the_file_of_another_cluster(folder: Path) -> None:
    file = write_cluster_file(folder, "another")
    raftctl("cluster", "health", str(file), "--timeout", "60s", exit_code=2)
    findings = report("doctor", "-f", str(file), "--timeout", "60s", exit_code=3)["findings"]
    assert "cluster-file.foreign" in [finding["code"] for finding in findings]


def explain_the_id_of_a_context(cluster_id: str) -> None:
    """The context's id also applies to an address from the command line."""
    raftctl("context", "set", "prod", "-e", ADDRESS, "--cluster-id", cluster_id)
    explained = report("config", "explain", "--context", "prod", "-e", ADDRESS)
    assert explained["cluster_id"] == cluster_id
    assert "prod" in explained["cluster_id_source"]


def refuse_an_unset_shell_variable(client: Client) -> None:
    """An empty option must not select the current context, which is this cluster."""
    raftctl("context", "use", "prod")
    for option in ("--context", "--cluster-id"):
        raftctl("kv", "put", "app/color", "red", option, "", exit_code=2)
    assert client.get("app/color") is None


if __name__ == "__main__":
    with Client(ADDRESS, timeout=60) as shared, tempfile.TemporaryDirectory() as directory:
        os.environ["RAFTCTL_CONFIG"] = str(Path(directory) / "contexts.toml")
        status = shared.call(GetStatus(0)).status
        check_the_cluster_of_a_file(Path(directory), status.cluster_name)
        notice_the_file_of_another_cluster(Path(directory))
        explain_the_id_of_a_context(status.cluster_id)
        refuse_an_unset_shell_variable(shared)
