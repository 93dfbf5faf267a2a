"""A path that is standard output means -, in every command that writes a file."""

import io
import json
import os
import socket
import zipfile
from collections.abc import Iterator
from contextlib import contextmanager, redirect_stdout
from pathlib import Path

import pytest

from raftctl.main import run
from tests.raftctl.conftest import Cli
from tests.raftctl.data_dirs import log_entries, make_data_dir, make_snapshot
from tests.raftctl.scripted import SnapshotNode
from tests.support.fake_node import FakeCluster


@contextmanager
def standard_output(descriptor: int) -> Iterator[None]:
    """Redirect standard output as a shell does, and close `descriptor`."""
    saved = os.dup(1)
    os.dup2(descriptor, 1)
    os.close(descriptor)
    try:
        with open(1, "w", encoding="utf-8", closefd=False) as stream, redirect_stdout(stream):
            yield
    finally:
        os.dup2(saved, 1)
        os.close(saved)


def piped(command: str, kind: str = "pipe") -> bytes:
    """Return the output of a successful command. It must fit into the buffer."""
    reader, writer = os.pipe() if kind == "pipe" else (end.detach() for end in socket.socketpair())
    with open(reader, "rb") as output:
        with standard_output(writer):
            assert run(command.split()) == 0
        return output.read()


def redirected(command: str, file: Path | str, flags: int = os.O_TRUNC) -> int:
    """Return the exit code of `command >file`, or with O_APPEND of `command >>file`."""
    with standard_output(os.open(file, os.O_WRONLY | os.O_CREAT | flags)):
        return run(command.split())


@pytest.fixture
def backup(cluster: FakeCluster, tmp_path: Path) -> bytes:
    """The snapshot that every node serves."""
    cluster.interfere = served = SnapshotNode(Path(make_snapshot(tmp_path / "store", log_entries(60)).path))
    return served.data


@pytest.fixture(params=["/dev/stdout", "/dev/fd/1", "/proc/self/fd/1", "/proc/thread-self/fd/1", "link"])
def path(request: pytest.FixtureRequest, tmp_path: Path) -> Path:
    """A name of standard output."""
    (tmp_path / "out").symlink_to("/dev/stdout")
    (tmp_path / "link").symlink_to("out")
    return tmp_path / str(request.param)


@pytest.mark.long
@pytest.mark.parametrize("kind", ["pipe", "socket"])
@pytest.mark.parametrize("force", ["", "--force"])
def test_a_backup_in_a_pipe_is_whole(
    backup: bytes, path: Path, kind: str, force: str, capsys: pytest.CaptureFixture[str]
) -> None:
    assert piped(f"snapshot save {path} {force} -o json", kind) == backup
    assert json.loads(capsys.readouterr().err)["size_bytes"] == len(backup)


def test_a_redirected_file_is_written_through_its_descriptor(backup: bytes, path: Path, tmp_path: Path) -> None:
    """Replacing the file would lose what >> keeps."""
    file = tmp_path / "b.snap"
    assert (redirected(f"snapshot save {path}", file), file.read_bytes()) == (0, backup)
    assert (redirected(f"snapshot save {path} --force", file, os.O_APPEND), file.read_bytes()) == (0, backup * 2)


def test_a_fifo_that_is_also_standard_output_gets_no_report(backup: bytes, tmp_path: Path) -> None:
    os.mkfifo(fifo := tmp_path / "fifo")
    with open(os.open(fifo, os.O_RDONLY | os.O_NONBLOCK), "rb") as output:
        assert (redirected(f"snapshot save {fifo} --force", fifo), output.read()) == (0, backup)


def test_a_file_under_its_own_name_is_still_replaced(backup: bytes, tmp_path: Path) -> None:
    file = tmp_path / "b.snap"
    assert redirected(f"snapshot save {file}", file) == 6
    for flags in (os.O_TRUNC, os.O_APPEND):
        assert (redirected(f"snapshot save {file} --force", file, flags), file.read_bytes()) == (0, backup)


def test_a_discarded_backup_stays_silent(backup: bytes, capsys: pytest.CaptureFixture[str]) -> None:
    """A report on standard error would make cron send mail."""
    assert redirected("snapshot save /dev/null --force", "/dev/null") == 0
    assert capsys.readouterr().err == ""


@pytest.mark.parametrize("command", ["snapshot save", "bundle create"])
def test_a_terminal_gets_no_binary_data(backup: bytes, command: str, capsys: pytest.CaptureFixture[str]) -> None:
    master, terminal = os.openpty()
    with open(master, "rb"), standard_output(terminal):
        for name in ("/dev/stdout", os.ttyname(1)):
            assert run([*command.split(), name]) == 2
            assert "standard output is a terminal" in capsys.readouterr().err


def test_a_backup_of_a_data_directory_is_whole(tmp_path: Path, cli: Cli) -> None:
    file = tmp_path / "b.snap"
    file.write_bytes(piped(f"snapshot save /dev/stdout --force --data-dir {make_data_dir(tmp_path / 'd')}"))
    assert cli(f"snapshot verify {file}").code == 0


def test_an_export_of_the_log_is_whole(tmp_path: Path) -> None:
    export = f"log export --data-dir {make_data_dir(tmp_path / 'd')}"
    assert piped(f"{export} --file /dev/stdout --force") == piped(export)


def test_a_bundle_is_whole(cluster: FakeCluster) -> None:
    data = piped("bundle create /dev/stdout --force")
    with zipfile.ZipFile(io.BytesIO(data)) as bundle:
        assert data[-22 - len(bundle.comment) :].startswith(b"PK\5\6"), "nothing follows the end record"


def test_a_token_is_the_only_output(tmp_path: Path, cli: Cli) -> None:
    assert cli(f"tls init --name demo --pki {tmp_path / 'pki'}").code == 0
    assert len(piped(f"tls token ci --role reader --file /dev/stdout --pki {tmp_path / 'pki'}").split()) == 1


def test_the_state_of_a_watch_is_not_standard_output(
    cluster: FakeCluster, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    assert redirected("kv watch a --state /dev/stdout", tmp_path / "changes") == 2
    assert "--state cannot be /dev/stdout" in capsys.readouterr().err
