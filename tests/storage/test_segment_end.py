"""Room behind the log: zeros for the next writes to overwrite, which count for nothing."""

import pytest

from raftnode.storage import segment
from raftnode.storage.segment import HEAD_BYTES
from raftnode.storage.wal import LogFullError, Wal, WalDamaged
from tests.storage.script import WAL, entries, state_of
from tests.support.filesystem import SimulatedFilesystem

SEGMENT = f"{WAL}/segment-000000000001.wal"
PREALLOCATE_BYTES = 1000


def open_wal(fs: SimulatedFilesystem, segment_bytes: int = 1 << 20, room_bytes: int = PREALLOCATE_BYTES) -> Wal:
    """Open the log of these tests."""
    return Wal.open(WAL, fs, segment_bytes, room_bytes)


def write(wal: Wal, count: int, size: int = 60) -> None:
    """Append so many entries, and sync each: about 100 bytes."""
    for _ in range(count):
        wal.append(entries(wal.last_index + 1, wal.last_index + 1, 1, size))
        wal.sync()


def test_a_file_does_not_grow_with_each_small_write() -> None:
    """That is what makes an fsync fast."""
    fs = SimulatedFilesystem()
    wal = open_wal(fs)
    sizes = set()
    for _ in range(40):
        write(wal, 1)
        sizes.add(len(fs.contents(SEGMENT)))
    assert 2 < len(sizes) < 8
    assert max(sizes) <= HEAD_BYTES + wal.written_bytes + PREALLOCATE_BYTES


def test_a_large_write_has_no_room_behind_it() -> None:
    """The next one may be large too, and would write most of the disk twice."""
    fs = SimulatedFilesystem()
    wal = open_wal(fs)
    write(wal, 3, 400)
    assert len(fs.contents(SEGMENT)) == HEAD_BYTES + wal.written_bytes


def test_neither_a_finished_segment_nor_a_closed_log_has_room() -> None:
    """They end with a batch, as in 0.1.0."""
    fs = SimulatedFilesystem()
    wal = open_wal(fs, 2500)
    write(wal, 50)
    *finished, newest = (path for path in fs.files() if path.endswith(".wal"))
    assert len(finished) > 1
    assert {fs.contents(path)[-1] for path in finished} == {0xE5}
    assert fs.contents(newest)[-1] == 0
    wal.close()
    assert fs.contents(newest)[-1] == 0xE5


def test_room_that_does_not_fit_fails_no_write() -> None:
    """On a disk of any size, as many writes succeed as without room."""

    def writes_until_full(capacity_bytes: int, room_bytes: int) -> int:
        fs = SimulatedFilesystem(capacity_bytes=capacity_bytes)
        wal = open_wal(fs, room_bytes=room_bytes)
        with pytest.raises(LogFullError):
            write(wal, 100)
        fs.capacity_bytes = None
        wal.sync()
        wal.close()
        assert open_wal(fs).last_index == wal.last_index
        return wal.last_index

    for capacity_bytes in range(700, 3000, 40):
        assert writes_until_full(capacity_bytes, PREALLOCATE_BYTES) == writes_until_full(capacity_bytes, 0)


def test_room_that_a_kill_leaves_is_no_torn_tail() -> None:
    """Nothing was being written: there is nothing to report, and the next start removes it."""
    fs = SimulatedFilesystem()
    wal = open_wal(fs)
    write(wal, 3)
    disk, end = fs.kill(), HEAD_BYTES + wal.written_bytes
    assert len(disk.contents(SEGMENT)) > end
    look, stopped = Wal.examine(WAL, disk)
    assert (look.recovery.cut, stopped) == (None, None)
    again = open_wal(disk)
    assert (state_of(again), again.recovery.cut) == (state_of(look), None)
    assert len(disk.contents(SEGMENT)) == end


def test_a_durable_write_that_reads_as_room_is_a_lost_end() -> None:
    """The watermark tells the two apart."""
    fs = SimulatedFilesystem()
    wal = open_wal(fs)
    write(wal, 3)
    end = HEAD_BYTES + wal.written_bytes
    write(wal, 1)
    wal.save_watermark()
    disk = fs.kill()
    data = disk.contents(SEGMENT)
    disk.put(SEGMENT, data[:end].ljust(len(data), b"\0"))
    with pytest.raises(WalDamaged) as caught:
        open_wal(disk)
    assert (caught.value.offset, caught.value.index) == (end, 4)


@pytest.mark.parametrize("reads", range(1, 5))
def test_a_log_that_is_closed_while_it_is_read_is_whole(reads: int, monkeypatch: pytest.MonkeyPatch) -> None:
    """The file gets shorter: what was room is then the end of the file."""
    monkeypatch.setattr(segment, "_AHEAD_BYTES", PREALLOCATE_BYTES + 1)
    fs = SimulatedFilesystem()
    wal = open_wal(fs)
    write(wal, 61)
    seen: list[str] = []

    def close(call: str, path: str) -> None:
        if (call, path) == ("pread", SEGMENT):
            seen.append(path)
            if len(seen) == reads:
                wal.close()

    fs.on_call = close
    look, stopped = Wal.examine(WAL, fs)
    assert len(seen) >= reads
    assert (look.last_index, look.recovery.cut, stopped) == (61, None, None)


@pytest.mark.parametrize("count", range(20, 60))
def test_a_log_that_goes_on_while_it_is_read_is_whole(count: int, monkeypatch: pytest.MonkeyPatch) -> None:
    """What is blank in one reading must not be compared with what has been written since."""
    monkeypatch.setattr(segment, "_AHEAD_BYTES", PREALLOCATE_BYTES + 1)
    fs = SimulatedFilesystem()
    wal = open_wal(fs)
    write(wal, count)
    fs.on_call = lambda call, path: write(wal, 3) if (call, path) == ("pread", SEGMENT) else None
    look, stopped = Wal.examine(WAL, fs)
    assert (look.recovery.cut, stopped) == (None, None)
    assert look.last_index >= count
