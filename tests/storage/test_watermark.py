"""What the watermark proves to be lost, and that it never proves too much."""

import errno
import random
from collections.abc import Callable

import pytest

from raftnode.core.errors import StorageError
from raftnode.core.types import HardState, LogEntry
from raftnode.storage.filesystem import NoSpaceError
from raftnode.storage.wal import Wal, WalDamaged
from raftnode.storage.watermark import FILE_BYTES, FILE_NAME, NOTHING, Watermark, read_watermark
from tests.storage.script import SCRIPT, SEGMENT_BYTES, WAL, entries, state_of, states
from tests.support.filesystem import Fault, SimulatedCrash, SimulatedFile, SimulatedFilesystem, crash_masks
from tests.support.scale import CRASH_PIECES

MARK = f"{WAL}/{FILE_NAME}"


def stopped_log(writes: int = 12) -> tuple[SimulatedFilesystem, list[str]]:
    """Return the disk of a node that was stopped, and its segments: several, each with some entries."""
    fs = SimulatedFilesystem()
    wal = Wal.open(WAL, fs, 1500)
    wal.save_hard_state(HardState(3, 2))
    for index in range(1, writes + 1):
        wal.append(entries(index, index, 3, 400))
        wal.note_commit(index - 1)
        wal.sync()
    wal.close()
    segments = [path for path in fs.files() if path.endswith(".wal")]
    assert len(segments) > 2
    return fs, segments


def test_a_log_cut_between_two_writes_is_refused() -> None:
    """With the file, the offset where it ends, and the entry that is missing."""
    fs, segments = stopped_log(14)
    data = fs.contents(segments[-1])
    assert len(data) > 512
    fs.put(segments[-1], data[:512])
    with pytest.raises(WalDamaged, match=r"the log ends after write \d+, and it had write 14") as caught:
        Wal.open(WAL, fs, 1500)
    assert (caught.value.file, caught.value.offset) == (segments[-1], 512)
    found, stopped = Wal.examine(WAL, fs)
    assert stopped is not None
    assert found.last_index == caught.value.index - 1
    assert found.commit_index == 13


@pytest.mark.parametrize("missing", [1, 2])
def test_missing_newest_segments_are_refused(missing: int) -> None:
    """A full segment without a successor is otherwise what a crash may leave."""
    fs, segments = stopped_log()
    for path in segments[-missing:]:
        fs.remove(path)
    with pytest.raises(WalDamaged, match="the segment is missing") as caught:
        Wal.open(WAL, fs, 1500)
    assert caught.value.file == segments[-missing]


def test_a_new_segment_is_known_at_once() -> None:
    """Without a second in between, and after a power loss."""
    fs = SimulatedFilesystem()
    wal = Wal.open(WAL, fs, 1500)
    wal.append(entries(1, 4, 1, 500))
    wal.sync()
    disk = fs.crash()
    disk.remove(f"{WAL}/segment-000000000002.wal")
    with pytest.raises(WalDamaged, match="the segment is missing"):
        Wal.open(WAL, disk, 1500)


def test_a_log_without_any_segment_is_not_begun_anew() -> None:
    """Where there was one."""
    fs, segments = stopped_log()
    for path in segments:
        fs.remove(path)
    with pytest.raises(WalDamaged, match="the log is missing"):
        Wal.open(WAL, fs)


@pytest.mark.long
def test_no_crash_makes_the_watermark_prove_too_much() -> None:
    """Written after every sync: at each change of the disk the power goes, and whatever survives opens."""
    expected = states()
    crash_at, done = 0, -1
    while done < len(SCRIPT):
        crash_at += 1
        fs = SimulatedFilesystem()
        fs.crash_at = crash_at
        done = 0
        try:
            wal = Wal.open(WAL, fs, SEGMENT_BYTES)
            for group in SCRIPT:
                for step in group:
                    step(wal)
                wal.save_watermark()
                wal.sync()
                done += 1
                wal.save_watermark()
        except SimulatedCrash:
            pass
        for keep in crash_masks(fs.unsynced(), random.Random(crash_at), exhaustive_max=CRASH_PIECES):
            assert state_of(Wal.open(WAL, fs.crash(keep), SEGMENT_BYTES)) in expected[done : done + 2]
        assert state_of(Wal.open(WAL, fs.kill(), SEGMENT_BYTES)) in expected[done : done + 2]


@pytest.mark.parametrize(
    "spoil",
    [
        lambda data: b"",
        lambda data: data[:-1],
        lambda data: bytes(FILE_BYTES),
        lambda data: data[:20] + bytes([data[20] ^ 1]) + data[21:],
    ],
    ids=["empty", "short", "zeros", "flipped"],
)
def test_a_damaged_watermark_proves_nothing(spoil: Callable[[bytes], bytes]) -> None:
    """The log opens as if there were none."""
    fs, _ = stopped_log()
    fs.put(MARK, spoil(fs.contents(MARK)))
    assert read_watermark(WAL, fs) == NOTHING
    assert Wal.open(WAL, fs, 1500).last_index == 12


def test_a_watermark_that_cannot_be_read_proves_nothing() -> None:
    """Nor does one that finds no room; but a disk that fails to write it has failed."""
    fs, _ = stopped_log()
    fs.faults.append(Fault("pread", path=MARK))
    fs.faults.append(Fault("pwrite", errno.ENOSPC, path=MARK))
    wal = Wal.open(WAL, fs, 1500)
    assert wal.last_index == 12
    wal.append(entries(13, 13, 3))
    wal.sync()
    fs.faults.append(Fault("pwrite", path=MARK))
    with pytest.raises(StorageError):
        wal.save_watermark()


def test_a_log_is_closed_also_where_the_watermark_cannot_be_written() -> None:
    """Everything that was synced is safe, and the process is about to end in order."""
    fs = SimulatedFilesystem()
    wal = Wal.open(WAL, fs)
    wal.append(entries(1, 3, 1))
    wal.sync()
    fs.faults.append(Fault("pwrite", path=MARK))
    wal.close()
    assert Wal.open(WAL, fs).last_index == 3


def test_nothing_is_written_down_while_something_is_staged() -> None:
    """It is not durable yet."""
    fs = SimulatedFilesystem()
    wal = Wal.open(WAL, fs)
    wal.append(entries(1, 3, 1))
    wal.note_commit(3)
    assert not wal.save_watermark()
    assert read_watermark(WAL, fs) == Watermark(0, 0, 1, 0)
    wal.sync()
    assert wal.save_watermark()
    assert read_watermark(WAL, fs) == Watermark(1, 3, 1, 0)


def test_a_snapshot_proves_what_the_log_had_unless_a_leader_sent_it() -> None:
    """The log may end before a snapshot that was received, until it is cut to it."""
    fs, _ = stopped_log()
    wal = Wal.open(WAL, fs, 1500)
    wal.check_snapshot(12, 3)
    with pytest.raises(WalDamaged, match=r"entry 12\b.*\bentry 13\b"):
        wal.check_snapshot(13, 3)
    with pytest.raises(WalDamaged, match="in term 3"):
        wal.check_snapshot(12, 4)
    wal.expect_snapshot(20)
    again = Wal.open(WAL, fs.crash(), 1500)
    again.check_snapshot(20, 4)
    with pytest.raises(WalDamaged):
        again.check_snapshot(21, 4)


def test_staged_entries_after_a_snapshot_do_not_let_the_log_end_before_it() -> None:
    """A busy leader begins its snapshots while later entries wait for their fsync."""
    fs, _ = stopped_log()
    wal = Wal.open(WAL, fs, 1500)
    wal.note_commit(12)
    wal.append([LogEntry(3, 13, b"later")])
    wal.expect_snapshot(12)
    assert read_watermark(WAL, fs).ahead == 0


@pytest.mark.parametrize(
    "stage",
    [
        lambda wal: wal.append([LogEntry(3, 13, b"committed by the others")]),
        lambda wal: wal.compact(13, 3),
    ],
)
def test_the_log_may_end_before_a_snapshot_whose_last_entry_is_only_staged(stage: Callable[[Wal], None]) -> None:
    fs, _ = stopped_log()
    wal = Wal.open(WAL, fs, 1500)
    stage(wal)
    wal.note_commit(13)
    wal.expect_snapshot(13)
    Wal.open(WAL, fs.crash(), 1500).check_snapshot(13, 3)


def test_a_log_of_0_1_0_may_end_before_its_snapshot_once() -> None:
    """It has no watermark, so nobody knows where the snapshot came from."""
    fs, _ = stopped_log()
    fs.remove(MARK)
    for _ in range(2):
        wal = Wal.open(WAL, fs, 1500)
        wal.check_snapshot(20, 4)
        wal.close()
    with pytest.raises(WalDamaged):
        Wal.open(WAL, fs, 1500).check_snapshot(21, 4)


def test_what_an_opening_could_not_make_durable_is_not_written_down() -> None:
    """A write whose fsync failed is still in the cache, and its fsync fails again. It promised nothing, and is lost."""
    fs, segments = stopped_log()
    wal = Wal.open(WAL, fs, 1500)
    wal.append(entries(13, 13, 3))
    fs.faults.append(Fault("sync", path=segments[-1]))
    with pytest.raises(StorageError):
        wal.sync()
    fs = fs.kill()
    assert Wal.examine(WAL, fs)[0].last_index == 13
    fs.faults.append(Fault("sync", path=segments[-1]))
    with pytest.raises(StorageError):
        Wal.open(WAL, fs, 1500)
    assert Wal.open(WAL, fs.crash(lambda piece: True), 1500).last_index == 12


def test_a_log_can_be_closed_on_a_disk_that_reports_only_then_that_it_is_full(monkeypatch: pytest.MonkeyPatch) -> None:
    """As NFS does. The watermark is the only file with writes that no fsync has followed, and it may be older."""
    fs = SimulatedFilesystem()
    wal = Wal.open(WAL, fs)
    wal.append(entries(1, 3, 1))
    wal.sync()
    close = SimulatedFile.close

    def find_no_room(file: SimulatedFile) -> None:
        close(file)
        if file.path == MARK:
            raise NoSpaceError("no space left")

    monkeypatch.setattr(SimulatedFile, "close", find_no_room)
    wal.close()
    monkeypatch.undo()
    assert Wal.open(WAL, fs).last_index == 3
