"""A snapshot or a bundle that was compressed, unpacked or copied as text: the cause is named, with a way back."""

import bz2
import gzip
import lzma
import shutil
import subprocess
from collections.abc import Callable
from pathlib import Path

import pytest

from raftctl.offline.corruption_hints import PACKINGS, ByteStats
from raftnode.core.types import LogEntry
from raftnode.machine.sessions.machine import encode_write
from raftnode.wire.kv import Put, encode
from tests.raftctl.conftest import Cli
from tests.raftctl.data_dirs import log_entries, make_snapshot
from tests.support.fake_node import FakeCluster

CLUSTER_FILE = """
[cluster]
name = "again"
id = "new"
[[node]]
id = 1
name = "m1"
address = "127.0.0.1:8001"
data_dir = "m1"
"""


def follow(got_err: str, marker: str) -> None:
    """Run the command that an error gives after `marker`."""
    subprocess.run(got_err.splitlines()[-1].partition(marker)[2], shell=True, check=True)


@pytest.fixture
def snapshot(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """A snapshot, in the current directory."""
    monkeypatch.chdir(tmp_path)
    return Path(shutil.copy(make_snapshot(tmp_path / "store", log_entries(60)).path, "a b.snap"))


@pytest.mark.parametrize(("pack", "name"), [(gzip.compress, "gzip"), (lzma.compress, "xz"), (bz2.compress, "bzip2")])
def test_a_compressed_snapshot_is_unpacked_by_the_printed_command(
    snapshot: Path, cli: Cli, pack: Callable[[bytes], bytes], name: str
) -> None:
    """It was called damaged. No file is written over another one."""
    packed = Path(f"{snapshot}.x")
    packed.write_bytes(pack(snapshot.read_bytes()))
    Path("cluster.toml").write_text(CLUSTER_FILE)
    for command in ("verify", "inspect", "restore -f cluster.toml --name m1"):
        got = cli(f"snapshot {command}", str(packed))
        assert got.code == 3
        assert got.err.splitlines()[0] == f"error: {packed} is compressed with {name}  [E_COMPRESSED, exit 3]"
    if shutil.which(name) is not None:
        follow(got.err, "instead: ")
        assert Path(f"{packed}.new").read_bytes() == snapshot.read_bytes()


@pytest.mark.parametrize(
    "command",
    [
        "snapshot verify",
        "snapshot restore -f cluster.toml --name m1",
        "kv export --snapshot",
        "kv import --format etcd",
    ],
)
def test_a_snapshot_of_etcd_is_not_called_damaged(snapshot: Path, cli: Cli, command: str) -> None:
    """These are the first bytes from `etcdctl snapshot save`."""
    snapshot.write_bytes(bytes.fromhex("0000000000000000 0400000000000000 edda0ced02000000 00100000") + bytes(4096))
    Path("cluster.toml").write_text(CLUSTER_FILE)
    got = cli(command, str(snapshot))
    assert (got.code, got.error) == (3, "E_FORMAT")
    assert "MOVE FROM ETCD" in got.err


def test_the_other_formats_are_known_by_their_first_bytes() -> None:
    """zstd and lz4 are not in every Python."""
    for packing in PACKINGS:
        passage = ByteStats()
        passage.feed(packing.begin + bytes(100))
        assert passage.packing is packing


def test_a_snapshot_that_was_copied_as_text_is_repaired_by_the_printed_command(snapshot: Path, cli: Cli) -> None:
    """Each LF became CR LF."""
    whole = snapshot.read_bytes()
    snapshot.write_bytes(whole.replace(b"\n", b"\r\n"))
    got = cli("snapshot verify", str(snapshot))
    assert got.code == 3
    assert "a b.snap is damaged at byte " in got.err
    assert "it was copied as text, which put a CR before each LF" in got.err
    follow(got.err, "undo it: ")
    assert Path("a b.snap.new").read_bytes() == whole


def test_a_snapshot_that_lost_its_carriage_returns_is_told_from_a_flipped_bit(tmp_path: Path, cli: Cli) -> None:
    """CR LF became LF: everything after it has moved."""
    text = LogEntry(2, 61, encode_write(2, 59, 0, encode(Put(b"text", b"a line\r\n"))))
    path = Path(make_snapshot(tmp_path / "store", [*log_entries(60), text]).path)
    whole = path.read_bytes()
    assert b"\r\n" in whole
    path.write_bytes(whole.replace(b"\r\n", b"\n"))
    assert "a text-mode copy turns each CR LF into LF" in cli("snapshot verify", str(path)).err
    at = whole.index(b"a line")
    path.write_bytes((whole[:at] + b"A" + whole[at + 1 :]).replace(b"\r\n", b"  "))
    assert "text-mode" not in cli("snapshot verify", str(path)).err


@pytest.fixture
def bundle(cluster: FakeCluster, cli: Cli, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """A bundle, in the current directory."""
    monkeypatch.chdir(tmp_path)
    assert cli("bundle create b.zip").code == 0
    return Path("b.zip")


def test_an_unpacked_bundle_is_packed_by_the_printed_command(bundle: Path, cli: Cli) -> None:
    """Some programs unpack what they download."""
    shutil.unpack_archive(bundle, "my bundle")
    got = cli("status --bundle", "my bundle")
    assert got.code == 3
    assert got.err.splitlines()[0] == "error: my bundle was unpacked  [E_UNPACKED, exit 3]"
    follow(got.err, "instead: ")
    assert cli("status --bundle", "my bundle.zip").code == 0


def test_a_bundle_that_was_packed_with_its_directory_is_named(bundle: Path, cli: Cli) -> None:
    """Then there is no manifest.json at the top of it."""
    shutil.unpack_archive(bundle, "outer/my bundle")
    shutil.make_archive("again", "zip", "outer")
    got = cli("status --bundle again.zip")
    assert got.code == 3
    assert "its files are in the directory my bundle" in got.err
    if shutil.which("unzip") is not None:
        follow(got.err, "instead: ")
        assert cli("status --bundle again.zip.zip").code == 0


def test_a_bundle_in_another_file_is_named(bundle: Path, cli: Cli) -> None:
    """A mail program zips it, or somebody compresses it."""
    Path("outer").mkdir()
    shutil.copy(bundle, "outer")
    shutil.make_archive("again", "zip", "outer")
    assert cli("status --bundle again.zip").error == "E_COMPRESSED"
    Path("b.zip.gz").write_bytes(gzip.compress(bundle.read_bytes()))
    assert cli("status --bundle b.zip.gz").error == "E_COMPRESSED"


def test_a_bundle_that_was_copied_as_text_is_repaired_by_the_printed_command(bundle: Path, cli: Cli) -> None:
    """Each LF became CR LF."""
    whole = bundle.read_bytes()
    bundle.write_bytes(whole.replace(b"\n", b"\r\n"))
    got = cli("status --bundle b.zip")
    assert got.code == 3
    follow(got.err, "undo it: ")
    assert Path("b.zip.new").read_bytes() == whole


def test_a_device_without_an_end_is_not_searched_for_the_cause(cli: Cli) -> None:
    assert cli("snapshot verify /dev/zero").error == "E_DAMAGED"
