"""Real nodes and commands run with a Python that lacks the functions and constants of newer C libraries."""

import subprocess
from pathlib import Path

import pytest

from tests.support.old_python import python_path
from tests.support.processes import neighboring_ports, python_module


def test_a_cluster_starts_serves_and_stops(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Two nodes have to connect, with TLS files that OpenSSL reads only from a tidy copy in memory."""
    monkeypatch.setenv("PYTHONPATH", python_path(tmp_path))
    monkeypatch.setenv("RAFTCTL_CONFIG", str(tmp_path / "contexts.toml"))

    def raftctl(line: str, *more: str) -> str:
        command = python_module("raftctl", *line.split(), *more)
        done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True)
        assert done.returncode == 0, done.stderr
        return done.stdout

    raftctl(f"cluster init demo --nodes 2 --tls --base-port {neighboring_ports(2)}")
    certificate = tmp_path / "demo" / "data" / "n1" / "tls" / "node.crt"
    certificate.write_text(certificate.read_text(), encoding="utf-8-sig")
    try:
        raftctl("cluster up -f demo/cluster.toml --timeout 60s")
        raftctl("kv put color blue --timeout 30s")
        assert raftctl("kv watch color --after 0 --once -- cat") == "blue"
        assert raftctl("lock job -- echo", "locked") == "locked\n"
        raftctl("snapshot save backup.snap")
    finally:
        raftctl("cluster down -f demo/cluster.toml")
    assert "Traceback" not in (tmp_path / "demo" / "data" / "n1" / "raftnode.log").read_text()
