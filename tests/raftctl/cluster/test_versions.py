"""raftctl and nodes, or files, of different versions."""

import tomllib
from pathlib import Path

import pytest

from raftnode import __version__
from raftnode.core.types import LogEntry
from raftnode.storage.wal import Wal
from raftnode.wire.hello import REJECT_VERSION, Rejected
from tests.raftctl.conftest import Cli
from tests.raftctl.data_dirs import log_entries, make_data_dir, make_snapshot, tree
from tests.support.fake_node import FakeNode


def test_nodes_of_another_protocol_are_told_from_nodes_that_are_down(cli: Cli) -> None:
    """They answer, and the way out is another raftctl."""
    refusal = Rejected(REJECT_VERSION, "n1 runs raftnode 9.0.0, which speaks version 2 of the protocol, not 1")
    with FakeNode(lambda _: "silence", rejects=refusal) as node:
        for command in ("kv get a", "status"):
            failed = cli(f"{command} -e {node.address}")
            assert failed.code == 4
            assert "error: no node supports the protocol version of this raftctl" in failed.err
            assert f"{refusal.reason}; this client is {__version__}" in failed.err


def test_a_change_of_the_contexts_keeps_what_a_later_version_wrote(cli: Cli, tmp_path: Path) -> None:
    """Two versions of raftctl may share a home directory."""
    file = tmp_path / "contexts.toml"
    file.write_text(
        'current = "a"\ncolors = "none"\n[contexts.a]\nendpoints = ["127.0.0.1:1"]\nproxy = "b"\n[later]\nkey = 1\n'
    )
    assert cli("context set b --endpoint 127.0.0.1:2").code == 0
    assert cli("context set a --endpoint 127.0.0.1:3").code == 0
    kept = tomllib.loads(file.read_text())
    assert (kept["colors"], kept["later"]) == ("none", {"key": 1})
    assert kept["contexts"] == {"a": {"endpoints": ["127.0.0.1:3"], "proxy": "b"}, "b": {"endpoints": ["127.0.0.1:2"]}}


def check_later(cli: Cli, command: str) -> None:
    """Check that a command says of a file that a later version wrote it, and gives no advice against damage."""
    got = cli(command)
    assert (got.code, "[E_VERSION, exit 3]" in got.err) == (3, True), command
    assert f"was written by a version newer than {__version__}" in got.err
    assert "nothing is damaged: use the version that wrote it" in got.err
    for wrong in ("damaged at", "another copy", "empty data directory", "--accept-damage"):
        assert wrong not in got.err, command


@pytest.mark.long
@pytest.mark.parametrize("module", ["data_dir", "segment", "snapshot_file", ""])
def test_a_data_directory_of_a_later_version_is_not_called_damaged(
    cli: Cli, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, module: str
) -> None:
    """Another format of one of its files, or a log entry of another kind. Nothing in it is changed."""
    data_dir = tmp_path / "n1"
    with monkeypatch.context() as later:
        if module:
            later.setattr(f"raftnode.storage.{module}.FORMAT_VERSION", 4)
        make_data_dir(data_dir)
    if not module:
        wal = Wal.open(data_dir / "wal")
        wal.append([LogEntry(2, 13, b"", 4)])
        wal.sync()
        wal.close()
    before = tree(data_dir)
    for command in ("log verify --data-dir", "log info --data-dir", "log tail --data-dir", "recover"):
        check_later(cli, f"{command} {data_dir}")
    check_later(cli, f"snapshot save {tmp_path / 'a.snap'} --data-dir {data_dir}")
    assert tree(data_dir) == before


@pytest.mark.parametrize(
    "constant",
    [
        "raftnode.storage.snapshot_file.FORMAT_VERSION",
        "raftnode.wire.snapshot.SESSIONS_FORMAT_VERSION",
        "raftnode.machine.kv.snapshot.KV_FORMAT_VERSION",
    ],
)
def test_a_backup_of_a_later_version_is_not_called_damaged(
    cli: Cli, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, constant: str
) -> None:
    """An operator might delete it."""
    with monkeypatch.context() as later:
        later.setattr(constant, 99)
        backup = make_snapshot(tmp_path, log_entries(6)).path
    for command in ("snapshot inspect", "snapshot verify"):
        check_later(cli, f"{command} {backup}")
