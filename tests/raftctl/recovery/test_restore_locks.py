"""Restore and recovery of a cluster that had locks: no token repeats, no old holder overlaps, no old version starts."""

import re
import time
from contextlib import closing
from pathlib import Path

import msgspec
import pytest

from raftctl.recovery.dated_id import index_of
from raftnode.config.cluster_file import ClusterNode, render
from raftnode.core.types import EntryKind, LogEntry
from raftnode.machine.sessions.machine import encode_write
from raftnode.storage.data_dir import FORMAT_LATER, DataDir, read_identity
from raftnode.storage.wal import Wal
from raftnode.wire.entries import LevelEntry
from raftnode.wire.kv import PutExpiring, Transact, encode
from tests.raftctl.conftest import Cli, Outcome
from tests.raftctl.data_dirs import make_data_dir


@pytest.fixture
def data_dir(tmp_path: Path) -> Path:
    """15 entries. The last ones take a lock of 45 s, and write a key that lives for a day."""
    path = make_data_dir(tmp_path / "old", commit=12)
    commands = [Transact([], [PutExpiring(b"lock", b"", 45_000)]), PutExpiring(b"session", b"", 86_400_000)]
    with closing(Wal.open(path / "wal")) as wal, closing(DataDir.open(path)) as opened:
        opened.raise_level(2)
        wal.append([LogEntry(2, 13, msgspec.msgpack.encode(LevelEntry(2, "")), EntryKind.LEVEL)])
        wal.append([LogEntry(2, at, encode_write(0, 1, 0, encode(c))) for at, c in enumerate(commands, start=14)])
        wal.note_commit(15)
        wal.sync()
    return path


@pytest.mark.parametrize(("option", "skipped"), [("", 2**40), ("--skip-indexes 7", 7)])
def test_a_restored_log_continues_far_ahead_and_at_the_level_of_the_snapshot(
    data_dir: Path, tmp_path: Path, cli: Cli, option: str, skipped: int
) -> None:
    """Recovering from the new directory finds the TTL in its snapshot."""
    assert cli(f"snapshot save {tmp_path}/a.snap --data-dir {data_dir}").code == 0
    node = ClusterNode(1, "n1", "127.0.0.1:7001", Path("n1"))
    (tmp_path / "cluster.toml").write_text(render("new", "new-id", [node]))
    got = cli(f"snapshot restore {tmp_path}/a.snap -f {tmp_path}/cluster.toml --name n1 {option} -o json")
    assert got.json["first_log_index"] == 15 + skipped + 1
    identity = read_identity(got.json["data_dir"])
    assert (identity.format_version, identity.level) == (FORMAT_LATER, 2)
    assert cli(f"log verify --data-dir {got.json['data_dir']}").code == 0
    assert cli(f"recover {got.json['data_dir']} -o json").json["longest_ttl_ms"] == 45_000


@pytest.mark.parametrize("has_identity", [True, False])
def test_recovery_waits_for_the_longest_lock(data_dir: Path, cli: Cli, has_identity: bool) -> None:
    """A TTL above ten minutes is not that of a lock."""
    if not has_identity:
        (data_dir / "identity.json").unlink()
    commands = cli(f"recover {data_dir} -o json").json["commands"]
    assert commands.index("sleep 45") < min(at for at, command in enumerate(commands) if "cluster up" in command)
    restores = [command for command in commands if "snapshot restore" in command]
    assert restores
    assert not any("--skip-indexes" in command for command in restores)
    (cluster_id,) = re.findall(r'^id = "(.*)"', "\n".join(commands), re.MULTILINE)
    assert (index_of(cluster_id) or 0) > 2**50


def test_recovery_skips_indexes_if_the_log_is_ahead_of_the_clock(
    data_dir: Path, cli: Cli, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The time in the new id would be refused."""
    monkeypatch.setattr(time, "time", lambda: 0.0)
    assert f"--skip-indexes {2**40} " in cli(f"recover {data_dir}").out


def restore_as(cluster_id: str, snapshot: Path, cli: Cli, output: str = "json") -> Outcome:
    file = snapshot.with_name("cluster.toml")
    file.write_text(render("new", cluster_id, [ClusterNode(1, "n1", "127.0.0.1:1", Path(cluster_id))]))
    return cli(f"snapshot restore {snapshot} -f {file} --name n1 -o {output}")


def test_a_restore_says_to_wait_for_the_holders_of_locks(data_dir: Path, tmp_path: Path, cli: Cli) -> None:
    """Only the help said so. A lock that was acquired after the snapshot is free in the new cluster."""
    assert cli(f"snapshot save {tmp_path}/a.snap --data-dir {data_dir}").code == 0
    assert "longest TTL" in restore_as("a@20200101T000000Z", tmp_path / "a.snap", cli, "table").err


def test_a_later_restore_begins_above_an_earlier_one(data_dir: Path, tmp_path: Path, cli: Cli) -> None:
    """Both began 2^40 after the snapshot, and gave the same tokens. The gaps of a chain of restores do not add up."""
    old, new = tmp_path / "old.snap", tmp_path / "new.snap"
    assert cli(f"snapshot save {old} --data-dir {data_dir}").code == 0
    first = restore_as("a@20200101T000000Z", old, cli)
    assert first.json["first_log_index"] == 1_577_836_800_000_001
    assert restore_as("a@20200101T000001Z", old, cli).json["first_log_index"] == 1_577_836_801_000_001
    assert cli(f"snapshot save {new} --data-dir {first.json['data_dir']}").code == 0
    assert restore_as("a@20200101T000002Z", new, cli).json["first_log_index"] == 1_577_836_802_000_001
    for time_in_id, code in (("20191231T000000Z", 6), ("22000101T000000Z", 6), ("20201301T000000Z", 2)):
        assert restore_as(f"a@{time_in_id}", new, cli).code == code
        assert not (tmp_path / f"a@{time_in_id}").exists()
    assert "warning" not in restore_as("b@20200101T000000Z", old, cli, "table").err
    assert "may be used again" in restore_as("undated", old, cli, "table").err


def test_a_short_id_counts_from_2026_and_cannot_follow_a_long_one(
    data_dir: Path, tmp_path: Path, cli: Cli, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(time, "time", lambda: 1_800_000_000.0)  # in January 2027
    old, new = tmp_path / "old.snap", tmp_path / "new.snap"
    assert cli(f"snapshot save {old} --data-dir {data_dir}").code == 0
    assert restore_as("a@20260102T000000Z-short", old, cli).json["first_log_index"] == 8_640_000_001
    assert 10**13 < index_of("a@20570101T000000Z-short") < 10**14
    for time_in_id, code in (("20251231T000000Z", 6), ("20280101T000000Z", 6), ("20261301T000000Z", 2)):
        assert restore_as(f"a@{time_in_id}-short", old, cli).code == code
        assert restore_as(f"a@{time_in_id}-short", old, cli, "json --skip-indexes 7").code == code
    long = restore_as("a@20260102T000000Z", old, cli)
    assert cli(f"snapshot save {new} --data-dir {long.json['data_dir']}").code == 0
    refused = restore_as("a@20260103T000000Z-short", new, cli, "table")
    assert refused.code == 6
    assert restore_as(re.findall(r'id = "(.*?)"', refused.err)[0], new, cli).code == 0


def test_the_log_and_the_snapshot_show_the_later_entries(data_dir: Path, tmp_path: Path, cli: Cli) -> None:
    """A long TTL is written in digits."""
    shown = cli(f"log range 13 15 --data-dir {data_dir} -o wide").out
    assert all(words in shown for words in ("level to 2", "a TTL of 45 s", "a TTL of 86400 s"))
    assert cli(f"snapshot save {tmp_path}/a.snap --data-dir {data_dir}").code == 0
    assert cli(f"snapshot inspect {tmp_path}/a.snap").code == 0
