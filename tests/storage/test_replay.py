"""The state of a data directory, rebuilt without its node: the way of a start, whatever a crash or damage left."""

from pathlib import Path
from unittest.mock import Mock

import msgspec
import pytest

from raftnode.core.membership import make_configuration
from raftnode.core.types import EntryKind, LogEntry
from raftnode.machine.kv.machine import KvMachine
from raftnode.machine.sessions.machine import SessionMachine
from raftnode.storage.inspect import DataDirReader
from raftnode.storage.replay import UNKNOWN_MEMBERS, Extent, find_extent, replay
from raftnode.storage.wal import Wal
from raftnode.wire.entries import LevelEntry
from tests.raftctl.data_dirs import configuration, flip, log_entries, make_data_dir, make_snapshot


def extent(path: Path) -> Extent | None:
    with DataDirReader(path) as reader:
        return find_extent(reader, reader.verify())


def reach(path: Path) -> tuple[int, int, int, int]:
    """Return (index of the base, last index, its term, committed index)."""
    found = extent(path)
    assert found is not None
    return found.base.index if found.base else 0, found.last.index, found.last.term, found.committed_index


def state_at(path: Path, to: int) -> tuple[bytes, tuple[int, ...]]:
    """Return the machine's digest and the voters after an entry."""
    machine = SessionMachine(KvMachine())
    with DataDirReader(path) as reader:
        found = find_extent(reader, reader.verify())
        assert found is not None
        covers = replay(reader, found, to, machine)
    assert (covers.index, covers.configuration is None) == (to, False)
    assert covers.configuration is not None
    return machine.digest(), covers.configuration.voters


def digest_after(count: int) -> bytes:
    machine = SessionMachine(KvMachine())
    for entry in log_entries(60)[:count]:
        if entry.kind is EntryKind.COMMAND:
            machine.apply(entry.index, entry.data)
    return machine.digest()


@pytest.mark.parametrize("snapshot", [0, 30])
def test_a_state_is_the_same_from_the_log_and_from_a_snapshot(tmp_path: Path, snapshot: int) -> None:
    """At any entry after the base."""
    path = make_data_dir(tmp_path / "d", entries=60, snapshot=snapshot, compact=snapshot // 2, commit=45)
    assert reach(path) == (snapshot, 60, 2, 45)
    for to in (max(snapshot, 1), 45, 60):
        assert state_at(path, to) == (digest_after(to), (1, 2, 3))


def test_the_members_are_those_in_force_at_the_entry(tmp_path: Path) -> None:
    """A configuration counts from its entry on."""
    path = make_data_dir(tmp_path / "d", entries=60)
    wal = Wal.open(path / "wal")
    wal.append([LogEntry(2, 61, make_configuration([1, 2, 3, 4]).encode(), EntryKind.CONFIGURATION)])
    wal.sync()
    wal.close()
    assert state_at(path, 60)[1] == (1, 2, 3)
    assert state_at(path, 61)[1] == (1, 2, 3, 4)


def test_the_feature_level_is_the_one_in_force_at_the_entry(tmp_path: Path) -> None:
    """Otherwise the rebuilt machine would refuse later commands that the cluster has applied."""
    path = make_data_dir(tmp_path / "d", entries=60)
    wal = Wal.open(path / "wal")
    wal.append([LogEntry(2, 61, msgspec.msgpack.encode(LevelEntry(2)), EntryKind.LEVEL)])
    wal.sync()
    wal.close()
    machine = SessionMachine(KvMachine())
    with DataDirReader(path) as reader:
        found = find_extent(reader, reader.verify())
        assert found is not None
        replay(reader, found, 61, machine)
    assert machine.level == 2


def test_a_log_that_does_not_hold_the_snapshots_entry_does_not_count(tmp_path: Path) -> None:
    """A crash between a received snapshot and the cut of the log leaves one that is behind it or in conflict."""
    behind = make_data_dir(tmp_path / "behind", entries=12, snapshot=0, commit=5)
    make_snapshot(behind / "snapshots", log_entries(60)[:40])
    assert reach(behind) == (40, 40, 1, 40)
    conflict = make_data_dir(tmp_path / "conflict", entries=60, snapshot=0)
    other = [*log_entries(60)[:49], LogEntry(9, 50, b"", EntryKind.NOOP)]
    make_snapshot(conflict / "snapshots", other)
    assert reach(conflict) == (50, 50, 9, 50)


def test_damage_ends_the_log_early_or_takes_an_older_base(tmp_path: Path) -> None:
    """What is whole before it can still be rebuilt; without a beginning, nothing can."""
    path = make_data_dir(tmp_path / "d", entries=60, snapshot=10)
    newest = Path(make_snapshot(path / "snapshots", log_entries(60)[:40]).path)
    flip(newest, newest.stat().st_size - 100)
    assert reach(path) == (10, 60, 2, 10)
    assert state_at(path, 60)[0] == digest_after(60)
    segment = path / "wal" / "segment-000000000001.wal"
    flip(segment, segment.stat().st_size // 2)
    base, last, _, committed = reach(path)
    assert (base, committed) == (10, 10)
    assert 10 < last < 60
    gone = make_data_dir(tmp_path / "gone", entries=60, snapshot=10, compact=5)
    for file in (gone / "snapshots").iterdir():
        file.unlink()
    assert extent(gone) is None


def test_members_that_nothing_names_do_not_hide_the_data(tmp_path: Path) -> None:
    """identity.json is damaged, and neither the log nor a snapshot has a configuration."""
    path = make_data_dir(tmp_path / "d", entries=12, snapshot=0)
    flip(path / "identity.json", 60)
    assert state_at(path, 12)[1] == UNKNOWN_MEMBERS.voters != configuration().voters


def test_each_entry_after_the_base_is_applied_once(tmp_path: Path) -> None:
    machine = Mock()
    with DataDirReader(make_data_dir(tmp_path / "d", snapshot=6)) as reader:
        replay(reader, find_extent(reader, reader.verify()), 9, machine)
    assert [call.args[0] for call in machine.apply.call_args_list] == [7, 8, 9]


@pytest.mark.parametrize(("snapshot", "compact"), [(6, 6), (6, 5), (8, 0), (9, 0)])
def test_the_log_continues_a_snapshot_at_its_start_or_at_a_new_term(
    tmp_path: Path, snapshot: int, compact: int
) -> None:
    assert reach(make_data_dir(tmp_path / "d", snapshot=snapshot, compact=compact)) == (snapshot, 12, 2, snapshot)


@pytest.mark.long
def test_a_lost_first_segment_needs_a_snapshot_that_covers_it(tmp_path: Path) -> None:
    path = make_data_dir(tmp_path / "d", entries=60, snapshot=0, segment_bytes=1024)
    min(path.glob("wal/segment-*")).unlink()
    assert extent(path) is None
    for index in range(1, 40):
        make_snapshot(path / "snapshots", log_entries(60)[:index])
        if reach(path) != (index, index, 1, index):
            break
    with DataDirReader(path) as reader:
        assert reader.verify().terms[0].first_index == index + 1
    assert reach(path) == (index, 60, 2, index)
    assert state_at(path, 60)[0] == digest_after(60)


def test_a_snapshot_of_a_later_term_supersedes_the_log_after_a_lost_segment(tmp_path: Path) -> None:
    path = make_data_dir(tmp_path / "d", entries=60, snapshot=0, segment_bytes=1024)
    min(path.glob("wal/segment-*")).unlink()
    with DataDirReader(path) as reader:
        index = reader.verify().terms[0].first_index - 1
    make_snapshot(path / "snapshots", log_entries(index))
    assert reach(path) == (index, index, 2, index)


def test_a_compacted_log_without_entries_or_a_snapshot_has_no_state(tmp_path: Path) -> None:
    assert extent(make_data_dir(tmp_path / "d", snapshot=0, compact=12)) is None
