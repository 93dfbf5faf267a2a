"""A data directory that version 0.1.0 has used for a while: what it did there is not taken for a loss.

That version does not know the watermark. So the newest snapshot may be ahead of the log without a word in it.
"""

import errno
import random
import re
import zlib
from pathlib import Path

import msgspec
import pytest

from raftnode.config.data_files import WATERMARK_BOOT
from raftnode.config.settings import NodeSettings
from raftnode.core.membership import make_configuration
from raftnode.core.types import HardState
from raftnode.daemon.startup import open_storage
from raftnode.replica.durability import WATERMARK_SECONDS
from raftnode.storage.data_dir import DataDir, older_version_ran
from raftnode.storage.filesystem import Filesystem, RealFilesystem
from raftnode.storage.inspect import DataDirReader
from raftnode.storage.snapshot_file import BLOCK, MAGIC, SnapshotDamaged, SnapshotHead, block_crc, read_head
from raftnode.storage.snapshots import SnapshotStore
from raftnode.storage.wal import Wal, WalDamaged
from raftnode.storage.watermark import FILE_NAME as WATERMARK
from tests.storage.directories import DIRECTORY, count_start_of_0_1_0, make
from tests.storage.script import entries
from tests.support.filesystem import Fault, SimulatedCrash, SimulatedFilesystem, crash_masks
from tests.support.replicas import Cluster

BOOTS = f"{DIRECTORY}/boots.json"
KEPT = f"{DIRECTORY}/{WATERMARK_BOOT}"


def start(fs: Filesystem) -> Wal:
    """Start this version, up to where it has judged the log."""
    data_dir = DataDir.open(DIRECTORY, fs)
    wal = Wal.open(data_dir.wal_path, fs, room_bytes=1000)
    snapshots = SnapshotStore(data_dir.snapshots_path, fs)
    data_dir.admit_snapshot(wal, snapshots)
    data_dir.next_boot()
    judge(wal, snapshots)
    return wal


def judge(wal: Wal, snapshots: SnapshotStore) -> None:
    newest = snapshots.latest()
    if newest is not None:
        wal.check_snapshot(newest.index, newest.term)


def write(wal: Wal, first: int, last: int) -> None:
    """Write entries that are committed, and let the second pass after which the watermark says so."""
    wal.save_hard_state(HardState(1, 1))
    wal.append(entries(first, last, 1))
    wal.note_commit(last)
    wal.sync()
    wal.save_watermark()


def take_snapshot(fs: Filesystem, directory: str, index: int) -> None:
    writer = SnapshotStore(f"{directory}/snapshots", fs).writer(index, 1, make_configuration([1, 2, 3]))
    writer.write(b"state")
    writer.finish()


def run_0_1_0(fs: Filesystem, directory: str, snapshot: int) -> None:
    """Leave what 0.1.0 leaves if it is killed when it has stored a leader's snapshot, and not yet cut its log to it."""
    count_start_of_0_1_0(fs, directory)
    take_snapshot(fs, directory, snapshot)


def used(starts: int = 2) -> SimulatedFilesystem:
    """Return the disk of a node of this version that was killed: its log ends at entry 10 for each start."""
    fs = SimulatedFilesystem()
    make(DIRECTORY, fs)
    for number in range(starts):
        write(start(fs), 10 * number + 1, 10 * number + 10)
        fs = fs.kill()
    return fs


def lost_end(last: int, snapshot: int) -> str:
    """Return what matches the refusal of a log that ends at entry `last`, before a snapshot of this node."""
    return rf"entry {last}\b.*\bentry {snapshot}\b"


def log_of(fs: SimulatedFilesystem) -> dict[str, bytes]:
    return {path: fs.contents(path) for path in fs.files() if path.startswith(f"{DIRECTORY}/wal/")}


def put_back(fs: SimulatedFilesystem, log: dict[str, bytes]) -> None:
    for path, data in log.items():
        fs.put(path, data)


def test_a_snapshot_that_0_1_0_stored_may_be_ahead_of_the_log(tmp_path: Path) -> None:
    """The daemon starts, and `raftctl log verify` finds no damage. The next snapshot is judged as ever."""
    make(str(tmp_path))
    fs, settings = RealFilesystem(), NodeSettings()
    for snapshot in (0, 30):
        if snapshot:
            run_0_1_0(fs, str(tmp_path), snapshot)
            with DataDirReader(tmp_path) as reader:
                assert reader.damage == []
        data_dir = DataDir.open(tmp_path)
        wal, snapshots, _ = open_storage(data_dir, settings)
        judge(wal, snapshots)
        if not snapshot:
            write(wal, 1, 10)
        wal.close()
        data_dir.close()
    take_snapshot(fs, str(tmp_path), 31)
    with DataDirReader(tmp_path) as reader:
        assert re.search(lost_end(10, 31), reader.damage[0].reason)
    wal, snapshots, _ = open_storage(DataDir.open(tmp_path), settings)
    with pytest.raises(WalDamaged, match=lost_end(10, 31)):
        judge(wal, snapshots)


def test_a_directory_that_0_1_0_used_first_is_no_exception() -> None:
    """This version only formatted it."""
    fs = SimulatedFilesystem()
    make(DIRECTORY, fs)
    run_0_1_0(fs, DIRECTORY, 30)
    start(fs)


@pytest.mark.long
def test_whatever_interrupts_the_first_start_after_0_1_0_the_next_one_succeeds() -> None:
    """At each change of the disk the power goes."""
    crash_at = 0
    while True:
        crash_at += 1
        fs = used()
        run_0_1_0(fs, DIRECTORY, 30)
        fs = fs.kill()
        fs.crash_at = crash_at
        try:
            start(fs)
        except SimulatedCrash:
            for keep in crash_masks(fs.unsynced(), random.Random(crash_at)):
                start(fs.crash(keep))
            continue
        break
    assert crash_at > 8


def test_an_older_copy_of_the_log_is_refused_after_any_number_of_starts() -> None:
    """Only the snapshot knows: the copy has a watermark of its own, of an earlier start."""
    fs = used(1)
    old = log_of(fs)
    write(start(fs), 11, 30)
    take_snapshot(fs, DIRECTORY, 30)
    for _ in range(3):
        fs = fs.kill()
        start(fs)
    put_back(fs, old)
    for _ in range(3):
        fs = fs.kill()
        with pytest.raises(WalDamaged, match=lost_end(10, 30)):
            start(fs)


@pytest.mark.long
def test_no_interrupted_start_hides_that_the_log_has_lost_its_end() -> None:
    """At each change of the disk the power goes, and an older copy of the log is put back."""
    old = log_of(used(1))
    crash_at = 0
    while True:
        crash_at += 1
        fs = used()
        take_snapshot(fs, DIRECTORY, 20)
        fs = fs.kill()
        fs.crash_at = crash_at
        try:
            start(fs)
        except SimulatedCrash:
            for keep in crash_masks(fs.unsynced(), random.Random(crash_at)):
                after = fs.crash(keep)
                put_back(after, old)
                with pytest.raises(WalDamaged, match=lost_end(10, 20)):
                    start(after)
            continue
        break
    assert crash_at > 8


def test_a_log_that_lost_its_end_under_0_1_0_is_refused() -> None:
    """What the watermark says of the log itself holds whatever ran since: no version takes back a write."""
    fs = used(1)
    old = {path: data for path, data in log_of(fs).items() if path.endswith(".wal")}
    write(start(fs), 11, 30)
    run_0_1_0(fs, DIRECTORY, 40)
    put_back(fs, old)
    with pytest.raises(WalDamaged) as caught:
        start(fs.kill())
    assert caught.value.index == 11


def test_what_changed_under_0_1_0_is_no_news_afterwards(monkeypatch: pytest.MonkeyPatch) -> None:
    """That version leaves no events and no commit index, so the log does not say which changes are old."""
    cluster = Cluster()
    leader, client = cluster.leader(), cluster.client()
    back = cluster.followers(leader)[0]
    cluster.run_for(WATERMARK_SECONDS + 0.2)
    cluster.kill(back)
    fs = cluster.nodes[back].fs
    unknown = ("/events/", WATERMARK, WATERMARK_BOOT)
    before = {path: fs.contents(path) for path in fs.files() if any(name in path for name in unknown)}
    with monkeypatch.context() as patch:
        patch.setattr(Wal, "note_commit", lambda self, index: None)
        cluster.restart(back)
        cluster.take_in(client, leader, 4)
        cluster.kill(back)
    put_back(cluster.nodes[back].fs, before)
    cluster.restart(back)
    cluster.settle()
    events = cluster.replica(back).events.after("")[0]
    assert not [event for event in events if event.type == "member.added"]
    assert [event.data["after"] for event in events if event.type == "node.started"] == ["first", "unknown"]


@pytest.mark.parametrize("name", [BOOTS, KEPT])
@pytest.mark.parametrize(
    "content", [None, b"", b'{"checksum":"00000000","content":7}\n'], ids=["gone", "empty", "wrong"]
)
def test_without_a_count_of_the_starts_the_watermark_is_believed(name: str, content: bytes | None) -> None:
    """And the node starts: a counter never costs a member."""
    fs = used()
    old = log_of(used(1))
    take_snapshot(fs, DIRECTORY, 20)
    if content is None:
        fs.remove(name)
    else:
        fs.put(name, content)
    assert not older_version_ran(DIRECTORY, fs)
    start(fs)
    fs = fs.kill()
    assert not older_version_ran(DIRECTORY, fs)
    put_back(fs, old)
    with pytest.raises(WalDamaged):
        start(fs)


def test_a_damaged_count_goes_on_from_the_last_number_that_is_known() -> None:
    """The next start has a number of its own again, and the node says what was wrong."""
    fs = used(5)
    fs.put(BOOTS, b"")
    for boot, problem in ((6, "boots.json is damaged"), (7, "")):
        data_dir = DataDir.open(DIRECTORY, fs)
        assert data_dir.next_boot() == boot
        assert data_dir.uncounted.startswith(problem)
        assert bool(data_dir.uncounted) == bool(problem)
        data_dir.close()


@pytest.mark.parametrize("name", [BOOTS, KEPT])
def test_a_start_on_a_full_disk_is_not_counted_and_hides_nothing(name: str) -> None:
    """Whichever of the two files found no room."""
    fs = used()
    fs.faults.append(Fault("pwrite", errno.ENOSPC, path=f"{name}.part"))
    data_dir = DataDir.open(DIRECTORY, fs)
    assert data_dir.next_boot() == 3
    assert "No space left" in data_dir.uncounted
    data_dir.close()
    assert not older_version_ran(DIRECTORY, fs)
    assert DataDir.open(DIRECTORY, fs).next_boot() == 3


def test_data_of_a_later_version_is_not_called_damaged(tmp_path: Path) -> None:
    """After a downgrade, the advice to begin with an empty directory would throw good data away."""
    head = SnapshotHead(3, 5, 1, make_configuration([1]).encode())
    block = msgspec.msgpack.encode(head)
    path = tmp_path / "snapshot"
    crc = block_crc(block, zlib.crc32(MAGIC))
    path.write_bytes(MAGIC + BLOCK.pack(len(block), crc) + block + bytes(100))
    with pytest.raises(SnapshotDamaged, match=r"cannot be read at byte 8: it has format 3.* run that version again"):
        read_head(str(path), RealFilesystem())
