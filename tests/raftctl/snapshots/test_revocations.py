"""A backup carries the revocations, and a restore keeps them without locking anybody out."""

import hashlib
import os
import shlex
import shutil
import subprocess
from pathlib import Path

import pytest

from raftctl.pki import open_pki
from raftctl.pki.directory import Pki
from raftnode.cli_common.errors import UsageError
from raftnode.config.access_file import render_revocations
from raftnode.core.errors import StorageError
from raftnode.storage.data_dir import origin_of, read_identity
from raftnode.storage.filesystem import RealFilesystem
from raftnode.storage.revocation_file import read_revocations, write_revocations
from raftnode.storage.snapshot_file import BlockReader, Malformed, read_head, with_revocations
from raftnode.wire import client as wire
from raftnode.wire.revocations import REVOCATIONS_MAX, ShownCertificates, by_serial
from tests.raftctl.conftest import Cli
from tests.raftctl.data_dirs import log_entries, make_data_dir, make_snapshot, tree
from tests.raftctl.scripted import SnapshotNode
from tests.support.fake_node import FakeCluster

FS = RealFilesystem()
LISTED = ("name:billing", "serial:0A")
RESTORE = "snapshot restore backup.snap -f cluster.toml --name m1"


@pytest.fixture(autouse=True)
def in_tmp_path(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


@pytest.fixture
def node() -> SnapshotNode:
    return SnapshotNode(Path(make_snapshot(Path("store"), log_entries(60)).path))


def backup(*revocations: str, name: str = "backup.snap") -> Path:
    Path("snapshots").mkdir(exist_ok=True)
    stored = make_snapshot(Path("snapshots"), log_entries(12))
    Path(name).write_bytes(with_revocations(Path(stored.path).read_bytes(), revocations))
    return Path(name)


def data_dir(name: str, shared: tuple[str, ...] = (), local: tuple[str, ...] = (), **options: int) -> Path:
    path = make_data_dir(Path(name), **options)
    write_revocations(FS, name, shared)
    (path / "tls").mkdir()
    (path / "tls/access.toml").write_text(render_revocations(local))
    return path


def carried(file: str = "b.snap") -> tuple[str, ...]:
    return read_head(file, FS).revocations


@pytest.mark.parametrize("has_tls", [False, True])
@pytest.mark.parametrize("count", [0, 1, 2, 17, REVOCATIONS_MAX])
def test_revocations_change_only_the_head_of_a_snapshot(count: int, has_tls: bool) -> None:
    plain = backup().read_bytes()
    listed = tuple(sorted(by_serial(f"{number:040X}") for number in range(count)))
    readers = BlockReader(), BlockReader()
    assert readers[0].feed(plain) == readers[1].feed(with_revocations(plain, listed, has_tls=has_tls))
    assert readers[1].checksum == readers[0].checksum
    assert (readers[1].stored("").revocations, readers[1].stored("").has_tls) == (listed, has_tls)


def test_a_changed_revocation_is_damage() -> None:
    with pytest.raises(Malformed, match="checksum"):
        BlockReader().feed(backup(*LISTED).read_bytes().replace(b"billing", b"bilking"))


def test_a_backup_has_the_list_of_all_members_and_the_file_of_its_source(
    cluster: FakeCluster, node: SnapshotNode, cli: Cli
) -> None:
    """The head is longer than a piece of the download."""
    answers = {1: (["name:a"], ["name:own"]), 2: (["name:a", "name:b"], ["name:other"]), 3: ([], [])}
    cluster.interfere = lambda member, request: (
        wire.Revocations(0, *answers[member]) if isinstance(request, wire.GetRevocations) else node(member, request)
    )
    record, data = cli("snapshot save b.snap -o json").json, Path("b.snap").read_bytes()
    assert carried() == ("name:a", "name:b", "name:own")
    assert (record["size_bytes"], record["sha256"]) == (len(data), hashlib.sha256(data).hexdigest())
    assert record["revocations"] == 3
    assert "3 revocations" in cli("snapshot verify b.snap").out
    assert "3 revocations" in cli("snapshot inspect b.snap").out
    assert cli("snapshot inspect b.snap -o json").json["revoked"] == list(carried())


def test_no_backup_is_saved_from_a_member_that_does_not_give_its_list(
    cluster: FakeCluster, node: SnapshotNode, cli: Cli
) -> None:
    failure = wire.Failed(0, wire.ErrorCode.INTERNAL, "broken")
    cluster.interfere = lambda member, request: (
        failure if isinstance(request, wire.GetRevocations) and member == 1 else node(member, request)
    )
    assert cli("snapshot save b.snap --existing --from n1").code != 0
    assert not Path("b.snap").exists()
    assert cli("snapshot save b.snap --existing -o json").json["node"] != "n1"


@pytest.mark.parametrize("options", ["", "--revision 8"])
def test_a_backup_of_a_directory_has_its_list_and_its_file(cli: Cli, options: str) -> None:
    data_dir("n1", LISTED[:1], LISTED[1:])
    got = cli(f"snapshot save b.snap --data-dir n1 {options} -o json")
    assert (carried(), got.json["size_bytes"]) == (LISTED, Path("b.snap").stat().st_size)


@pytest.mark.parametrize("options", ["", "--revision 8"])
@pytest.mark.parametrize(
    ("files", "has_tls"),
    [
        ({}, False),
        ({"tls/node.crt": ""}, True),
        ({"tls-path": "/on/another/machine\n"}, True),
        ({"node.toml": '[tls]\nmode = "optional"\n'}, True),
        ({"tls/node.crt": "", "node.toml": '[tls]\nmode = "off"\n'}, False),
    ],
)
def test_a_backup_of_a_directory_records_its_tls(cli: Cli, options: str, files: dict[str, str], has_tls: bool) -> None:
    path = make_data_dir(Path("n1"))
    for name, text in files.items():
        (path / name).parent.mkdir(exist_ok=True)
        (path / name).write_text(text)
    assert cli(f"snapshot save b.snap --data-dir n1 {options}").code == 0
    assert read_head("b.snap", FS).has_tls == has_tls


@pytest.mark.parametrize(("file", "left"), [("revoked.json", LISTED[1:]), ("tls/access.toml", LISTED[:1])])
def test_a_damaged_file_costs_only_its_revocations(cli: Cli, file: str, left: tuple[str, ...]) -> None:
    (data_dir("n1", LISTED[:1], LISTED[1:]) / file).write_text("damaged")
    got = cli("snapshot save b.snap --data-dir n1")
    assert (got.code, carried()) == (0, left)
    assert "the backup may lack revocations" in got.err
    assert "some of its revocations cannot be read" in cli("recover n1").err


def test_recover_joins_the_lists_of_the_survivors(cli: Cli) -> None:
    data_dir("n1", ("name:a",), entries=20)
    data_dir("n2", ("name:b",), ("name:c",), node=2)
    commands = cli("recover n2 n1 -o json").json["commands"]
    words = shlex.split(next(command for command in commands if "snapshot save" in command))
    Path(words[3]).parent.mkdir()
    assert cli(shlex.join(words[1:]), "-o", "json").json["index"] == 20
    assert carried(words[3]) == ("name:a", "name:b", "name:c")


def test_recover_joins_the_lists_of_the_ca_and_of_a_directory_without_data(cli: Cli) -> None:
    data_dir("n1", ("name:a",))
    Path("n2").mkdir()
    write_revocations(FS, "n2", ["name:b"])
    for line in ("tls init --name demo", "tls node n1 n2 n3"):
        assert cli(line).code == 0
    open_pki("pki").add_revocations(["name:c"])
    for command in cli("recover n1 n2 -o json").json["commands"]:
        if command.startswith("raftctl snapshot"):
            assert cli(command.removeprefix("raftctl ")).code == 0
        elif command.startswith(("mkdir", "cat", "cp", "printf")):
            subprocess.run(command, shell=True, check=True)
    for name in ("n1", "n2"):
        assert read_revocations(FS, f"demo-recovered/data/{name}").revocations == ("name:a", "name:b", "name:c")


def test_the_revocations_of_another_cluster_are_refused(cli: Cli) -> None:
    data_dir("n1")
    make_data_dir(Path("other"), cluster_id="other")
    for other in ("other", "missing"):
        assert cli(f"snapshot save b.snap --data-dir n1 --revocations-from {other}").code == 2
    assert not Path("b.snap").exists()


def test_restored_nodes_have_the_list_and_one_origin_whatever_the_list_is(cli: Cli, cluster_file: Path) -> None:
    backup(*LISTED)
    backup(name="plain.snap")
    assert (
        cli("snapshot restore backup.snap -f cluster.toml --name m1").code
        == cli("snapshot restore plain.snap -f cluster.toml --name m2").code
        == 0
    )
    assert read_revocations(FS, "m1").revocations == LISTED
    assert origin_of(read_identity("m1").instance_id) == origin_of(read_identity("m2").instance_id)
    (own,) = Path("m1/snapshots").glob("*.snap")
    assert carried(str(own)) == ()


@pytest.fixture
def authority(cli: Cli, cluster_file: Path) -> None:
    for line in ("tls init", "tls node m1 m2", "tls client admin --role admin"):
        assert cli(line).code == 0


@pytest.mark.usefixtures("authority")
@pytest.mark.parametrize("place", ["m1/tls", "credentials", ""])
def test_a_node_with_a_revoked_certificate_is_refused_until_it_has_followed_the_advice(
    cli: Cli, place: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    backup(by_serial(open_pki("pki").current["m1"].serial))
    if place:
        shutil.copytree("pki/m1", place)
    if place == "credentials":
        monkeypatch.setenv("RAFTCTL_CREDENTIALS", place)
    before = tree(Path())
    got = cli("snapshot restore backup.snap -f cluster.toml --name m1")
    assert (got.code, tree(Path())) == (6, before)
    assert cli(got.advice[0]).code == 0
    if place:
        subprocess.run("cp " + got.err.partition("cp ")[2].partition(";")[0].splitlines()[0], shell=True, check=True)
    assert cli("snapshot restore backup.snap -f cluster.toml --name m1").code == 0


@pytest.mark.usefixtures("authority")
def test_a_drill_adds_no_certificate_of_a_node_to_the_file(cli: Cli) -> None:
    backup(*LISTED, by_serial(open_pki("pki").current["m2"].serial))
    got = cli("snapshot restore backup.snap -f cluster.toml --name m1")
    assert open_pki("pki").access.revocations == set(LISTED)
    assert got.advice[0] == "tls renew m2 --pki pki"


@pytest.mark.usefixtures("authority")
@pytest.mark.parametrize(("revoked", "successor"), [("serial", "admin2"), ("admin", "admin2"), ("both", "admin3")])
def test_a_revoked_admin_gets_one_successor(cli: Cli, revoked: str, successor: str) -> None:
    serial = by_serial(open_pki("pki").current["admin"].serial)
    backup(*{"serial": [serial], "admin": ["name:admin"], "both": ["name:admin", "name:admin2"]}[revoked])
    assert cli("context set again -e 127.0.0.1:1 --credentials pki/admin").code == 0
    before = tree(Path())
    assert f"{successor} would be issued" in cli("snapshot restore backup.snap -f cluster.toml --name m1 --dry-run").err
    assert tree(Path()) == before
    assert f"{successor} was issued" in cli("snapshot restore backup.snap -f cluster.toml --name m1").err
    assert f"use --credentials pki/{successor}" in cli("snapshot restore backup.snap -f cluster.toml --name m2").err
    assert set(open_pki("pki").current) == {"m1", "m2", "admin", successor}
    assert f"pki/{successor}" in Path("contexts.toml").read_text()


@pytest.mark.usefixtures("authority")
@pytest.mark.parametrize("missing", ["pki/ca.key", "pki"])
def test_without_the_key_of_the_ca_a_restore_says_how_to_get_an_admin(cli: Cli, missing: str) -> None:
    backup("name:admin")
    Path(missing).rename("aside")
    got = cli("snapshot restore backup.snap -f cluster.toml --name m1")
    Path("aside").rename(missing)
    assert (got.code, cli(got.advice[0]).code) == (0, 0)
    assert "admin2" in open_pki("pki").current


@pytest.mark.usefixtures("authority")
def test_a_restore_says_if_the_file_of_the_ca_has_not_got_the_revocations(
    cli: Cli, monkeypatch: pytest.MonkeyPatch
) -> None:
    def fail(*_: object) -> None:
        raise UsageError("cannot write", "the disk is read-only", "repair it")

    backup(*LISTED)
    monkeypatch.setattr(Pki, "add_revocations", fail)
    got = cli(RESTORE)
    assert (got.code, "pki lacks revocations of this restore" in got.err) == (0, True), got.err


# Revocations that came after the backup.

LATER_FILES = (
    *("m1/revoked.json", "m1/tls/access.toml", "pki/access.toml", "pki/m1/access.toml"),
    *("secret/access.toml", "secret/revoked.json"),
)


@pytest.fixture
def old_node(authority: None, monkeypatch: pytest.MonkeyPatch) -> None:
    """m1 is ready for a restore, and RAFTCTL_CREDENTIALS names another copy of its certificate, as in the chart."""
    for directory in ("m1/tls", "secret"):
        shutil.copytree("pki/m1", directory)
    monkeypatch.setenv("RAFTCTL_CREDENTIALS", "secret")


def revoke_in(file: str, *revocations: str) -> None:
    if file.endswith(".json"):
        write_revocations(FS, str(Path(file).parent), revocations, [ShownCertificates(2, "former", ("0B",))])
    else:
        Path(file).write_text(render_revocations(revocations))


@pytest.mark.usefixtures("old_node")
@pytest.mark.parametrize("file", LATER_FILES)
def test_a_restore_joins_the_later_revocations_of_each_file(cli: Cli, file: str) -> None:
    backup("serial:0A")
    revoke_in(file, "name:billing")
    before = tree(Path())
    assert (cli(f"{RESTORE} --dry-run").code, tree(Path())) == (0, before)
    assert cli(RESTORE).code == 0
    found = read_revocations(FS, "m1")
    assert (found.revocations, found.certificates) == (LISTED, ())
    assert open_pki("pki").access.revocations == set(LISTED)


@pytest.mark.usefixtures("old_node")
def test_the_old_members_certificates_are_dropped_from_an_empty_list_too(cli: Cli) -> None:
    backup()
    revoke_in("m1/revoked.json")
    assert (cli(RESTORE).code, read_revocations(FS, "m1").certificates) == (0, ())


@pytest.mark.usefixtures("old_node")
@pytest.mark.parametrize("file", LATER_FILES)
def test_a_file_that_cannot_be_read_stops_the_restore(cli: Cli, file: str) -> None:
    backup()
    Path(file).write_text("damaged")
    before, got = tree(Path()), cli(RESTORE)
    assert (got.code, tree(Path())) == (6, before)
    assert file in got.err.splitlines()[0]


@pytest.mark.usefixtures("old_node")
@pytest.mark.parametrize("file", ["m1/revoked.json", "pki/access.toml"])
def test_the_node_and_the_admin_are_guarded_against_later_revocations(cli: Cli, file: str) -> None:
    backup()
    revoke_in(file, by_serial(open_pki("pki").current["m1"].serial))
    assert cli(RESTORE).code == 6
    revoke_in(file, "name:admin")
    assert (cli(RESTORE).code, open_pki("pki").admins) == (0, ["admin2"])


def test_a_restore_that_fails_at_its_end_keeps_the_old_nodes_revocations(
    cli: Cli, cluster_file: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def rename(fs: RealFilesystem, source: str, target: str) -> None:
        if target == "m1/identity.json":
            raise StorageError("the disk has failed")
        Path(source).rename(target)

    backup()
    Path("m1").mkdir()
    revoke_in("m1/revoked.json", *LISTED)
    monkeypatch.setattr(RealFilesystem, "rename", rename)
    assert "the disk has failed" in cli(f"{RESTORE} --data-dir m1").err
    assert (os.listdir("m1"), read_revocations(FS, "m1").revocations) == (["revoked.json"], LISTED)
