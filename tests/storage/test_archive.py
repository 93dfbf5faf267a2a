"""The archive has exactly the committed entries that were compacted, and only its readers pay for it."""

import random
import tracemalloc

import pytest

from raftnode.core.errors import LogCompacted
from raftnode.core.types import HardState, LogEntry
from raftnode.storage import archive as archive_module
from raftnode.storage.archive import ROW_BYTES, STEP_BYTES
from raftnode.storage.snapshot_file import SnapshotDamaged
from raftnode.storage.wal import Wal, WalDamaged
from raftnode.storage.wal_open import segment_path
from tests.storage.script import WAL, entries
from tests.support.filesystem import SimulatedFilesystem
from tests.support.scale import ARCHIVE_SEEDS


def stored_entries(wal):
    return [*wal.archive.entries(wal.archive.first_index), *wal.load_entries_after(wal.archive.end.index)]


class Life:
    """A log under random changes, and a list of what it must hold."""

    def __init__(self, seed):
        self.rng = random.Random(seed)
        self.fs = SimulatedFilesystem(seed)
        self.segment_bytes = self.rng.choice([700, 2000, 8000])
        self.notes_commits = seed % 5 > 0
        """Version 0.1.0 recorded no commit index."""
        self.keeps_archive = seed % 4 > 0
        self.trailing = self.rng.choice([0, 5])
        self.log = {}
        self.term, self.last, self.commit, self.start, self.snapshot = 1, 0, 0, 0, 0
        self.open()

    def open(self):
        archived = max(self.snapshot - self.trailing, 0)
        self.wal = Wal.open(WAL, self.fs, self.segment_bytes, covered=lambda: self.snapshot, archived=archived)
        self.wal.keeps_archive = self.keeps_archive
        assert not self.wal.recovery.dropped

    def append(self):
        for _ in range(self.rng.randint(1, 6)):
            self.last += 1
            self.log[self.last] = LogEntry(self.term, self.last, self.rng.randbytes(self.rng.choice([0, 20, 300])))
            self.wal.append([self.log[self.last]])
            if self.rng.random() < 0.7:
                self.wal.sync()

    def replace_tail(self):
        if self.commit < self.last:
            self.term += 1
            self.wal.save_hard_state(HardState(self.term, None))
            self.last = self.rng.randint(self.commit, self.last - 1)
            self.wal.truncate(self.last + 1)
            self.append()

    def lose_long_tail(self):
        """Fill several segments with small entries, which a new leader replaces by entries or by a snapshot."""
        self.wal.sync()
        newest = self.wal.segment_numbers()[-1] + self.rng.randint(1, 3)
        while self.wal.segment_numbers()[-1] < newest:
            tail = entries(self.last + 1, self.last + self.segment_bytes // 100, self.term, 20)
            self.log.update((entry.index, entry) for entry in tail)
            self.last += len(tail)
            self.wal.append(tail)
            self.wal.sync()
        self.last = self.rng.choice([self.commit, self.rng.randint(self.commit, self.last)])
        self.wal.truncate(self.last + 1)
        self.term += 1
        self.wal.save_hard_state(HardState(self.term, None))
        self.rng.choice([self.append, self.install])()

    def advance_commit(self):
        self.commit = self.rng.randint(self.commit, self.last)
        if self.notes_commits:
            self.wal.note_commit(self.commit)

    def compact(self):
        self.wal.sync()
        self.snapshot = self.rng.randint(self.snapshot, self.commit)
        if self.snapshot > self.wal.archive.end.index:
            self.wal.compact(self.snapshot, self.log[self.snapshot].term)
            if not self.wal.keeps_archive:
                self.start = self.snapshot

    def switch_archive(self):
        self.keeps_archive = self.wal.keeps_archive = not self.keeps_archive

    def discard(self):
        self.start = self.rng.randint(self.start, self.wal.archive.end.index)
        while not self.wal.discard_archive(self.start):
            pass

    def install(self):
        self.term += 1
        self.start = self.snapshot = self.commit = self.last = self.last + self.rng.randint(1, 5)
        self.log[self.last] = LogEntry(self.term, self.last, b"")
        self.wal.compact(self.last, self.term)

    def restart(self):
        self.wal.sync()
        if self.rng.random() < 0.7:
            self.wal.save_watermark()
        self.fs = self.fs.crash(lambda piece: self.rng.random() < 0.5)
        self.read_offline()
        self.lose_segment()
        self.open()

    def read_offline(self):
        """An intact log opens without the excuse of a snapshot, and each of its segments passes the check."""
        wal = Wal.open(WAL, self.fs, read_only=True, archived=self.snapshot)
        for sequence in wal.segment_numbers()[:-1]:
            wal.archive.check(sequence)
        assert stored_entries(wal) == self.expected(self.start + 1, self.last)
        assert Wal.examine(WAL, self.fs)[1] is None

    def lose_segment(self):
        """A copy that lacks a segment is refused, unless it reports the loss and a snapshot covers it."""
        fs, self.fs = self.fs.crash(), self.fs.crash()
        names = [name for name in fs.list_directory(WAL) if name.endswith(".wal")]
        fs.remove(f"{WAL}/{self.rng.choice(names)}")
        covered = self.rng.choice([None, lambda: self.snapshot])
        try:
            wal = Wal.open(WAL, fs, read_only=True, covered=covered, archived=self.snapshot)
        except WalDamaged:
            return
        start = wal.archive.start.index
        assert start == self.start or (covered and wal.recovery.dropped and start <= self.snapshot)
        assert stored_entries(wal) == self.expected(start + 1, self.last)

    def read(self):
        archive = self.wal.archive
        assert archive.start.index == self.start
        with pytest.raises(LogCompacted):
            next(archive.entries(self.start)) if len(archive) else self.wal.load_entries(self.start, self.start)
        if len(archive):
            first = self.rng.randint(archive.first_index, archive.end.index)
            found = archive.read(first, first + self.rng.randint(0, 30), self.rng.choice([1, 1000, 100_000]))
            assert found
            assert found == self.expected(first, found[-1].index)
            assert found[-1].index <= archive.end.index

    def expected(self, first, last):
        return [self.log[index] for index in range(first, last + 1)]

    def check_all(self):
        wal = self.wal
        wal.sync()
        everything = self.expected(self.start + 1, self.last)
        assert stored_entries(wal) == everything
        # An earlier version knows no archive, and finds one long log.
        plain = Wal.open(WAL, self.fs.kill(), read_only=True)
        assert plain.snapshot_metadata() == (self.start, self.log[self.start].term if self.start else 0)
        assert list(plain.load_entries_after(self.start)) == everything


@pytest.mark.long
@pytest.mark.parametrize("seed", range(ARCHIVE_SEEDS))
def test_the_archive_and_the_log_together_are_one_long_log(seed, monkeypatch):
    monkeypatch.setattr(archive_module, "ROW_BYTES", 500)
    monkeypatch.setattr(archive_module, "STEP_BYTES", 200)
    life = Life(seed)
    weights = {
        life.append: 30,
        life.replace_tail: 10,
        life.lose_long_tail: 2,
        life.advance_commit: 15,
        life.compact: 10,
        life.read: 20,
        life.restart: 5,
        life.discard: 2,
        life.install: 0.3,
        life.switch_archive: 0.3,
    }
    for act in life.rng.choices(list(weights), list(weights.values()), k=300):
        act()
    life.check_all()


def long_log(count, per_segment, size=60):
    """Return a disk with a committed log in which each entry has its own batch."""
    wal = Wal.open(WAL, fs := SimulatedFilesystem(), per_segment * (size + 40), 0)
    for entry in entries(1, count, 1, size):
        wal.append([entry])
        wal.note_commit(entry.index - 1)
        wal.sync()
    wal.note_commit(count)
    wal.close()
    return fs.kill()


def opened(fs, archived):
    return Wal.open(WAL, fs, covered=lambda: archived, archived=archived)


def test_a_start_reads_only_the_heads_of_the_archive():
    fs = long_log(2000, 100)
    wal = opened(fs, 1990)
    total = sum(len(fs.contents(path)) for path in fs.files())
    assert (wal.archive.first_index, wal.first_index) == (1, 1991)
    assert fs.read_bytes < total / 4


def log_after_a_lost_tail(last):
    """Return a disk whose oldest segment continues a tail of 1,000 entries, and replaces it by a snapshot of entry 2.

    Each later entry fills a segment: entry 3 is in segment 2.
    """
    wal = Wal.open(WAL, fs := SimulatedFilesystem(), 1024, 0)
    wal.append(entries(1, 1000, 1, 0))
    wal.sync()
    wal.truncate(1)
    wal.compact(2, 2)
    for entry in entries(3, last, 2, 4000):
        wal.append([entry])
        wal.note_commit(entry.index)
        wal.sync()
    assert wal.segment_numbers()[0] == 2
    wal.close()
    return fs.kill()


@pytest.mark.parametrize("archived", range(2, 6))
def test_a_log_opens_whose_oldest_segment_replaces_a_longer_tail(archived):
    wal = opened(log_after_a_lost_tail(5), archived)
    assert (stored_entries(wal), wal.recovery.dropped) == (entries(3, 5, 2, 4000), "")


def test_a_start_reads_the_archive_only_up_to_the_replacement_of_a_tail():
    fs = log_after_a_lost_tail(100)
    opened(fs, 100)
    assert fs.read_bytes < sum(len(fs.contents(path)) for path in fs.files()) / 4


def test_the_segment_that_replaces_a_tail_must_not_be_missing():
    fs = log_after_a_lost_tail(5)
    fs.remove(path := segment_path(WAL, 2))
    with pytest.raises(WalDamaged, match=rf"{path}.*missing"):
        Wal.open(WAL, fs, archived=5)
    wal = opened(fs, 5)
    assert (stored_entries(wal), wal.recovery.dropped) == (
        entries(5, 5, 2, 4000),
        "the segments before number 3 were removed",
    )


def test_an_entry_is_found_in_bounded_steps_and_memory():
    fs = long_log(12_000, 11_000, 100)
    archive, steps = opened(fs, 11_990).archive, 0
    tracemalloc.start()
    try:
        while True:
            before, steps = fs.read_bytes, steps + 1
            is_ready = archive.prepare(9000)
            assert fs.read_bytes - before < STEP_BYTES + 1000
            if is_ready:
                break
        kept, _ = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    before = fs.read_bytes
    assert archive.read(9000, 9000, 1) == entries(9000, 9000, 1, 100)
    assert (steps > 1, kept < 20_000, fs.read_bytes - before < ROW_BYTES + 1000) == (True, True, True)


def test_entries_that_are_not_known_to_be_committed_are_not_archived():
    """A node may have ended between storing a leader's snapshot and discarding its own conflicting entries."""
    wal = Wal.open(WAL, fs := SimulatedFilesystem(), 1024)
    for entry in entries(1, 40, 1, 200):
        wal.append([entry])
        wal.note_commit(min(entry.index, 7))
        wal.sync()
    wal.close()
    assert opened(fs, 35).first_index == 8


def test_a_compaction_of_entries_that_are_not_written_ends_the_archive():
    wal = opened(long_log(20, 10), 15)
    wal.keeps_archive = True
    wal.append(entries(21, 22, 1))
    wal.compact(21, 1)
    assert (len(wal.archive), wal.archive.first_index) == (0, 22)


@pytest.mark.parametrize("harm", ["flipped bit", "lost end"])
def test_damage_in_the_archive_is_found_by_its_reader_and_costs_only_what_lies_before(harm):
    fs, path = long_log(200, 30), segment_path(WAL, 2)
    _, size = (reference := Wal.open(WAL, fs.kill()))._index.find(reference._segments[3].head.last_index)[0][2:]
    fs = fs.kill()
    if harm == "flipped bit":
        fs.flip_bit(path, 8 * 900)
    else:
        fs.put(path, fs.contents(path)[:-size])
    wal = opened(fs, 190)
    with pytest.raises(WalDamaged, match=path):
        list(wal.archive.entries(1))
    while not wal.discard_damaged_archive():
        pass
    wal.sync()
    first = wal.archive.first_index
    assert (first, fs.exists(path)) == (reference._segments[3].head.last_index + 2, False)
    assert list(opened(fs.crash(), 190).archive.entries(first)) == entries(first, 190, 1)


@pytest.mark.parametrize(("harm", "is_damage"), [("head", True), ("gap", True), ("oldest removed", False)])
def test_a_start_leaves_out_old_segments_only_after_it_has_verified_the_snapshot(harm, is_damage):
    fs = long_log(200, 30)
    if harm == "head":
        fs.flip_bit(segment_path(WAL, 2), 8 * 20)
    else:
        fs.remove(segment_path(WAL, 2))
    if harm == "oldest removed":
        fs.remove(segment_path(WAL, 1))
    files = fs.files()

    def damaged_snapshot():
        raise SnapshotDamaged("snapshot", 0, "it does not match its checksum")

    with pytest.raises(SnapshotDamaged):
        Wal.open(WAL, fs, covered=damaged_snapshot, archived=190)
    assert fs.files() == files

    wal = opened(fs, 190)
    first = wal.archive.first_index
    assert first < 70
    assert list(wal.archive.entries(first)) == entries(first, 190, 1)
    assert (wal.recovery.damage is not None, "damaged" in wal.recovery.dropped) == (is_damage, is_damage)
