"""examples/clusters/scripted-bootstrap.sh --no-start prepares machines whose nodes form a cluster."""

import os
import re
import shlex
import shutil
import subprocess
import sys
import time
import tomllib
from pathlib import Path

import pytest
import tomli_w

from raftctl import main as raftctl_main
from raftctl.recovery.dated_id import dated_id
from raftnode.wire.versions import OLDEST_VERSION
from tests.support.paths import ROOT
from tests.support.processes import READY_SECONDS, free_ports, python_module

THREE_NODE = ROOT / "examples" / "clusters" / "three-node"
BOOTSTRAP = THREE_NODE.parent / "scripted-bootstrap.sh"


def bootstrap(*arguments: str) -> subprocess.CompletedProcess[str]:
    """Run the script without its installation."""
    return subprocess.run(
        [str(BOOTSTRAP), "--no-start", *arguments, "--python", sys.executable],
        capture_output=True,
        text=True,
        timeout=60,
        stdin=subprocess.DEVNULL,
    )


@pytest.fixture
def cluster_file(tmp_path: Path) -> Path:
    """Return a copy of the example's cluster.toml with ports of this machine, and certificates beside it."""
    document = tomllib.loads((THREE_NODE / "cluster.toml").read_text())
    for node, port in zip(document["node"], free_ports(3), strict=True):
        node |= {"address": f"127.0.0.1:{port}", "data_dir": f"data/{node['name']}"}
    path = tmp_path / "cluster.toml"
    path.write_text(tomli_w.dumps(document))
    for words in (["init"], ["node", "n1", "n2", "n3"], ["client", "admin", "--role", "admin"]):
        assert raftctl_main.run(["tls", *words, "-f", str(path)]) == 0
    return path


def test_bootstrap_forms_a_cluster_of_three_machines(tmp_path: Path, cluster_file: Path) -> None:
    """Three runs, each under its own prefix as on its own machine, prepare nodes that elect a leader."""
    names = [node["name"] for node in tomllib.loads(cluster_file.read_text())["node"]]
    endpoints = ",".join(node["address"] for node in tomllib.loads(cluster_file.read_text())["node"])
    processes: list[subprocess.Popen[bytes]] = []
    try:
        for name in names:
            prefix = tmp_path / f"machine {name}"
            done = bootstrap(name, "--prefix", str(prefix), "--cluster-file", str(cluster_file))
            assert done.returncode == 0, done.stderr
            assert f"export RAFTCTL_ENDPOINTS={endpoints} RAFTCTL_CREDENTIALS=pki/admin" in done.stdout
            (start,) = [line for line in done.stdout.splitlines() if " run --data-dir " in line]
            with (tmp_path / f"{name}.log").open("wb") as log:
                processes.append(subprocess.Popen(shlex.split(start), stdin=subprocess.DEVNULL, stderr=log))
        for check in (["wait", "--leader", "--voters", "3"], ["wait", "--health", "healthy"], ["status"]):
            last = subprocess.run(
                python_module("raftctl", *check, "-e", endpoints),
                env=os.environ | {"RAFTCTL_CREDENTIALS": str(tmp_path / "pki" / "admin")},
                capture_output=True,
                text=True,
                timeout=60,
            )
            assert last.returncode == 0, last.stderr
        assert last.stdout.startswith("cluster prod  HEALTHY  3/3 voters up, quorum 2, tolerates 1 more failure\n")
    finally:
        for process in processes:
            process.terminate()
        codes = [process.wait(READY_SECONDS) for process in processes]
    assert codes == [0, 0, 0]


def test_bootstrap_may_run_again(tmp_path: Path, cluster_file: Path) -> None:
    """A second run changes nothing in the data directory; a corrected file is taken until the node is formatted."""
    prefix = tmp_path / "prefix"
    shutil.copy(THREE_NODE / "cluster.toml", tmp_path / "other.toml")
    wrong = bootstrap("n7", "--prefix", str(prefix), "--cluster-file", str(tmp_path / "other.toml"))
    assert wrong.returncode == 3
    assert "has no node 'n7'" in wrong.stderr
    arguments = ("n1", "--prefix", str(prefix), "--cluster-file", str(cluster_file))
    first, second = bootstrap(*arguments), bootstrap(*arguments)
    assert (first.returncode, second.returncode) == (0, 0)
    assert "changed: true" in first.stderr
    assert "changed: false" in second.stderr
    assert first.stdout == second.stdout
    revoked = cluster_file.parent / "pki" / "n1" / "access.toml"
    revoked.write_text('[[revoked]]\nname = "dev"\n')
    assert bootstrap(*arguments).returncode == 0
    assert (prefix / "data" / "n1" / "tls" / "access.toml").read_bytes() == revoked.read_bytes()
    missing = bootstrap(
        "n2", "--prefix", str(tmp_path / "n2"), "--cluster-file", str(cluster_file), "--credentials", "x"
    )
    assert (missing.returncode, "there is no certificate for n2 in x" in missing.stderr) == (2, True)
    assert "raftctl tls node n2" in missing.stderr
    refused = bootstrap("n1", "--prefix", str(prefix), "--cluster-file", str(tmp_path / "other.toml"))
    assert refused.returncode == 2
    assert "n1 is formatted already" in refused.stderr
    assert sorted(path.name for path in prefix.iterdir()) == ["cluster.toml", "data"]


def test_bootstrap_finds_what_an_earlier_release_has_formatted(tmp_path: Path, cluster_file: Path) -> None:
    """It ignored the data_dir in the file. In a second directory, the node would have forgotten its votes."""
    prefix, elsewhere = tmp_path / "prefix", tmp_path / "elsewhere"
    arguments = ("n1", "--prefix", str(prefix), "--cluster-file", str(cluster_file))
    assert bootstrap(*arguments).returncode == 0
    text = cluster_file.read_text()
    cluster_file.write_text(text.replace('"data/n1"', f'"{elsewhere}"'), encoding="utf-8-sig", newline="\r\n")
    again = bootstrap(*arguments)
    assert f"changed: false  n1 is in {prefix}/data/n1\n" in again.stderr
    assert not elsewhere.exists()


def test_bootstrap_leaves_the_directory_of_another_node_alone(tmp_path: Path, cluster_file: Path) -> None:
    """Nodes on different machines may have the same path, so a wrong name finds a data directory."""
    prefix = tmp_path / "prefix"
    assert bootstrap("n1", "--prefix", str(prefix), "--cluster-file", str(cluster_file)).returncode == 0
    other = cluster_file.with_name("other.toml")
    other.write_text(cluster_file.read_text().replace('"data/n1"', '"data/x"').replace('"data/n2"', '"data/n1"'))
    wrong = bootstrap("n2", "--prefix", str(prefix), "--cluster-file", str(other))
    assert wrong.returncode == 2
    assert f"{prefix}/data/n1 belongs to n1, not to n2" in wrong.stderr


def without_root(script: str, *arguments: str | Path) -> subprocess.CompletedProcess[str]:
    """Run a script with the file permissions of an ordinary user."""
    drop = ["setpriv", "--bounding-set", "-dac_override"] if os.geteuid() == 0 else []
    words = [*drop, THREE_NODE.parent / script, *arguments, "--python", sys.executable]
    return subprocess.run(words, capture_output=True, text=True, timeout=120, stdin=subprocess.DEVNULL)


def test_a_node_without_a_data_dir_runs_in_the_background(tmp_path: Path, cluster_file: Path) -> None:
    """The guide's cluster file has none. The machine's copy serves a second run, and the command that stops it."""
    text = re.sub(r', data_dir = "[^"]*"', "", cluster_file.read_text()) + "# a comment\n"
    assert "data_dir" not in text
    cluster_file.write_text(text)
    copy = tmp_path / "prefix" / "cluster.toml"
    start = ("scripted-bootstrap.sh", "n1", "--prefix", copy.parent, "--background", "--no-wait")
    try:
        first = without_root(*start, "--cluster-file", cluster_file)
        assert (first.returncode, "started: n1" in first.stderr) == (0, True), first.stderr
        for options in ((), ("--cluster-file", cluster_file)):
            again = without_root(*start, *options)
            assert (again.returncode, "started: nothing" in again.stderr) == (0, True), again.stderr
    finally:
        down = subprocess.run(python_module("raftctl", "cluster", "down", "-f", str(copy)), capture_output=True)
    assert b"stopped: n1" in down.stdout
    assert (copy.parent / "data/n1/identity.json").exists()
    assert "# a comment" in copy.read_text()
    assert cluster_file.read_text() == text


@pytest.mark.parametrize(
    ("data_dir", "closed", "advice"),
    [
        ("{}/lib/raftnode", "lib", "delete the data_dir lines"),
        ("{}/lib/raftnode", "lib/raftnode", "delete the data_dir lines"),
        ("data/n1", "prefix/data", "as the owner of"),
        ("data/n1", "prefix", "--prefix"),
    ],
)
def test_bootstrap_says_what_to_do_about_a_directory_that_it_cannot_write(
    tmp_path: Path, cluster_file: Path, data_dir: str, closed: str, advice: str
) -> None:
    """The example's cluster file has /var/lib/raftnode."""
    cluster_file.write_text(cluster_file.read_text().replace("data/n1", data_dir.format(tmp_path)))
    (tmp_path / closed).mkdir(0o500, parents=True)
    prefix = tmp_path / "prefix"
    done = without_root("scripted-bootstrap.sh", "n1", "--no-start", "--prefix", prefix, "--cluster-file", cluster_file)
    assert (done.returncode, advice in done.stderr) == (2, True), done.stderr
    assert not (prefix / "cluster.toml").exists()


def test_restore_moves_nothing_if_it_cannot_create_the_new_directory(tmp_path: Path, cluster_file: Path) -> None:
    """After its advice, the restore works, and replaces the machine's cluster file."""
    document = tomllib.loads(cluster_file.read_text())
    document["node"] = document["node"][:1]
    cluster_file.write_text(tomli_w.dumps(document))
    prefix, backup = tmp_path / "prefix", tmp_path / "backup.snap"
    options = ("n1", "--prefix", prefix, "--cluster-file", cluster_file)
    try:
        assert without_root("scripted-bootstrap.sh", *options, "--background").returncode == 0
        reach = ["-e", document["node"][0]["address"], "--credentials", str(tmp_path / "pki/admin")]
        assert raftctl_main.run(["snapshot", "save", str(backup), *reach]) == 0
    finally:
        raftctl_main.run(["cluster", "down", "-f", str(prefix / "cluster.toml")])
    (tmp_path / "lib").mkdir(0o500)
    document["cluster"]["id"] = dated_id(time.time())
    document["node"][0]["data_dir"] = str(tmp_path / "lib/raftnode")
    cluster_file.write_text(tomli_w.dumps(document))
    done = without_root("restore.sh", backup, *options)
    assert (done.returncode, f'data_dir = "{prefix}/data/n1"' in done.stderr) == (2, True), done.stderr
    assert os.listdir(prefix / "data") == ["n1"]

    document["node"][0]["data_dir"] = f"{prefix}/data/n1"
    cluster_file.write_text(tomli_w.dumps(document))
    done = without_root("restore.sh", backup, *options, "--no-start")
    assert done.returncode == 0, done.stderr
    assert (prefix / "cluster.toml").read_text() == cluster_file.read_text()


def old_programs(folder: Path, form: str) -> list[str]:
    """Return the options for programs of 0.9.0, which comes after 0.14.0 as text."""
    folder.mkdir()
    if form == "wheels":
        (folder / "raftctl-0.9.0-py3-none-any.whl").touch()
        return ["--package", str(folder)]
    (folder / "raftnode.py").write_text('__version__ = "0.9.0"')
    python = folder / "python"
    python.write_text(f'#!/bin/sh\nPYTHONPATH={shlex.quote(str(folder))} exec {shlex.quote(sys.executable)} "$@"\n')
    python.chmod(0o755)
    return ["--python", str(python)]


@pytest.mark.parametrize("form", ["wheels", "installed"])
@pytest.mark.parametrize("words", ["scripted-bootstrap.sh n1", "restore.sh cluster.toml n1"])
def test_programs_that_are_too_old_are_refused_before_any_change(
    tmp_path: Path, cluster_file: Path, words: str, form: str
) -> None:
    options = ["--prefix", str(tmp_path / "prefix"), "--cluster-file", str(cluster_file)]
    assert bootstrap("n1", *options).returncode == 0
    options += old_programs(tmp_path / "old", form)
    before = sorted((tmp_path / "prefix").rglob("*"))
    script, *arguments = words.split()
    command = [BOOTSTRAP.with_name(script), *arguments, *options, "--no-start"]
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, timeout=60)
    assert (done.returncode, "raftctl 0.9.0, which is too old" in done.stderr) == (2, True), done.stderr
    assert f"with {OLDEST_VERSION} or newer" in done.stderr
    assert sorted((tmp_path / "prefix").rglob("*")) == before


def test_bootstrap_prints_a_unit_and_does_nothing_else(tmp_path: Path, cluster_file: Path) -> None:
    """--print-unit is a systemd unit on standard output; the prefix is not even made."""
    prefix = tmp_path / "pre fix"
    words = [str(BOOTSTRAP), "n2", "--prefix", str(prefix), "--cluster-file", str(cluster_file), "--print-unit"]
    done = subprocess.run(words, capture_output=True, text=True, timeout=60)
    assert done.returncode == 0, done.stderr
    assert f'ExecStart="{prefix}/venv/bin/raftnode" run --data-dir "{prefix}/data/n2"\n' in done.stdout
    assert f'ExecReload="{prefix}/venv/bin/raftnode" config reload --data-dir "{prefix}/data/n2"\n' in done.stdout
    assert re.findall(r"^\[(\w+)\]$", done.stdout, re.MULTILINE) == ["Unit", "Service", "Install"]
    assert not prefix.exists()


@pytest.mark.parametrize("arguments", ["", "n1 n2", "--prefix", "n1 --frob", "n1 --cluster-file /no", "n1 --prefix %h"])
def test_bootstrap_refuses_what_makes_no_sense(arguments: str) -> None:
    """A wrong command line is exit code 2, with what to do, before anything is made."""
    done = subprocess.run(
        [str(BOOTSTRAP), "--no-start", *arguments.split()], capture_output=True, text=True, timeout=60
    )
    assert done.returncode == 2
    assert done.stderr.startswith("scripted-bootstrap.sh: ")
