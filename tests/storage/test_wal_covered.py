"""A log opens without a damaged segment only if a snapshot covers every entry that it loses."""

from functools import partial

import pytest

from raftnode import RaftConfig, RaftNode
from raftnode.core.membership import SnapshotMeta, make_configuration
from raftnode.core.types import HardState, LogEntry
from raftnode.storage.wal import Wal, WalDamaged
from raftnode.storage.wal_open import segment_path
from tests.storage.script import WAL, entries
from tests.support.filesystem import SimulatedFilesystem

VOTE = HardState(3, 2)
PLAIN = [entries(1, 4, 1, 200), entries(5, 8, 1, 200), entries(9, 12, 1, 200)]


def damaged_log(writes: list[list[LogEntry]], segment: int) -> SimulatedFilesystem:
    """Each write fills a segment. Only the first one records the term and the vote."""
    wal = Wal.open(WAL, fs := SimulatedFilesystem(), 1024)
    wal.save_hard_state(VOTE)
    for write in writes:
        wal.truncate(write[0].index)
        wal.append(write)
        wal.sync()
    wal.close()
    fs.flip_bit(segment_path(WAL, segment), 8 * 700)
    return fs


@pytest.mark.parametrize(
    ("writes", "segment", "least"),
    [(PLAIN, 1, 5), (PLAIN, 2, 9), (PLAIN, 3, 13), ([*PLAIN, entries(7, 12, 2, 200)], 2, 7)],
    ids=["first", "middle", "last entries", "a truncation reaches into it"],
)
def test_the_vote_and_all_later_entries_stay(writes: list[list[LogEntry]], segment: int, least: int) -> None:
    final = list({entry.index: entry for write in writes for entry in write}.values())
    for covered in range(13):
        fs, reopen = damaged_log(writes, segment), partial(Wal.open, WAL, covered=lambda index=covered: index)
        if covered < least:
            with pytest.raises(WalDamaged, match=segment_path(WAL, segment)):
                reopen(fs)
            assert fs.exists(segment_path(WAL, 1))
            continue
        # The first start ends before it has recorded the compaction.
        reopen(fs)
        reopen(fs := fs.crash()).sync()
        wal = Wal.open(WAL, fs.crash())
        assert (wal.load_hard_state(), list(wal.load_entries_after(covered))) == (VOTE, final[covered:])


def test_entries_in_conflict_with_a_received_snapshot_still_go() -> None:
    wal = Wal.open(WAL, fs := damaged_log(PLAIN, 1), covered=lambda: 7)
    RaftNode(RaftConfig(node_id=1, peers=(2, 3)), wal).restore(SnapshotMeta(7, 3, make_configuration([1, 2, 3])))
    wal.sync()
    wal = Wal.open(WAL, fs.crash())
    assert (wal.snapshot_metadata(), wal.last_index, wal.commit_index, wal.load_hard_state()) == ((7, 3), 7, 7, VOTE)
