"""A file that the user may not access is reported as such: it is neither missing nor a bug."""

import os
from pathlib import Path

import pytest

import raftnode.main
from raftnode.config.paths import exists, is_directory
from tests.raftctl.conftest import Cli
from tests.support.permissions import LOOK_UP, OPEN, deny
from tests.support.processes import neighboring_ports


@pytest.fixture(autouse=True)
def secured(cli: Cli, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """A stopped cluster with TLS in the directory c."""
    monkeypatch.chdir(tmp_path)
    port = neighboring_ports(1)
    monkeypatch.setenv("RAFTCTL_ENDPOINTS", f"127.0.0.1:{port}")
    assert cli(f"cluster init c --nodes 1 --tls --base-port {port}").code == 0
    Path("c/data/n1/events").mkdir()


def close(monkeypatch: pytest.MonkeyPatch, place: str) -> None:
    """Let a file or a directory be looked up, but neither opened nor entered."""
    for path in (Path(place), Path(place).absolute()):
        deny(monkeypatch, path, OPEN)
        deny(monkeypatch, path, LOOK_UP, itself=False)


def test_a_denial_is_not_a_missing_file(monkeypatch: pytest.MonkeyPatch) -> None:
    assert (exists("c/cluster.toml"), is_directory("c/cluster.toml"), is_directory("c")) == (True, False, True)
    assert (exists("c/missing"), exists("c/cluster.toml/x")) == (False, False)
    close(monkeypatch, "c")
    for look in (exists, is_directory):
        with pytest.raises(PermissionError):
            look("c/cluster.toml")


@pytest.mark.long
@pytest.mark.parametrize(
    ("closed", "line"),
    [
        ("c", "tls init -f c/cluster.toml --pki new"),
        ("c/pki", "tls init -f c/cluster.toml --pki c/pki --dry-run"),
        ("c/pki/issued", "tls status --pki c/pki"),
        ("c/pki/n1", "tls status --pki c/pki"),
        ("c/pki/n1", "tls renew --all --pki c/pki --timeout 0.1s"),
        ("c/pki/admin", "tls init --rotate trust --pki c/pki"),
        ("c/data/n1/events", "events list --data-dir c/data/n1"),
        ("c/data", "bundle create c/data/x/new.tgz"),
    ],
)
def test_a_denial_is_exit_9(cli: Cli, monkeypatch: pytest.MonkeyPatch, closed: str, line: str) -> None:
    close(monkeypatch, closed)
    got = cli(line)
    assert (got.code, got.error) == (9, "E_PERMISSION"), got.err


@pytest.mark.parametrize("closed", ["tls", "tls/node.key", "node.toml", "LOCK"])
def test_doctor_does_not_blame_the_node_of_another_user(cli: Cli, monkeypatch: pytest.MonkeyPatch, closed: str) -> None:
    """The node may read the file, although this user may not."""
    Path("c/data/n1/LOCK").touch()
    monkeypatch.setattr(os, "geteuid", lambda: os.getuid() + 1)
    close(monkeypatch, f"c/data/n1/{closed}")
    got = cli("doctor --data-dir c/data/n1")
    assert (got.code, got.error, got.out) == (9, "E_PERMISSION", "")


def test_doctor_finds_certificates_that_the_node_may_not_read(cli: Cli, monkeypatch: pytest.MonkeyPatch) -> None:
    close(monkeypatch, "c/data/n1/tls")
    got = cli("doctor --data-dir c/data/n1")
    assert (got.code, "Permission denied" in got.out) == (3, True)
    close(monkeypatch, "c/data")
    assert cli("doctor -f c/cluster.toml").error == "E_UNREACHABLE"


def test_credentials_behind_a_closed_directory_are_not_missing(cli: Cli, monkeypatch: pytest.MonkeyPatch) -> None:
    close(monkeypatch, "c/pki")
    got = cli("status --credentials c/pki/admin")
    assert (got.error, "Permission denied" in got.err) == ("E_TLS_FILES", True)


def test_another_closed_directory_does_not_disturb_the_authority(cli: Cli, monkeypatch: pytest.MonkeyPatch) -> None:
    Path("c/pki/lost+found").mkdir()
    close(monkeypatch, "c/pki/lost+found")
    assert cli("tls status --pki c/pki").code == cli("tls init --rotate trust --pki c/pki").code == 0


def test_a_program_behind_a_closed_directory_is_not_missing(cli: Cli, monkeypatch: pytest.MonkeyPatch) -> None:
    close(monkeypatch, "c")
    assert cli("lock k -- c/x").code == 126


@pytest.mark.parametrize("line", ["config check", "join --cluster {0} --name n2 --address {0} --timeout 0.1s"])
def test_raftnode_does_not_take_a_closed_directory_for_an_empty_one(monkeypatch: pytest.MonkeyPatch, line: str) -> None:
    words = line.format(os.environ["RAFTCTL_ENDPOINTS"]).split()
    monkeypatch.setattr("sys.argv", ["raftnode", *words, "--data-dir", "c/data/n1"])
    monkeypatch.setattr("raftnode.main.open_standard_streams", lambda: None)
    close(monkeypatch, "c/data/n1")
    with pytest.raises(SystemExit, match="9"):
        raftnode.main.main()
