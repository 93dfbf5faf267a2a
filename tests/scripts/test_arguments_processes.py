"""A script changes nothing when it is asked for help, or when a value is empty or a part of it is missing."""

import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from raftctl.deploy.site import step_files
from tests.scripts.cluster_cases import keys_in, start_cluster
from tests.scripts.machine import CLUSTERS, Machine, write
from tests.scripts.node_cases import (
    BOOTSTRAP,
    RESTORE,
    identities,
    new_node,
    restore_words,
    save_backups,
    without_root,
    write_cluster_file,
    write_new_id,
)
from tests.support.checkout import copy_checkout
from tests.support.paths import ROOT
from tests.support.processes import free_ports

TOURS = ("quickstart.sh", "move-to-tls.sh")
EXAMPLES = sorted(str(path.relative_to(ROOT)) for path in CLUSTERS.rglob("*.sh") if path.name not in TOURS)
HARMLESS = {"awk", "bash", "date", "dirname", "python", "sed", "uname"}
"""The programs that a script may call before it has read its arguments."""


@pytest.fixture(scope="module")
def documents(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Install the package, and return its share/doc."""
    folder = tmp_path_factory.mktemp("installed")
    source = copy_checkout(folder / "source")
    pip = [sys.executable, "-m", "pip", "install", "-q", "--no-index", "--no-deps", "--no-build-isolation"]
    subprocess.run([*pip, "--no-compile", "--target", folder / "usr", source], check=True)
    return folder / "usr/share/doc/raftctl"


@pytest.mark.parametrize("script", EXAMPLES)
def test_an_installed_script_has_its_help(machine: Machine, documents: Path, script: str) -> None:
    done = machine.run(documents / script, "--help")
    assert (done.returncode, "usage: " in done.stdout, done.stderr) == (0, True, "")
    assert machine.calls.keys() <= HARMLESS


@pytest.mark.parametrize("script", [*EXAMPLES, "packaging/build.sh"])
@pytest.mark.parametrize("fault", ["closed pipe", "full disk", "awk"])
def test_help_that_cannot_be_printed_ends_the_script(machine: Machine, script: str, fault: str) -> None:
    if fault == "awk":
        done = machine.run(ROOT / script, "--help", failing="sed" if "virtual-address" in script else "awk")
    else:
        reader, writer = os.pipe() if fault == "closed pipe" else (os.dup(0), os.open("/dev/full", os.O_WRONLY))
        os.close(reader)
        machine.callback(os.close, writer)
        done = machine.run(ROOT / script, "--help", stdout=writer)
    assert done.returncode != 0
    assert f"{Path(script).name}: " not in done.stderr, (
        "the script continued after its help, and reported another error"
    )
    assert machine.calls.keys() <= HARMLESS


@pytest.mark.parametrize(
    "line",
    [
        "backup-cron.sh ''",
        "backup-cron.sh . --keep ''",
        "backup-cron.sh . --copy-to ''",
        "config-from-keys.sh web/ file '' true",
        "config-from-keys.sh web/ '' out true",
        "docker/setup.sh ''",
        "export-cron.sh ''",
        "export-cron.sh . --keep ''",
        "move-prefix.sh '' new users/ move.d",
        "move-prefix.sh old '' users/ move.d",
        "move-prefix.sh old new users/ ''",
        "reboot-in-turn.sh ''",
        "reboot-in-turn.sh --done ''",
        "reboot-in-turn.sh --reboot '' n1",
        "reboot-in-turn.sh --reboot ' ' n1",
        "replace-dead-node.sh '' n1 --prefix prefix",
        "restore.sh '' n1 --prefix prefix",
        "restore.sh file n1 --prefix prefix --cluster-file ''",
        "rolling-restart.sh --restart ''",
        "rolling-restart.sh --since ''",
        "rolling-restart.sh --timeout ''",
        "scripted-bootstrap.sh n1 --prefix prefix --no-start --backup ''",
        "scripted-bootstrap.sh n1 --prefix prefix --no-start --cluster-file ''",
        "scripted-bootstrap.sh n1 --prefix prefix --no-start --timeout ''",
        "../../packaging/build.sh --print-version --output ''",
    ],
)
def test_an_empty_value_is_refused_at_once(machine: Machine, line: str) -> None:
    write(machine.home / "file", "")
    done = machine.run("-c", f'"$0"/{line}', CLUSTERS)
    assert (done.returncode, "certificate" in done.stderr) == (2, False), done.stderr
    assert machine.calls.keys() <= HARMLESS
    assert os.listdir(machine.home) == ["file"]


def test_an_empty_value_may_mean_the_default(machine: Machine) -> None:
    """restore.sh took an empty --prefix for the working directory, and so did not find the old data."""
    save_backups(machine, "a.snap")
    shutil.copytree(machine.home / "prod/pki", machine.home / "pki")
    write_cluster_file(machine.home / "cluster.toml")
    machine.environment["RAFT_PREFIX"] = str(machine.home / "prefix")
    empty = ["--no-start", "--background", "--prefix", "", "--credentials", "", "--package", ""]
    python = ["--python", sys.executable]
    machine.must_run(BOOTSTRAP, "n1", *empty, *python, "--cluster-file", "cluster.toml")
    machine.must_run(BOOTSTRAP, "n1", *empty, *python, "--cluster-file", "")
    new_id = write_new_id(machine)
    machine.must_run(RESTORE, "a.snap", "n1", *empty, *python, "--cluster-file", "cluster.toml")
    assert identities(machine.home)[machine.home / "prefix/data/n1"]["cluster_id"] == new_id


def test_a_restore_that_is_only_asked_about_or_lacks_a_part_moves_nothing(machine: Machine) -> None:
    save_backups(machine, "a.snap")
    options = restore_words(machine)
    write_cluster_file(machine.home / "cluster.toml")
    machine.must_run(BOOTSTRAP, *options)
    write_new_id(machine)
    before = identities(machine.home)
    for option in ("--help", "--check", "--print-unit", "--install-only"):
        machine.run(RESTORE, "a.snap", *options, option)
        assert identities(machine.home) == before, option
    for missing in ("systemd", "machine.bash", "common.bash", "scripted-bootstrap.sh"):
        copy = shutil.copytree(CLUSTERS, machine.home / missing, ignore=shutil.ignore_patterns(missing))
        done = machine.run(copy / "restore.sh", "a.snap", *options)
        assert (done.returncode != 0, missing in done.stderr.replace(str(copy), "")) == (True, True), done.stderr
        assert identities(machine.home) == before, missing


@pytest.mark.parametrize("case", ["voter", "observer", "new machine"])
def test_an_id_that_may_repeat_tokens_is_refused_before_any_change(machine: Machine, case: str) -> None:
    """The advice names the operator's file, and its id works there."""
    save_backups(machine, "a.snap")
    options, file = restore_words(machine), write_cluster_file(machine.home / "cluster.toml")
    if case != "new machine":
        machine.must_run(BOOTSTRAP, *options)
    before = identities(machine.home), [copy.read_text() for copy in machine.home.glob("prefix/cluster.toml")]
    text = file.read_text()
    if case == "observer":
        text += f'kind = "observer"\n[[node]]\nid = 2\nname = "n2"\naddress = "127.0.0.1:{free_ports(1)[0]}"\n'
    for cluster_id in ("prod-2", "prod@20200101T000000Z"):
        file.write_text(text.replace('"old"', f'"{cluster_id}"'))
        done = machine.run(RESTORE, "a.snap", *options)
        assert (done.returncode, " in cluster.toml, " in done.stderr.replace(f"{machine.home}/", "")) == (6, True)
        copies = [copy.read_text() for copy in machine.home.glob("prefix/cluster.toml")]
        assert (identities(machine.home), copies) == before
    file.write_text(text.replace('id = "old"', re.findall('id = ".*?"', done.stderr)[0]))
    done = machine.run(RESTORE, "a.snap", *options, "--timeout", "1")
    assert ("moving the old data" in done.stderr) == (case != "new machine")
    assert (done.returncode == 0) == (case != "observer"), "an observer finds no voter to join"


def test_a_restore_moves_a_damaged_identity_aside(machine: Machine) -> None:
    save_backups(machine, "a.snap")
    write(machine.home / "prefix/data/n1/identity.json", "\0\0")
    write_new_id(machine)
    machine.must_run(RESTORE, "a.snap", *restore_words(machine))
    assert [file.read_text() for file in machine.home.glob("prefix/data/n1.old-*/identity.json")] == ["\0\0"]


def test_a_damaged_copy_of_the_cluster_file_may_hide_a_data_directory(machine: Machine) -> None:
    """After its advice, the script works. A copy without the node says nothing about it."""
    words = [BOOTSTRAP, *new_node(machine), *without_root(machine), "--no-start"]
    copy = write(machine.home / "prefix/cluster.toml", "[[node")
    done = machine.run(*words)
    assert (done.returncode, f"cannot read {copy}" in done.stderr, identities(machine.home)) == (2, True, {})
    write_cluster_file(copy, name="n2")
    machine.must_run(*words)


def test_empty_exports_displace_only_each_other_and_go_first(machine: Machine) -> None:
    start_cluster(machine).put("users/17", "x")
    damaged = write(machine.home / "keys-20000101T000000.000Z.jsonl.gz", "no gzip")
    history = []
    for prefix in ("users/", "usres/", "usres/", "usres/", "", "users/"):
        machine.must_run(CLUSTERS / "export-cron.sh", ".", "--keep", "3", "--prefix", prefix)
        history.append([None if file == damaged else keys_in(file) for file in sorted(machine.home.glob("keys-*"))])
    assert history == [[None, 1], [None, 1, 0], [None, 1, 0], [None, 1, 0], [None, 1, 1], [1, 1, 1]]


def test_a_mistyped_prefix_causes_a_warning(machine: Machine) -> None:
    start_cluster(machine, "new")
    start_cluster(machine, "old").put("users/17", "x")
    for prefix in ("usres/", "users/"):
        done = machine.run(CLUSTERS / "move-prefix.sh", "old", "new", prefix, f"move-{prefix}")
        assert (done.returncode, "warning" in done.stderr) == (0, prefix == "usres/"), done.stderr


def test_a_remote_without_a_colon_is_refused(machine: Machine) -> None:
    """The copies stayed on the machine."""
    start_cluster(machine)
    done = machine.run(CLUSTERS / "backup-cron.sh", ".", "--copy-to", "offsite")
    assert (done.returncode, list(machine.home.glob("*.snap"))) == (2, [])
    for remote in (done.stderr.split()[-1], "offsite:raft"):
        machine.must_run(CLUSTERS / "backup-cron.sh", ".", "--copy-to", remote)


def test_a_restore_says_what_it_knows_of_data_with_the_new_id(machine: Machine) -> None:
    """A node that has joined knows only the index. The advice first offers the way that loses nothing."""
    save_backups(machine, "a.snap", "b.snap")
    options = restore_words(machine)
    write_new_id(machine)
    machine.must_run(RESTORE, "a.snap", *options)
    refused = machine.run(RESTORE, "b.snap", *options)
    assert refused.returncode == 2
    assert 0 < refused.stderr.find("replace-dead-node.sh") < refused.stderr.find("discard")
    assert "warning" not in machine.run(RESTORE, "a.snap", *options).stderr
    file = machine.home / "prefix/data/n1/identity.json"
    file.write_text(re.sub(r"-\d+-\w{8}\+bumped", "", file.read_text()))
    joined = machine.run(RESTORE, "b.snap", *options)
    assert (joined.returncode, "warning: this node joined" in joined.stderr) == (0, True), joined.stderr


@pytest.mark.parametrize(
    ("data_dir", "prefix", "planned"),
    [
        ("", "/etc/raftnode", "/var/lib/raftnode"),
        ("data/x", "/etc/raftnode", "/var/lib/raftnode"),
        ("/srv//a b/../c d/", "/etc/raftnode", "/srv/c d"),
        ("", "/opt/raft", "/opt/raft/data/n1"),
        ("./x/", "/opt/raft", "/opt/raft/x"),
        ("~", "/etc/raftnode", "/home/of me"),
        ("~/$(echo x) *", "/etc/raftnode", "/home/of me/$(echo x) *"),
        ("~root/x", "/opt/raft", os.path.expanduser("~root/x")),
        ("~no.such-user/x", "/opt/raft", "/opt/raft/~no.such-user/x"),
        ("~$(echo)/x", "/opt/raft", "/opt/raft/~$(echo)/x"),
        ("~0/x", "/opt/raft", "/opt/raft/~0/x"),
        ("~1svc@corp/x", "/etc/raftnode", "/home/svc/x"),
    ],
)
def test_deploy_and_the_scripts_read_a_data_dir_alike(tmp_path, data_dir, prefix, planned):
    """The scripts read the cluster file, and a step of `deploy` gets the two values of its node."""
    file = write_cluster_file(tmp_path / "cluster.toml", data_dir=data_dir)
    _, sent = step_files(file, file.read_bytes(), "n1")["node.txt"].decode().splitlines()
    script = 'set -eu; . "$0"; read_node "$1" n1 "$3" | sed -n 6p; planned_directory "$2" n1 "$3"'
    getent = f'[ "$3" = 1svc@corp ] && echo "$3:x:7:7::/home/svc:/bin/sh" || exec {shutil.which("getent")} "$@"'
    write(tmp_path / "getent", f"#!/bin/sh\n{getent}\n").chmod(0o755)
    environment = {"PATH": f"{tmp_path}:{os.environ['PATH']}", "HOME": "/home/of me", "python": sys.executable}
    words = ["bash", "-c", script, CLUSTERS / "common.bash", file, sent, prefix]
    assert subprocess.check_output(words, env=environment, text=True).splitlines() == [planned, planned]
