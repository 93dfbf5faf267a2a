"""raftctl cluster init --restore, without running nodes."""

import errno
import gzip
import io
import os
import shutil
import socket
import time
from pathlib import Path

import pytest

from raftctl.local.cluster_files import load_cluster_file, local_credentials
from raftctl.local.contexts import config_path, load_contexts
from raftctl.offline.corruption_hints import BBOLT_HEAD
from raftctl.pki import open_pki
from raftctl.recovery.dated_id import LONG, SHORT, dated_id, index_of
from raftnode.core.membership import make_configuration
from raftnode.storage.data_dir import DataDir, origin_of, read_identity
from raftnode.storage.filesystem import RealFilesystem
from raftnode.storage.revocation_file import read_revocations
from raftnode.storage.snapshot_file import read_chunks, with_revocations
from raftnode.storage.snapshots import SnapshotStore
from raftnode.wire.peer import encode_member_context
from tests.compatibility.stored import find, unpack
from tests.raftctl.data_dirs import OLD_CLUSTER, log_entries, make_snapshot, tree
from tests.support.processes import neighboring_ports

INIT = "cluster init new --restore backup.snap"


@pytest.fixture(autouse=True)
def port(tmp_path, monkeypatch):
    """Work in a directory that has only backup.snap. Return the first port that a restore tries."""
    (tmp_path / "work").mkdir()
    monkeypatch.chdir(tmp_path / "work")
    first = neighboring_ports(5)
    monkeypatch.setattr("raftctl.commands.cluster.init.BASE_PORT", first - 100)
    save_backup()
    return first


def save_backup(*revocations, index=12, cluster_id=OLD_CLUSTER, member="10.0.0.1:1", has_tls=False):
    source = make_snapshot(Path("../source"), log_entries(12))
    members = make_configuration([1], contexts={1: encode_member_context("n1", member)})
    writer = SnapshotStore(Path("../store"), cluster_id=cluster_id).writer(index, source.term, members)
    for chunk in read_chunks(source, RealFilesystem()):
        writer.write(chunk)
    Path("backup.snap").write_bytes(
        with_revocations(Path(writer.finish().path).read_bytes(), revocations, has_tls=has_tls)
    )
    shutil.rmtree("../source")
    shutil.rmtree("../store")


def revision_of(cli, directory="new"):
    return cli(f"snapshot inspect --data-dir {directory}/data/n1 -o json").json["revision"]


@pytest.mark.parametrize("tls", ["", "--tls", "--no-tls"])
@pytest.mark.parametrize("nodes", [1, 2, 3, 5])
def test_every_node_begins_with_the_backup(cli, port, nodes, tls):
    done = cli(f"{INIT} --nodes {nodes} {tls} --name copy -o json").json
    file = load_cluster_file("new/cluster.toml")
    assert (done["changed"], done["snapshot"]["index"], done["cluster"]) == (True, 12, {"id": file.id, "name": "copy"})
    assert [node.address for node in file.nodes] == [f"127.0.0.1:{port + number}" for number in range(nodes)]
    identities = [read_identity(node.data_path) for node in file.nodes]
    assert len({(found.cluster_id, origin_of(found.instance_id)) for found in identities}) == 1
    assert revision_of(cli) == index_of(file.id)
    assert bool(local_credentials(file)) == (tls == "--tls")
    assert ('\nmode = "off"' in Path("new/data/n1/node.toml").read_text()) == (tls == "--no-tls")
    assert sorted(os.listdir()) == ["backup.snap", "new"]


@pytest.mark.parametrize(
    ("scale", "age_s", "option", "digits", "is_ahead"),
    [
        (None, 0, "", 16, False),
        (None, 0, "--short-revisions", 13, False),
        (SHORT, 60, "", 16, False),
        (SHORT, 60, "--short-revisions", 13, False),
        (SHORT, 0, "--short-revisions", 13, False),
        (SHORT, -3600, "--short-revisions", 16, False),
        (LONG, 60, "--short-revisions", 16, False),
        (LONG, 0, "", 16, False),
        (LONG, -3600, "", 16, True),
    ],
)
def test_revisions_rise_above_those_of_a_restored_cluster(cli, monkeypatch, scale, age_s, option, digits, is_ahead):
    """An age of 0 is a restore in the same second, and a negative one is a clock that is behind."""
    now = SHORT.epoch + 365 * 86400 + 0.99
    monkeypatch.setattr(time, "time", lambda: now)
    index = 12
    if scale is not None:
        index += scale.index_at(now - age_s)
        save_backup(index=index, cluster_id=dated_id(now - age_s, scale))
    done = cli(f"{INIT} --nodes 1 {option}")
    assert (revision_of(cli) > index, len(str(revision_of(cli)))) == (True, digits)
    assert ("16 digits" in done.err, "ahead of the clock" in done.err) == (digits == 16, is_ahead)


@pytest.mark.parametrize(
    ("revoked", "admin"),
    [
        (["name:token", "serial:0A"], "admin"),
        (["name:n1"], "admin"),
        (["name:admin"], "admin2"),
        (["name:admin", "name:admin2"], "admin3"),
    ],
)
def test_revocations_stay_and_lock_nobody_out(cli, revoked, admin):
    save_backup(*revoked)
    assert cli(f"{INIT} --tls").code == 0
    pki = open_pki("new/pki")
    assert (pki.access.revocations, pki.admins) == (set(revoked), [admin])
    assert all(map(pki.is_usable, pki.current.values()))
    assert load_contexts(config_path()).saved["new"].credentials == os.path.abspath(f"new/pki/{admin}")
    assert "admits everyone" in cli("cluster init plain --restore backup.snap --no-tls").err
    for directory in ("new", "plain"):
        assert set(read_revocations(RealFilesystem(), f"{directory}/data/n3").revocations) == set(revoked)


@pytest.mark.parametrize(("revoked", "has_tls"), [([], True), (["name:billing"], False)], ids=["recorded", "0.14.0"])
def test_the_backup_of_a_cluster_with_tls_is_restored_with_tls_unless_that_is_declined(cli, revoked, has_tls):
    save_backup(*revoked, has_tls=has_tls)
    assert cli(f"{INIT} --dry-run -o json").json["tls"] is True
    assert cli(INIT).code == cli(f"{INIT} --if-not-exists").code == 0
    assert local_credentials(load_cluster_file("new/cluster.toml"))
    assert "admits everyone" in cli("cluster init plain --restore backup.snap --no-tls").err
    assert not local_credentials(load_cluster_file("plain/cluster.toml"))
    assert cli("cluster init plain --restore backup.snap --if-not-exists").error == "E_EXISTS"


@pytest.mark.long
@pytest.mark.parametrize("name", find("*/*/backup.snap"))
def test_the_backups_of_all_releases_are_restored_unless_they_need_a_program(cli, name):
    backup = unpack(os.path.dirname(name), Path("../old")) / "backup.snap"
    done = cli(f"cluster init new --nodes 1 --restore {backup}")
    if "/embedded/" in name:
        assert (done.code, done.error, os.listdir()) == (6, "E_MACHINE", ["backup.snap"])
        return
    before, after = (cli(f"snapshot inspect {source} -o json").json for source in (backup, "--data-dir new/data/n1"))
    assert after["keys"] == before["keys"]


WRONG_FILES = {
    "damaged": (lambda data: data[:-60] + bytes([data[-60] ^ 4]) + data[-59:], "E_DAMAGED"),
    "shortened": (lambda data: data[:-60], "E_DAMAGED"),
    "empty": (lambda data: b"", "E_DAMAGED"),
    "compressed": (gzip.compress, "E_COMPRESSED"),
    "of etcd": (lambda data: BBOLT_HEAD + data, "E_FORMAT"),
}


@pytest.mark.parametrize("arguments", ["backup.snap", "backup.snap --dry-run", "-"])
@pytest.mark.parametrize("wrong", WRONG_FILES)
def test_a_wrong_file_creates_nothing(cli, monkeypatch, wrong, arguments):
    change, error = WRONG_FILES[wrong]
    Path("backup.snap").write_bytes(data := change(Path("backup.snap").read_bytes()))
    monkeypatch.setattr("sys.stdin", io.TextIOWrapper(io.BytesIO(data)))
    done = cli(f"cluster init new --restore {arguments}")
    assert (done.code, done.error, os.listdir()) == (3, error, ["backup.snap"])


def test_an_export_is_not_called_damaged(cli, cluster):
    Path("keys.jsonl").write_text(cli("kv export").out)
    done = cli("cluster init new --restore keys.jsonl")
    assert (done.error, done.advice) == ("E_FORMAT", ["kv import keys.jsonl"])
    assert cli(done.advice[0]).code == 0


@pytest.mark.parametrize("options", ["--restore missing", "--restore ''", "--restore .", "--short-revisions"])
def test_a_usage_error_creates_nothing(cli, options):
    assert (cli(f"cluster init new {options}").code, os.listdir()) == (2, ["backup.snap"])


def test_standard_input_is_not_used_up_by_a_refusal(cli, monkeypatch):
    monkeypatch.setattr("sys.stdin", io.TextIOWrapper(io.BytesIO(Path("backup.snap").read_bytes())))
    cli("cluster init old")
    assert cli("cluster init old --restore -").error == "E_EXISTS"
    assert cli("cluster init new --restore - -o json").json["snapshot"]["file"] == "-"


@pytest.mark.parametrize("directory", [".", "empty", "empty/", "link", "dangling", "a/b/new", "a" * 250])
def test_the_directory_may_exist_or_be_a_link(cli, directory):
    os.makedirs("empty/lost+found")
    os.symlink("empty", "link")
    os.symlink("elsewhere", "dangling")
    assert cli(f"cluster init {directory} --restore backup.snap --nodes 1 --tls --name copy").code == 0
    assert revision_of(cli, directory) > 12
    assert all(map(os.path.islink, ("link", "dangling")))
    assert list(Path().rglob("*.init*")) == []


@pytest.mark.parametrize("more", ["", "--dry-run", "--if-not-exists"])
@pytest.mark.parametrize("missing", [[], ["cluster.toml"], ["data"], ["cluster.toml", "data"]])
def test_an_existing_cluster_and_its_remains_stay(cli, missing, more):
    cli("cluster init new --tls --nodes 1")
    for name in missing:
        os.rename(f"new/{name}", name)
    before = tree(Path())
    assert (cli(f"{INIT} --tls {more}").error, tree(Path())) == ("E_EXISTS", before)


def test_if_not_exists_accepts_only_a_cluster_from_the_same_backup(cli):
    line = f"{INIT} --if-not-exists --nodes 2 -o json"
    assert [cli(line).json["changed"] for _ in range(2)] == [True, False]
    save_backup(index=13)
    assert cli(line).error == "E_EXISTS"


def test_a_dry_run_creates_nothing(cli):
    planned = cli(f"{INIT} --tls --dry-run -o json").json
    assert (planned["would_change"], planned["snapshot"]["index"], os.listdir()) == (True, 12, ["backup.snap"])
    assert not os.path.exists(config_path())


@pytest.mark.parametrize("is_running", [False, True])
def test_the_ports_of_the_old_cluster_are_not_taken(cli, port, monkeypatch, is_running):
    busy = f"127.0.0.1:{port + 2}"
    monkeypatch.setattr("raftctl.launcher.taken_ports.is_taken", lambda address: is_running and address == busy)
    monkeypatch.setattr("raftctl.commands.cluster.init.is_taken", lambda address: False)
    if not is_running:
        save_backup(member=busy)
    assert cli(f"{INIT} -o json").json["nodes"][0]["address"] == f"127.0.0.1:{port + 100}"


def test_given_ports_must_be_free_but_may_be_those_of_the_stopped_cluster(cli, port):
    save_backup(member=f"127.0.0.1:{port}")
    with socket.create_server(("127.0.0.1", port + 1)):
        refused = cli(f"cluster init new-2 --restore backup.snap --base-port {port}")
        assert (refused.code, refused.error, os.listdir()) == (8, "E_ADDRESS_IN_USE", ["backup.snap"])
        assert cli(f"{refused.advice[0]} --dry-run").code == 0
    assert cli(f"{INIT} --base-port {port} -o json").json["nodes"][0]["address"] == f"127.0.0.1:{port}"


@pytest.mark.parametrize(("old", "name"), [("", "new"), ("--tls", "new"), ("--tls", "old")])
def test_the_old_clusters_context_and_the_current_one_stay(cli, old, name):
    """Without TLS, the old cluster has no context, and commands reach it at the default address."""
    cli(f"cluster init old --nodes 1 {old}")
    before = load_contexts(config_path())
    assert cli(f"{INIT} --tls --nodes 1 --name {name}").code == 0
    after = load_contexts(config_path())
    assert (after.current, after.saved.get("old")) == (before.current, before.saved.get("old"))


@pytest.mark.parametrize(("quota", "warns"), [(1 << 20, False), (900, True), (0, False)])
def test_data_beyond_the_default_quota_is_reported(cli, monkeypatch, quota, warns):
    monkeypatch.setattr("raftnode.config.memory_budget._whole_mib", lambda size: quota)
    assert ("limits.quota_bytes" in cli(f"{INIT} --nodes 1").err) == warns


@pytest.mark.long
@pytest.mark.parametrize("exists", [False, True])
@pytest.mark.parametrize("failure", [OSError(errno.ENOSPC, "no space"), KeyboardInterrupt()], ids=["full", "Ctrl-C"])
def test_a_failure_at_any_rename_leaves_nothing(cli, monkeypatch, failure, exists):
    if exists:
        os.mkdir("new")
    before, rename, left = sorted(Path().rglob("*")), os.replace, 0

    def failing(*arguments, **options):
        nonlocal left
        if (left := left - 1) == 0:
            raise failure
        rename(*arguments, **options)

    monkeypatch.setattr("os.rename", failing)
    monkeypatch.setattr("os.replace", failing)
    for step in range(1, 100):
        left = step
        done = cli(f"{INIT} --nodes 2 --tls")
        if os.path.exists("new/cluster.toml"):
            break
        assert done.code == (6 if isinstance(failure, OSError) else 130), done.err
        assert sorted(Path().rglob("*")) == before, done.err
    assert 20 < step < 99


@pytest.mark.parametrize(("directory", "file"), [("new", "cluster.toml.init"), ("new.init.part", "cluster.toml")])
def test_unfinished_data_stays_if_a_node_has_run_on_it(cli, directory, file):
    cli("cluster init first --restore backup.snap --nodes 1")
    os.rename("first/cluster.toml", f"first/{file}")
    os.rename("first", directory)
    DataDir.open(Path(directory, "data/n1")).close()
    before = tree(Path())
    assert (cli(INIT).error, tree(Path())) == ("E_EXISTS", before)


def test_a_repetition_keeps_a_ca_that_the_killed_command_has_not_made(cli):
    cli("cluster init new --tls --nodes 1")
    os.rename("new/cluster.toml", "new/cluster.toml.init")
    before = tree(Path("new/pki"))
    assert (cli(INIT).code, tree(Path("new/pki"))) == (0, before)
