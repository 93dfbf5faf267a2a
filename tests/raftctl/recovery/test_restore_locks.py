"""Restore and recovery of a cluster that had locks: no token repeats, no old holder overlaps, no old version starts."""

import json
import re
import time
from contextlib import closing
from pathlib import Path

import msgspec
import pytest

from raftctl.recovery.dated_id import dated_id, index_of
from raftnode.config.cluster_file import ClusterNode, render
from raftnode.core.types import EntryKind, LogEntry
from raftnode.machine.sessions.machine import encode_write
from raftnode.storage.data_dir import FORMAT_LATER, DataDir, read_identity
from raftnode.storage.wal import Wal
from raftnode.wire.entries import LevelEntry
from raftnode.wire.kv import PutExpiring, Transact, encode
from tests.raftctl.conftest import Cli, Outcome
from tests.raftctl.data_dirs import OLD_CLUSTER, make_data_dir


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


@pytest.mark.parametrize("cluster_id", ["undated", "a@20200101T000000Z"])
def test_a_restored_log_skips_the_given_indexes_and_has_the_level_of_the_snapshot(
    data_dir: Path, tmp_path: Path, cli: Cli, cluster_id: str
) -> None:
    """Recovering from the new directory finds the TTL in its snapshot."""
    assert cli(f"snapshot save {tmp_path}/a.snap --data-dir {data_dir}").code == 0
    node = ClusterNode(1, "n1", "127.0.0.1:7001", Path("n1"))
    (tmp_path / "cluster.toml").write_text(render("new", cluster_id, [node]))
    got = cli(f"snapshot restore {tmp_path}/a.snap -f {tmp_path}/cluster.toml --name n1 --skip-indexes 7 -o json")
    assert got.json["first_log_index"] == 15 + 7 + 1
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
    assert "longest TTL" in restore_as(dated_id(time.time()), tmp_path / "a.snap", cli, "table").err


def test_a_later_restore_begins_above_an_earlier_one(
    data_dir: Path, tmp_path: Path, cli: Cli, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Both began 2^40 after the snapshot, and gave the same tokens. The gaps of a chain of restores do not add up."""
    monkeypatch.setattr(time, "time", lambda: 1_577_836_810.0)  # just after the start of 2020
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


@pytest.mark.parametrize("is_ahead", [False, True], ids=["", "the snapshot is ahead of the clock"])
@pytest.mark.parametrize(
    ("cluster_id", "code"),
    [
        ("", 2),
        (OLD_CLUSTER, 6),
        ("prod-2", 6),
        ("prod@20270115T080000", 6),
        ("prod@2027-01-15T08:00:00Z", 6),
        ("prod@20270115T080000Z-2", 6),
        ("prod@20270115t080000z", 6),
        ("prod@20271315T080000Z", 2),
        ("prod@20270115T090000Z", 6),
        ("prod@20270115T090000Z-short", 6),
        ("prod@19700101T000000Z", 6),
        ("prod@19700101T000001Z", 6),
        ("prod@20270115T070000Z", 6),
        ("prod@20270115T070000Z-short", 6),
    ],
)
def test_an_id_that_may_repeat_tokens_is_refused_and_the_advised_one_works_on_every_node(
    data_dir: Path,
    cluster_file: Path,
    cli: Cli,
    monkeypatch: pytest.MonkeyPatch,
    cluster_id: str,
    code: int,
    is_ahead: bool,
) -> None:
    """The backup is saved at 08:00. The second node is restored a day after the first."""
    monkeypatch.setattr(time, "time", lambda: 1_800_000_000.0)
    backup, text = cluster_file.with_name("a.snap"), cluster_file.read_text()
    assert cli(f"snapshot save {backup} --data-dir {data_dir}").code == 0
    restore = f"snapshot restore {backup} -f {cluster_file} -o json"
    if is_ahead:
        cluster_file.write_text(re.sub('id = ".*"', f'id = "{OLD_CLUSTER}-ahead"', text))
        ahead = cli(f"{restore} --name m1 --data-dir {data_dir}2 --skip-indexes {2 * 10**15}").json["data_dir"]
        assert cli(f"snapshot save {backup} --data-dir {ahead} --force").code == 0
        cluster_id = cluster_id.replace(OLD_CLUSTER, f"{OLD_CLUSTER}-ahead")
    cluster_file.write_text(re.sub('id = ".*"', f'id = "{cluster_id}"' if cluster_id else "", text))
    for option in ("--dry-run", ""):
        refused = cli(f"{restore} --name m1 {option}")
        assert (refused.code, cluster_file.with_name("m1").exists()) == (code, False)
    advice = json.loads(refused.err)["next"]
    assert ("check this machine's clock" in advice) is (is_ahead or "T090000Z" in cluster_id)
    cluster_file.write_text(re.sub('id = ".*"', re.findall('id = ".*?"', advice)[0], text))
    options = re.findall(r"--skip-indexes \d+", advice)
    first = cli(f"{restore} --name m1 {' '.join(options)}").json["first_log_index"]
    monkeypatch.setattr(time, "time", lambda: 1_800_086_400.0)
    assert cli(f"{restore} --name m2 {' '.join(options)}").json["first_log_index"] == first
    assert (first > (2 * 10**15 if is_ahead else 10**12), bool(options)) == (True, is_ahead)


def test_a_backup_from_a_clock_that_was_ahead_is_restored(
    data_dir: Path, tmp_path: Path, cli: Cli, monkeypatch: pytest.MonkeyPatch
) -> None:
    with monkeypatch.context() as patch:
        patch.setattr(time, "time", lambda: 4_000_000_000.0)
        assert cli(f"snapshot save {tmp_path}/a.snap --data-dir {data_dir}").code == 0
    assert restore_as(dated_id(time.time()), tmp_path / "a.snap", cli).code == 0


def test_a_short_id_counts_from_2026_and_cannot_follow_a_long_one(
    data_dir: Path, tmp_path: Path, cli: Cli, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(time, "time", lambda: 1_767_312_010.0)  # just after the start of January 2, 2026
    old, new = tmp_path / "old.snap", tmp_path / "new.snap"
    assert cli(f"snapshot save {old} --data-dir {data_dir}").code == 0
    assert restore_as("a@20260102T000000Z-short", old, cli).json["first_log_index"] == 8_640_000_001
    assert 10**13 < index_of("a@20570101T000000Z-short") < 10**14
    for time_in_id, code in (("20251231T000000Z", 6), ("20280101T000000Z", 6), ("20261301T000000Z", 2)):
        assert restore_as(f"a@{time_in_id}-short", old, cli).code == code
        assert restore_as(f"a@{time_in_id}-short", old, cli, "json --skip-indexes 7").code == code
    long = restore_as("a@20260102T000000Z", old, cli)
    assert cli(f"snapshot save {new} --data-dir {long.json['data_dir']}").code == 0
    refused = restore_as("a@20260102T000005Z-short", new, cli, "table")
    assert refused.code == 6
    assert restore_as(re.findall(r'id = "(.*?)"', refused.err)[0], new, cli).code == 0


def test_the_log_and_the_snapshot_show_the_later_entries(data_dir: Path, tmp_path: Path, cli: Cli) -> None:
    """A long TTL is written in digits."""
    shown = cli(f"log range 13 15 --data-dir {data_dir} -o wide").out
    assert all(words in shown for words in ("level to 2", "a TTL of 45 s", "a TTL of 86400 s"))
    assert cli(f"snapshot save {tmp_path}/a.snap --data-dir {data_dir}").code == 0
    assert cli(f"snapshot inspect {tmp_path}/a.snap").code == 0
