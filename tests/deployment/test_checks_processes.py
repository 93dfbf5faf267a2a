"""The deployment and the scripts check first. These cases need no machines."""

import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from raftctl.deploy.machines import Machines
from raftctl.deploy.ssh import unattended_ssh
from raftctl.deploy.state import Placement
from tests.support.paths import ROOT

CLUSTERS = ROOT / "examples" / "clusters"
EXAMPLE = (CLUSTERS / "three-node" / "cluster.toml").read_text()
ONE_MACHINE = EXAMPLE.replace("10.0.0.12:7001", "10.0.0.11:7002").replace("data_dir", "# data_dir")
REPORT = """cat <<END
welcome
raftctl-deploy: begin
{"platform": ["deb", "3.11", "x86_64"],
 "identity": {"cluster_id": "$id", "cluster_name": "prod", "node_id": 1, "node_name": "n1"}}
raftctl-deploy: done
END"""


def run(folder: Path, *words: str | Path, **environment: str) -> subprocess.CompletedProcess[str]:
    path = f"{folder / 'bin'}:{Path(sys.executable).parent}:{os.environ['PATH']}"
    environment |= {"PATH": path, "RAFTCTL_CONFIG": str(folder / "contexts.toml")}
    return subprocess.run(words, cwd=folder, env=environment, capture_output=True, text=True, timeout=60)


def install_program(folder: Path, name: str, lines: str) -> Path:
    program = folder / "bin" / name
    program.parent.mkdir(exist_ok=True)
    program.write_text(f"#!/bin/sh\n{lines}\n")
    program.chmod(0o755)
    return program


@pytest.mark.parametrize(
    ("text", "answer", "reason"),
    [
        (EXAMPLE, "echo no route >&2; exit 255", "n2 (10.0.0.12): no route"),
        (EXAMPLE, "echo welcome", "reported nothing"),
        (EXAMPLE, f"id=a; {REPORT}", "E_TLS_FILES"),
        (EXAMPLE, f"id=a; case $* in *10.0.0.13*) id=b;; esac; {REPORT}", "E_WRONG_CLUSTER"),
        (ONE_MACHINE, "exit 255", "two nodes are on 10.0.0.11"),
        (EXAMPLE.replace("id = 2", "id = 1"), "exit 255", "error: cannot use cluster.toml"),
    ],
    ids=["unreachable", "nothing ran", "no CA", "two clusters", "one machine", "invalid file"],
)
def test_deploy_changes_nothing_if_a_check_fails(tmp_path: Path, text: str, answer: str, reason: str) -> None:
    """In particular, it makes no second CA for a cluster that exists."""
    (tmp_path / "cluster.toml").write_text(text, encoding="utf-8-sig", newline="\r\n")
    install_program(tmp_path, "ssh", f'echo "$*" | tail -n 2 >>"$0.log"; {answer}')
    done = run(tmp_path, "raftctl", "deploy", "cluster.toml", "--package", ROOT)
    assert (done.returncode != 0, reason in done.stderr) == (True, True), done.stderr
    assert sorted(path.name for path in tmp_path.iterdir()) == ["bin", "cluster.toml"]
    calls = "".join(log.read_text() for log in tmp_path.glob("bin/*.log"))
    assert calls.count("steps.sh") == calls.count(" report ")


@pytest.mark.parametrize("shell", ["sh", "bash", "zsh", "fish", "tcsh"])
def test_any_login_shell_runs_the_same_script(tmp_path: Path, shell: str) -> None:
    """fish ran nothing and succeeded, and tcsh failed."""
    if shutil.which(shell) is None:
        pytest.skip(f"{shell} is not installed")
    install_program(tmp_path, "sudo", 'shift; exec "$@"')
    text = r'a!b \\ $HOME "c" {d,e} *'
    line = unattended_ssh("host", "", f"printf %s '{text}'; exit 3")[-1]
    done = run(tmp_path, shell, "-c", line, HOME=str(tmp_path))
    assert (done.returncode, done.stdout) == (3, text)


def test_a_lock_gets_heartbeats(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    os.mkfifo(tmp_path / "lines")
    skip_archive = """$(echo "$*" | grep -o 'head -c [0-9]*') >/dev/null"""
    ssh = install_program(tmp_path, "ssh", f"{skip_archive}; {REPORT}\nhead -n 3 >{tmp_path}/lines")
    monkeypatch.setenv("PATH", str(ssh.parent), prepend=":")
    monkeypatch.setattr("raftctl.deploy.machines.HEARTBEAT_S", 0.01)
    machines = Machines("", 600)
    with machines.locking():
        assert machines.reports([Placement("n1", "127.0.0.1:1")])[1] == {}
        assert (tmp_path / "lines").read_text().endswith("\n\n\n")


def test_the_bootstrap_says_that_venv_is_missing(tmp_path: Path) -> None:
    """It exited with 1 and printed nothing, because venv explains itself on standard output."""
    python = install_program(tmp_path, "old", f'case $* in *"-m venv"*) exit 1;; esac; exec {sys.executable} "$@"')
    options = ("--prefix", "prefix", "--install-only")
    done = run(tmp_path, CLUSTERS / "scripted-bootstrap.sh", "n1", *options, PYTHON=str(python))
    assert (done.returncode, "python3.15-venv" in done.stderr) == (2, True), done.stderr
