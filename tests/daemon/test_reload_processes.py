"""`raftnode config reload` fails if the running node refuses its settings, and so does `systemctl reload`."""

import re
import socket
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.daemon.command import Command, assert_problem
from tests.support.paths import ROOT
from tests.support.processes import ProcessCluster, frozen, running_cluster


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[ProcessCluster]:
    with running_cluster(tmp_path, 1) as running:
        yield running


@pytest.fixture
def raftnode(monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]) -> Command:
    return Command(monkeypatch, capsys)


def test_the_units_command_reports_what_the_node_did(cluster: ProcessCluster, raftnode: Command) -> None:
    """Only the running node can find out that a port is taken, or that it cannot turn TLS on."""
    unit = (ROOT / "examples" / "clusters" / "systemd" / "raftnode.service").read_text()
    (words,) = re.findall(r"^ExecReload=raftnode (.*) /var/lib/raftnode$", unit, re.MULTILINE)

    def reload(settings: str) -> int:
        (cluster.data_dir("n1") / "node.toml").write_text(settings)
        return raftnode(*words.split(), cluster.data_dir("n1"))

    assert reload("[log]\nlevel = 3\n") == 2
    assert_problem(raftnode, "E_SETTINGS", "log.level = 3")
    with socket.create_server(("127.0.0.1", 0)) as taken:
        address = f"127.0.0.1:{taken.getsockname()[1]}"
        assert reload(f'[http]\nlisten = "{address}"\n') == 2
    assert_problem(raftnode, "E_SETTINGS", address)
    assert reload('[tls]\nmode = "required"\n') == 2
    assert_problem(raftnode, "E_SETTINGS", "node.crt")
    assert reload("[limits]\nconnections = 7\n[raft]\npre_vote = false\n") == 0
    assert "limits.connections=7" in raftnode.err
    assert "need a restart: raft.pre_vote" in raftnode.err
    assert cluster.statuses()["n1"].reload_failures == []


def test_it_fails_if_the_node_does_not_answer(cluster: ProcessCluster, raftnode: Command) -> None:
    """systemd would wait forever, because the unit has no time limit for a start. The late answer is no error."""
    words = ("config", "reload", "--data-dir", cluster.data_dir("n1"))
    with frozen(cluster, "n1"):
        assert raftnode(*words, "--timeout", "50ms") == 7
    assert raftnode(*words) == 0
    assert cluster.stop("n1") == 0
    assert "level=error" not in cluster.log_text("n1")
    assert raftnode(*words) == 4
