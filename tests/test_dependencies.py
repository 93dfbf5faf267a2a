"""The lowest version of each dependency that pyproject.toml allows runs the programs."""

import os
import re
import subprocess
import sys
import tomllib
import urllib.request
from pathlib import Path

import pytest

from tests.support.paths import ROOT
from tests.support.processes import free_ports
from tests.support.scale import DEEP

EXTRAS = ("speed", "etcd")

pytestmark = pytest.mark.skipif(not DEEP, reason="the deep run does this: it installs packages")


def lowest_versions() -> list[str]:
    """Return a constraint such as "rich==13.9" for each dependency that a user installs."""
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
    groups = [project["dependencies"], *(project["optional-dependencies"][extra] for extra in EXTRAS)]
    return [re.sub(r">=([^,]+).*", r"==\1", requirement) for group in groups for requirement in group]


def test_the_lowest_allowed_versions_run_the_main_commands(tmp_path: Path) -> None:
    """A new environment with exactly these versions forms a cluster with TLS, uses it and stops it."""
    port, http_port = free_ports(2)
    programs = tmp_path / "venv" / "bin"
    (tmp_path / "lowest.txt").write_text("\n".join(lowest_versions()))
    environment = {
        **{name: value for name, value in os.environ.items() if not name.startswith(("RAFTCTL_", "PYTHON"))},
        "RAFTCTL_CONFIG": str(tmp_path / "contexts.toml"),
    }

    def run(program: str, *arguments: str) -> str:
        command = [str(programs / program), *arguments]
        done = subprocess.run(command, cwd=tmp_path, env=environment, capture_output=True, text=True)
        assert done.returncode == 0, (command, done.stdout, done.stderr)
        return done.stdout

    subprocess.run([sys.executable, "-m", "venv", tmp_path / "venv"], check=True)
    run("pip", "install", "--quiet", "--constraint", "lowest.txt", "--editable", f"{ROOT}[{','.join(EXTRAS)}]")
    assert "Commands:" in run("raftctl", "--help")
    assert "--cluster-file" in run("raftnode", "format", "--help")
    run("python", "-c", "import raftnode.gateway.http2")  # This builds protobuf's classes.
    run("raftctl", "cluster", "init", "demo", "--name", "demo", "--nodes", "1", "--base-port", str(port), "--tls")
    with (tmp_path / "demo" / "data" / "n1" / "node.toml").open("a") as settings:
        settings.write(f'[http]\nlisten = "127.0.0.1:{http_port}"\n')
    try:
        assert "HEALTHY" in run("raftctl", "cluster", "up", "-f", "demo/cluster.toml")
        run("raftctl", "kv", "put", "color", "blue")
        assert run("raftctl", "kv", "get", "color") == "blue\n"
        assert "color" in run("raftctl", "kv", "list", "--color", "always")
        assert "leader" in run("raftctl", "status", "--color", "always")
        assert "raftnode_start_time_seconds" in run("raftctl", "metrics")
        with urllib.request.urlopen(f"http://127.0.0.1:{http_port}/metrics", timeout=10) as answer:
            assert b"raftnode_start_time_seconds" in answer.read()
    finally:
        run("raftctl", "cluster", "down", "-f", "demo/cluster.toml", "--kill")
