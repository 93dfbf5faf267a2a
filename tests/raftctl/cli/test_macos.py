"""On macOS, a command works or says that it needs Linux. test_examples_processes.py runs each one there."""

import io
import json
import os
import re
import shlex
import signal
import subprocess
from pathlib import Path

import pytest

from raftctl.cli import registry
from raftctl.deploy import tls_files
from raftctl.deploy.ssh import write_archive
from raftctl.deploy.tls_places import NodeMachine
from raftctl.local.atomic_write import is_standard_output
from raftctl.pki.directory import Pki
from raftnode.client.deadline import Deadline
from raftnode.wire.identity import Identity
from tests.raftctl.conftest import Cli
from tests.raftctl.data_dirs import log_entries, make_data_dir, make_snapshot
from tests.support.fake_node import FakeCluster
from tests.support.old_python import on_macos
from tests.support.paths import ROOT


@pytest.mark.parametrize(
    ("line", "code"),
    [
        ("cluster add demo", 2),
        ("cluster down demo", 2),
        ("cluster remove demo n1 --yes", 2),
        ("cluster up demo --dry-run", 2),
        ("snapshot rehearse backup.snap", 2),
        ("elect k -- true", 125),
        ("kv watch k -- true", 125),
        ("lock k -- true", 125),
    ],
)
def test_a_command_that_runs_processes_is_refused_at_once(
    line: str, code: int, cluster: FakeCluster, cli: Cli, monkeypatch: pytest.MonkeyPatch
) -> None:
    asked = []
    cluster.interfere = lambda _, request: asked.append(request)
    monkeypatch.setattr("sys.platform", "darwin")
    got = cli(line)
    assert (got.code, got.error, asked) == (code, "E_NEEDS_LINUX", [])


def test_without_a_program_a_lock_and_a_watch_only_ask(
    cluster: FakeCluster, cli: Cli, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("sys.platform", "darwin")
    assert cli("kv put k holder").code == 0
    assert cli("lock k").out == "k is taken by a key that no lock has created\n"
    assert "holder" in cli("kv watch k --after 0 --once").out


def test_the_manual_lists_the_commands_that_need_linux() -> None:
    section = (ROOT / "docs/reference/conventions.md").read_text().partition("\n## macOS\n")[2]
    listed = re.findall(r"`([^`]+)`", "".join(re.findall(r"(?m)^- the commands .*", section)))
    commands = map(registry.load, registry.COMMANDS)
    assert sorted(listed) == sorted(each.path for each in commands if each.runs_nodes or each.runs_program)


@pytest.mark.parametrize("line", ["run --data-dir n1", "gateway", "format --data-dir n1"])
def test_raftnode_is_refused_at_once(line: str, tmp_path: Path) -> None:
    done = subprocess.run([*on_macos("raftnode"), *line.split()], cwd=tmp_path, capture_output=True, text=True)
    assert (done.returncode, done.stdout, os.listdir(tmp_path)) == (2, "", [])
    assert done.stderr.startswith("error: raftnode needs Linux  [E_NEEDS_LINUX, exit 2]\n")


@pytest.mark.parametrize(
    "script",
    ["examples/clusters/quickstart.sh", "examples/clusters/scripted-bootstrap.sh", "packaging/build.sh", "tests/run"],
)
def test_a_script_that_needs_linux_is_refused_at_once(script: str, tmp_path: Path) -> None:
    (tmp_path / "uname").write_text("#!/bin/sh\necho Darwin\n")
    (tmp_path / "uname").chmod(0o755)
    # With these variables, a script that does not refuse fails in another way.
    environment = {"PATH": f"{tmp_path}:{os.environ['PATH']}", "PYTHON": "false", "QUICKSTART_PYTHON": "/none/python"}
    done = subprocess.run([ROOT / script, "--wrong"], env=environment, capture_output=True, text=True)
    assert (done.returncode, done.stdout) == (2, "")
    assert "needs Linux" in done.stderr


@pytest.mark.parametrize(
    "line", ["snapshot verify {snapshot}", "log verify --data-dir {data}", "doctor --data-dir {data}"]
)
def test_a_check_that_cannot_bypass_the_cache_says_so(
    line: str, tmp_path: Path, cli: Cli, monkeypatch: pytest.MonkeyPatch
) -> None:
    snapshot, data = make_snapshot(tmp_path, log_entries(1)).path, make_data_dir(tmp_path / "data")
    line = line.format(snapshot=shlex.quote(snapshot), data=shlex.quote(str(data)))
    on_linux = cli(line)
    assert "cache" not in on_linux.err
    monkeypatch.delattr(os, "posix_fadvise")
    got = cli(line)
    assert (got.code, got.out) == (on_linux.code, on_linux.out)
    assert "sudo purge" in got.err
    assert "sudo purge" in json.loads(cli(line, "-o", "json").out)["warnings"][0]


@pytest.mark.parametrize("has_proc", [True, False])
def test_a_piped_snapshot_is_exported_and_leaves_no_copy(
    has_proc: bool, tmp_path: Path, cli: Cli, monkeypatch: pytest.MonkeyPatch
) -> None:
    snapshot = make_snapshot(tmp_path, log_entries(3)).path
    copies = tmp_path / "copies"
    copies.mkdir()
    monkeypatch.setattr("tempfile.tempdir", str(copies))
    if not has_proc:
        monkeypatch.setattr("raftctl.exports.input_file.OPEN_FILES", str(tmp_path / "proc"))
    with subprocess.Popen(["cat", snapshot], stdout=subprocess.PIPE) as cat:
        got = cli(f"kv export --snapshot /dev/fd/{cat.stdout.fileno()}")
    assert (got.code, got.out, os.listdir(copies)) == (0, cli("kv export --snapshot", snapshot).out, [])


def test_the_named_copy_of_a_piped_snapshot_is_private_and_goes_with_sigterm(tmp_path: Path) -> None:
    words = [*on_macos("raftctl"), "kv", "export", "--snapshot", "-"]
    with subprocess.Popen(words, stdin=subprocess.PIPE, env=os.environ | {"TMPDIR": str(tmp_path)}) as process:
        deadline = Deadline(60)
        while not (copies := list(tmp_path.glob("raftctl-input-*"))):
            assert deadline.pause(0.01)
        assert copies[0].stat().st_mode & 0o077 == 0
        process.send_signal(signal.SIGTERM)
        process.wait()
    assert os.listdir(tmp_path) == []


def test_dev_stdout_is_standard_output_although_it_is_on_another_device(monkeypatch: pytest.MonkeyPatch) -> None:
    """Otherwise the report would be appended to the backup."""
    monkeypatch.setattr("os.path.samestat", lambda *_: False)
    monkeypatch.setattr("os.path.realpath", lambda path: {"/dev/stdout": "/dev/fd/1"}.get(path, path))
    assert list(map(is_standard_output, ["/dev/stdout", "/dev/fd/1", "/dev/fd/2"])) == [True, True, False]


def test_a_new_cluster_is_not_advised_to_start_here(tmp_path: Path, cli: Cli, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("sys.platform", "darwin")
    got = cli("cluster init --no-tls", str(tmp_path / "demo"))
    assert (got.code, "cluster up" in got.err, "need Linux" in got.err) == (0, False, True)


def add_finders_files(top: Path) -> None:
    """Finder leaves .DS_Store in a folder, and a disk without extended attributes gets ._NAME beside each file."""
    for path in list(top.rglob("*")):
        path.with_name(f"._{path.name}").write_bytes(b"\0\5\26\7")
        path.with_name(".DS_Store").write_bytes(b"\0\0\0\1Bud1")


@pytest.mark.parametrize("line", ["log verify", "log stats", "log info", "log range", "doctor"])
def test_finders_files_are_no_part_of_a_data_directory(line: str, tmp_path: Path, cli: Cli) -> None:
    data = make_data_dir(tmp_path / "data")
    (Path(data) / "snapshots" / f"._snapshot-{1:020d}-{1:020d}.snap").write_bytes(b"\0\5\26\7")
    add_finders_files(Path(data))
    got = cli(line, "--data-dir", str(data))
    for path in list(Path(data).rglob(".*")):
        path.unlink()
    assert got == cli(line, "--data-dir", str(data))


def test_finders_files_are_no_certificates(tmp_path: Path) -> None:
    pki = Pki(str(tmp_path / "pki"))
    with pki.changing():
        pki.create("demo")
        pki.issue(Identity("demo", "node", "n1"), 30, pki.signer)

    def state() -> tuple[object, ...]:
        fresh = Pki(str(pki.directory))
        command = NodeMachine("n1", "n1.test", "/data").copy(str(pki.directory / "n1"), "*")
        return [each.serial for each in fresh.issued], fresh.damage(), fresh.files_of("n1"), command

    before = state()
    add_finders_files(pki.directory)
    assert state() == before


def test_certificates_arrive_although_the_tar_of_macos_adds_files(tmp_path: Path) -> None:
    archive = io.BytesIO()
    write_archive(archive, {"._node.crt": b"attributes", "node.crt": b"certificate"})
    subprocess.run(["sh", "-ec", tls_files.extract("")], input=archive.getvalue(), cwd=tmp_path, check=True)
    assert os.listdir(tmp_path / "tls") == ["node.crt"]
