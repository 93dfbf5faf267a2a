"""What root does in a data directory leaves it to its owner; what another user owns in it is named."""

import os
from pathlib import Path

import pytest

from raftnode.cli_common.errors import UsageError
from raftnode.core.membership import Configuration
from raftnode.provisioning.ownership import chown_command, denials_explained, foreign_file
from raftnode.storage.data_dir import DataDir, format_data_dir
from raftnode.storage.filesystem import RealFilesystem
from raftnode.storage.wal import Wal

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="only root can give files away")

OWNER = 65534


def make_data_dir(path: Path) -> None:
    """Format a data directory as root, in a directory of another user."""
    path.parent.mkdir(parents=True, exist_ok=True)
    os.chown(path.parent, OWNER, OWNER)
    format_data_dir(
        path,
        cluster_id="c",
        cluster_name="demo",
        node_id=1,
        node_name="n1",
        address="127.0.0.1:1",
        capacity="voter",
        configuration=Configuration(voters=(1,)),
    )


def owners(path: Path) -> set[tuple[int, int]]:
    """Return the user and group of each file and directory under `path`, and of `path`."""
    return {(found.lstat().st_uid, found.lstat().st_gid) for found in (path, *path.rglob("*"))}


def test_what_root_makes_belongs_to_the_directorys_owner(tmp_path: Path) -> None:
    """A new directory, and each kind of file that a start by root writes."""
    path = tmp_path / "raft" / "n1"
    make_data_dir(path)
    with_node = DataDir.open(path)
    with_node.next_boot()
    with_node.remember_instance(2, "there")
    Wal.open(path / "wal").close()
    with_node.close()
    assert owners(path) == {(OWNER, OWNER)}
    assert {"boots.json", "instances.json", "LOCK"} <= set(os.listdir(path))


def test_a_file_with_another_name_elsewhere_is_not_given_away(tmp_path: Path) -> None:
    """Otherwise the directory's owner could link a file of root there, and would get it."""
    secret, path = tmp_path / "secret", tmp_path / "raft"
    secret.touch()
    path.mkdir()
    os.chown(path, OWNER, OWNER)
    os.link(secret, path / "LOCK")
    RealFilesystem().lock(str(path / "LOCK"), "1\n").release()
    assert secret.stat().st_uid == 0


def test_a_file_counts_as_foreign_if_the_owner_cannot_use_it(tmp_path: Path) -> None:
    """Settings and certificates may be root's as long as the node can read them."""
    path = tmp_path / "raft" / "n1"
    make_data_dir(path)
    (path / "node.toml").touch(0o644)
    (path / "raftnode.log").touch(0o600)
    (path / "wal" / "lost+found").mkdir(0o700)
    (path / "tls").mkdir(0o750)
    (path / "tls" / "node.key").touch(0o640)
    for name in ("node.toml", "tls", "tls/node.key"):
        os.chown(path / name, 0, OWNER)
    assert foreign_file(str(path)) == ""
    (path / "tls" / "node.key").chmod(0o600)
    assert foreign_file(str(path)) == f"{path}/tls/node.key"
    (path / "boots.json").touch(0o644)
    assert foreign_file(str(path)) == f"{path}/boots.json"


def test_a_denial_says_whose_the_file_is_and_how_to_change_that(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The printed command works. Other errors stay as they are."""
    path = tmp_path / "raft" / "a node"
    make_data_dir(path)
    boots = path / "boots.json"
    boots.touch(0o600)

    def fail(cause: OSError, data_dir: str = "") -> UsageError:
        with pytest.raises(UsageError) as caught, denials_explained(data_dir), denials_explained(data_dir):
            raise UsageError("it failed", "because", "look") from cause
        return caught.value

    mixed = fail(PermissionError(13, "denied", str(boots)))
    assert [line.startswith(f"{boots} belongs to root, and {path} to ") for line in mixed.details] == [True]
    assert mixed.next_step == f"give the whole directory one owner: {chown_command(str(path))}"
    assert os.system(chown_command(str(path)).removeprefix("sudo ")) == 0
    assert owners(path) == {(OWNER, OWNER)}
    assert fail(PermissionError(13, "denied", str(boots))).next_step == "look"
    assert fail(FileNotFoundError(2, "missing", str(boots))).next_step == "look"

    os.chown(path, 0, 0)
    monkeypatch.setattr(os, "geteuid", lambda: OWNER)
    monkeypatch.setattr(os, "getegid", lambda: OWNER)
    command = chown_command(str(tmp_path / "raft")).replace(str(tmp_path / "raft"), f"'{path}'")
    assert fail(PermissionError(13, "denied", str(path)), str(path)).next_step.endswith(f"the directory: {command}")
    assert fail(PermissionError(13, "denied", str(path))).next_step == "run this command with sudo"

    # Giving away what is in a closed directory opens nothing.
    closed = path.parent
    os.chown(closed, 0, 0)
    monkeypatch.setattr(os.path, "exists", lambda place: not Path(place).is_relative_to(path))
    buried = fail(PermissionError(13, "denied", str(path)), str(path))
    assert buried.details[0].startswith(f"{closed} belongs to root")
    assert buried.next_step.startswith("move the data directory to a place that ")
