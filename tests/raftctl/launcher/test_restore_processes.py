"""raftctl cluster init --restore with real nodes, and under kill -9."""

import itertools
import os
import shlex
import shutil
import signal
import subprocess
import sys

import pytest

from raftctl.local.contexts import config_path, load_contexts
from raftnode.storage.filesystem import RealFilesystem
from raftnode.storage.snapshot_file import read_head
from tests.raftctl.data_dirs import log_entries, make_snapshot
from tests.raftctl.launcher.real_demo import KILLED_AT_A_RENAME, Demo, kill, running, writer
from tests.support.processes import neighboring_ports, python_module


@pytest.fixture
def demo(cli, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    yield Demo(cli)
    kill(*running())


@pytest.mark.parametrize(
    ("old", "new"),
    [("--tls", "--tls --nodes 2"), ("--tls", "--nodes 1"), ("--tls", "--no-tls --nodes 1"), ("", "--tls --nodes 5")],
)
def test_the_printed_steps_lead_to_the_copy_beside_the_running_cluster(demo, monkeypatch, old, new):
    demo.start(old)
    first = demo.ask("kv put greeting hello -o json").json["revision"]
    demo.ask("kv put lock held --ttl 1h")
    monkeypatch.setenv("RAFTCTL_ENDPOINTS", demo.address(1))
    monkeypatch.setenv("RAFTCTL_CREDENTIALS", demo.credentials or "")
    current = load_contexts(config_path()).current
    with writer(demo):
        demo.ask("snapshot save backup.snap")
        demo.ask(f"snapshot save past.snap --revision {first}")
        assert {read_head(file, RealFilesystem()).has_tls for file in ("backup.snap", "past.snap")} == {bool(old)}
        made = demo.run(f"cluster init copy --restore backup.snap {new} --base-port {demo.port + 10}")
        assert "longest TTL" in made.err
        export = demo.run(f"{made.advice[0]} --timeout 60s").err.splitlines()[-1]
        later = demo.ask("kv put greeting old -o json").json["revision"]
    for assignment in shlex.split(export)[1:]:
        monkeypatch.setenv(*assignment.split("=", 1))
    assert ("RAFTCTL_CREDENTIALS=" + os.path.abspath("copy/pki/admin") in shlex.split(export)) == (
        "--no-tls" not in new
    )
    assert [demo.run(f"kv get {key}").out for key in ("greeting", "lock")] == ["hello\n", "held\n"]
    assert demo.run("kv put greeting new -o json").json["revision"] > later
    monkeypatch.delenv("RAFTCTL_CREDENTIALS")
    assert demo.ask("kv get greeting").out == "old\n"
    assert load_contexts(config_path()).current == current


def listing(directory):
    """Return the names below a directory, without those that have a serial number or an index."""
    paths = [path for path in directory.rglob("*") if path.parent.name not in ("issued", "snapshots")]
    return sorted(str(path.relative_to(directory)) for path in paths)


@pytest.mark.parametrize("exists", [False, True])
def test_a_kill_at_any_step_leaves_a_complete_cluster_or_none(cli, tmp_path, monkeypatch, exists):
    """Each attempt also meets the remains of the last one."""
    backup = make_snapshot(tmp_path / "store", log_entries(12)).path
    port = neighboring_ports(2)
    line = f"cluster init new --restore {backup} --nodes 2 --tls --base-port {port}"
    killed, repeated = tmp_path / "killed", tmp_path / "repeated"
    (killed / "new" if exists else killed).mkdir(parents=True)
    results = []
    for step in itertools.count(1):
        command = [sys.executable, "-c", KILLED_AT_A_RENAME, str(step), *line.split()]
        done = subprocess.run(command, cwd=killed, capture_output=True, text=True)
        if (killed / "new/cluster.toml").exists():
            break
        assert done.returncode == -signal.SIGKILL, done.stderr
        assert (killed / "new").exists() == exists
        shutil.copytree(killed, repeated)
        monkeypatch.chdir(repeated)
        assert cli("cluster up new").code == 2
        assert cli(f"{line} --dry-run").code == cli(line).code == 0
        results.append(listing(repeated))
        monkeypatch.chdir(tmp_path)
        shutil.rmtree(repeated)
    assert step > 20
    assert all(result == listing(killed) for result in results)
    assert [name for name in listing(killed) if "init" in name or name.endswith(".part")] == []
    monkeypatch.chdir(killed)
    try:
        assert cli("cluster up new --timeout 60s").code == 0
        assert cli(f"kv get plain -e 127.0.0.1:{port} --credentials new/pki/admin").out == "value 12\n"
    finally:
        kill(*running())


def test_only_one_of_several_commands_creates_the_cluster(tmp_path):
    backup = make_snapshot(tmp_path / "store", log_entries(12)).path
    line = f"raftctl cluster init new --restore {backup} --if-not-exists --base-port {neighboring_ports(3)}"
    commands = [
        subprocess.Popen(python_module(*line.split()), cwd=tmp_path, stdout=subprocess.PIPE, text=True)
        for _ in range(4)
    ]
    changed = [command.communicate()[0].split()[:2] for command in commands]
    assert sorted(changed) == [["changed:", "false"]] * 3 + [["changed:", "true"]]
    assert sorted(os.listdir(tmp_path)) == ["new", "store"]
