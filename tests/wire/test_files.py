"""Files that people name and edit: a ~ in their paths, and who may read them."""

import os
from pathlib import Path
from types import SimpleNamespace

import pytest

from raftnode.client.connections.guard import load_tls_config
from raftnode.command_line.parser import parse
from raftnode.commands import run
from raftnode.config.cluster_file import ClusterFile
from raftnode.wire.files import expand_home, exposure
from raftnode.wire.tls import Credentials
from tests.support.certificates import authority


@pytest.fixture
def home(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """The home directory; the current one is another."""
    monkeypatch.setenv("HOME", str(tmp_path / "home"))
    (tmp_path / "here").mkdir()
    monkeypatch.chdir(tmp_path / "here")
    return tmp_path / "home"


def test_a_path_begins_in_the_home_directory(home: Path) -> None:
    """Only a leading ~ means it, and only for a user who exists."""
    assert expand_home("~/data") == f"{home}/data"
    for path in ("data/~", "a~", "/~", "~no such user/data", ""):
        assert expand_home(path) == path


def test_both_programs_and_the_library_know_it(home: Path) -> None:
    """In cluster.toml, after --option= , and for the credentials of a client."""
    file = Path("cluster.toml")
    file.write_text('[cluster]\nname = "c"\n[[node]]\nid = 1\nname = "n1"\naddress = "h:1"\ndata_dir = "~/n1"\n')
    assert ClusterFile.load(file).nodes[0].data_dir == home / "n1"
    assert run.bind(parse(run, ["--data-dir=~/n1"]))["data_dir"] == home / "n1"
    authority().issue(home / "alice", "raft://demo/client/alice?role=reader")
    trust = load_tls_config("~/alice")
    assert trust is not None
    assert trust.owner == "alice"


def test_a_directory_that_is_really_called_so_keeps_its_data(home: Path, caplog: pytest.LogCaptureFixture) -> None:
    """An earlier release has made it. An empty one does not count."""
    literal = Path("~/n1")
    literal.mkdir(parents=True)
    assert expand_home("~/n1") == f"{home}/n1"
    (literal / "identity.json").touch()
    assert [expand_home("~/n1"), expand_home("~/n1")] == ["~/n1"] * 2
    (warning,) = caplog.messages
    assert str(literal.absolute()) in warning
    assert str(home / "n1") in warning


ALICE, BOB, ROOT = 1000, 1001, 0


@pytest.mark.parametrize(
    ("mode", "owner", "reader", "advice"),
    [
        (0o400, ALICE, ALICE, ""),
        (0o600, ROOT, ROOT, ""),
        (0o440, ROOT, ALICE, ""),
        (0o640, ROOT, ALICE, ""),
        (0o440, ROOT, ROOT, ""),
        (0o640, ROOT, ROOT, ""),
        (0o444, ROOT, ROOT, "chmod 600"),
        (0o460, ROOT, ROOT, "chmod 600"),
        (0o440, ALICE, ROOT, "chmod 600"),
        (0o440, ALICE, ALICE, "chmod 600"),
        (0o440, BOB, ALICE, "chmod 600"),
        (0o444, ROOT, ALICE, "chmod 640"),
        (0o660, ROOT, ALICE, "chmod 640"),
    ],
)
def test_a_secret_is_for_its_owner_or_roots_group(
    monkeypatch: pytest.MonkeyPatch, mode: int, owner: int, reader: int, advice: str
) -> None:
    """The group of a file that root has made is the way to hand a secret to one program."""
    monkeypatch.setattr(os, "geteuid", lambda: reader)
    monkeypatch.setattr(os, "statvfs", lambda _: SimpleNamespace(f_flag=0))
    reason = exposure("/my keys/node.key", os.stat_result((0o100000 | mode, 0, 0, 1, owner, 7, 0, 0, 0, 0)))
    assert (reason != "") == (advice != "")
    assert advice in reason
    assert not reason or "'/my keys/node.key'" in reason


@pytest.mark.parametrize(("reader", "advice"), [(ROOT, "defaultMode: 0400"), (ALICE, "defaultMode: 0400 and fsGroup")])
def test_on_a_read_only_disk_nobody_is_told_to_change_the_mode(
    monkeypatch: pytest.MonkeyPatch, reader: int, advice: str
) -> None:
    """A pod has its secrets on such a disk. Only a program that is not root needs the group."""
    monkeypatch.setattr(os, "geteuid", lambda: reader)
    monkeypatch.setattr(os, "statvfs", lambda _: SimpleNamespace(f_flag=os.ST_RDONLY))
    reason = exposure("/tls/node.key", os.stat_result((0o100444, 0, 0, 1, ROOT, 7, 0, 0, 0, 0)))
    assert "chmod" not in reason
    assert reason.endswith(advice)


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can give a file to root")
@pytest.mark.parametrize("kind", ["node", "client"])
def test_a_key_that_kubernetes_has_mounted_is_used(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, kind: str) -> None:
    """With fsGroup it is owned by root, and has the mode 0440."""
    authority().issue(tmp_path, f"raft://demo/{kind}/n1")
    (tmp_path / f"{kind}.key").chmod(0o440)
    for reader in (ROOT, ALICE):
        monkeypatch.setattr(os, "geteuid", lambda reader=reader: reader)
        assert Credentials(tmp_path).certificate.identity.name == "n1"
