"""What a node advises if it cannot start on its data."""

import errno
import shutil
from collections.abc import Callable
from pathlib import Path

import pytest

from raftnode.core.membership import make_configuration
from raftnode.core.types import EntryKind, HardState, LogEntry
from raftnode.machine.kv.machine import KvMachine
from raftnode.machine.sessions.machine import SessionMachine
from raftnode.storage.data_dir import DataDir
from raftnode.storage.filesystem import RealFilesystem, storage_error
from raftnode.storage.inspect import DataDirReader
from raftnode.storage.segment import HEAD_BYTES, WalDamaged
from raftnode.storage.snapshot_file import BlockWriter
from raftnode.storage.wal import Wal
from raftnode.testing.nodes import reserved_ports
from tests.daemon.command import Command
from tests.storage.directories import make

CONDITION = "only if the other members have a quorum"


def write_snapshot(data: Path, term: int) -> None:
    blocks = BlockWriter()
    content = blocks.begin(2, term, make_configuration([1, 2, 3]), "c0ffee")
    for chunk in filter(None, SessionMachine(KvMachine()).snapshot()):
        content += blocks.block(chunk)
    (data / f"snapshots/snapshot-{2:020}-{term:020}.snap").write_bytes(content + blocks.end("2026-01-01T00:00:00.000Z"))


@pytest.fixture
def data(tmp_path: Path) -> Path:
    """A directory with a snapshot of entry 2, and a log of the entries 3 and 4."""
    path = tmp_path / "data"
    make(str(path))
    directory = DataDir.open(path)
    directory.next_boot()
    directory.remember_instance(2, "beef")
    wal = Wal.open(directory.wal_path)
    wal.save_hard_state(HardState(2, None))
    for index in range(1, 5):
        wal.append([LogEntry(index=index, term=1, kind=EntryKind.NOOP, data=b"")])
        wal.sync()
    write_snapshot(path, term=1)
    wal.compact(2, 1)
    wal.sync()
    wal.close()
    directory.close()
    return path


@pytest.fixture
def start(data: Path, monkeypatch, capfd) -> Callable[[], str]:
    """Runs the boot line, as a pod does, and returns what it printed."""

    def run() -> str:
        raftnode, file = Command(monkeypatch, capfd), data.with_name("cluster.toml")
        with reserved_ports(1) as (port,):
            file.write_text(f'[cluster]\nname = "demo"\n[[node]]\nid = 1\nname = "n1"\naddress = "127.0.0.1:{port}"\n')
            (data / "node.toml").write_text(f'[node]\nlisten = "127.0.0.1:{port}"\n')
            assert raftnode("run", "--cluster-file", file, "--name", "n1", "--data-dir", data, "--rejoin") != 0
        return raftnode.err

    return run


def flip(offset: int) -> Callable[[Path], None]:
    def harm(file: Path) -> None:
        content = bytearray(file.read_bytes())
        content[offset] ^= 1
        file.write_bytes(content)

    return harm


HARMS = {
    "log": ("wal/*.wal", flip(HEAD_BYTES + 30)),
    "log-before-its-watermark": ("wal/*.wal", lambda file: file.write_bytes(file.read_bytes()[:HEAD_BYTES])),
    "no-log": ("wal", shutil.rmtree),
    "snapshot-head": ("snapshots/*", flip(20)),
    "snapshot-state": ("snapshots/*", flip(-45)),
    "snapshot-of-another-term": ("snapshots", lambda path: write_snapshot(path.parent, term=2)),
    "no-snapshot": ("snapshots/*", Path.unlink),
    "identity": ("identity.json", flip(50)),
    "no-identity": ("identity.json", Path.unlink),
    "instances": ("instances.json", flip(-5)),
}


def assert_way_out(text: str) -> None:
    assert text.count(CONDITION) == text.count("empty data directory") == 1, text
    assert "helm.md#replace-a-volume" in text
    # A pod that crashes can run no command.
    assert "log verify" not in text


@pytest.mark.parametrize("kind", HARMS)
def test_damaged_data_is_given_up_only_if_the_others_have_a_quorum(data: Path, start, kind: str) -> None:
    pattern, harm = HARMS[kind]
    harm(max(data.glob(pattern)))
    assert_way_out(start())
    with DataDirReader(data) as reader:
        for damage in reader.verify().damage:
            assert ("new member" in damage.advice) == (CONDITION in damage.advice)


@pytest.mark.parametrize("suffix", [".wal", ".snap", "identity.json"])
@pytest.mark.parametrize("number", [errno.EIO, errno.EMFILE, errno.EROFS])
def test_of_the_system_errors_only_a_failed_disk_is_like_damage(start, monkeypatch, suffix: str, number: int) -> None:
    real_open = RealFilesystem.open

    def failing_open(fs: RealFilesystem, path: str, **options):
        if path.endswith(suffix):
            error = OSError(number, "")
            raise storage_error("read", path, error) from error
        return real_open(fs, path, **options)

    monkeypatch.setattr(RealFilesystem, "open", failing_open)
    if number == errno.EIO:
        assert_way_out(start())
    else:
        assert "new member" not in start()


def test_the_log_of_a_later_version_is_not_given_up(start, monkeypatch) -> None:
    def refuse(*arguments, **options) -> None:
        raise WalDamaged("a.wal", 512, 1, "an unknown kind of entry", is_newer_format=True)

    monkeypatch.setattr(Wal, "open", refuse)
    text = start()
    assert "run that version again" in text
    assert "new member" not in text
