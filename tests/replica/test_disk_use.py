"""The log stays within its bound whatever the size of its entries, and a member that gets a snapshot catches up.

All sizes are those of the defaults, divided by 1024.
"""

from dataclasses import replace

import pytest

from raftnode.storage.segment import HEAD_BYTES
from raftnode.storage.snapshots import SnapshotWriter
from raftnode.storage.wal_open import segment_path
from raftnode.wire import client as wire
from tests.replica.damage import damage
from tests.support.replicas import DATA, SETTINGS, Cluster, add_learner, change, local_value, put

MIB = 1024
"""Stands for a mebibyte."""
SCALED = replace(
    SETTINGS,
    snapshot_entries=100_000,
    snapshot_bytes=256 * MIB,
    snapshot_trailing=10_000,
    snapshot_retain_bytes=1024 * MIB,
)
COMPACTION = "raftnode.replica.snapshots.compaction"


@pytest.fixture(autouse=True)
def scaled(monkeypatch):
    monkeypatch.setattr(f"{COMPACTION}.TRAILING_BYTES", 64 * MIB)
    monkeypatch.setattr(f"{COMPACTION}.BYTES_PER_TRAILING_ENTRY", 4)
    monkeypatch.setattr(f"{COMPACTION}.HELD_BYTES", 1024 * MIB)
    monkeypatch.setattr("raftnode.config.disk_space.PAST_MARGIN_BYTES", 256 * MIB)


def needed_bytes(snapshot_bytes):
    """The bound in docs/reference/node.toml.md."""
    return 7 * snapshot_bytes + 512 * MIB


class Writer:
    def __init__(self, voters=1, disk=None, **settings):
        self.cluster = Cluster(voters, settings=replace(SCALED, **settings), segment_bytes=64 * MIB)
        self.node, self.client = self.cluster.nodes[self.cluster.leader()], self.cluster.client()
        self.node.fs.capacity_bytes = disk

    def write(self, times, size=4 * MIB, *, keys=1, pause=0.0):
        """Return the most bytes that the log and the snapshots took."""
        most = 0
        for number in range(times):
            answer = self.client.ask(
                self.node.id, put(self.client, b"k%d" % (number % keys), self.cluster.rng.randbytes(size))
            )
            assert isinstance(answer, wire.Written), answer
            self.cluster.run_for(pause)
            most = max(most, self.used("wal") + self.used("snapshots"))
        return most

    def back_up(self):
        index = self.client.ask(self.node.id, wire.TriggerSnapshot(self.client.next_id())).snapshot.index
        self.cluster.run_for(0.01)
        return index

    def restart(self):
        self.cluster.kill(self.node.id)
        self.cluster.restart(self.node.id)
        self.cluster.settle()

    def used(self, directory="wal"):
        fs = self.node.fs
        return sum(len(fs.contents(path)) for path in fs.files() if path.startswith(f"{DATA}/{directory}/"))

    @property
    def trailing(self):
        return self.node.running.snapshots.newest.index - self.node.running.node.log_snapshot_index


@pytest.mark.long
@pytest.mark.parametrize("retain", [0, 86400], ids=["no past", "a past"])
@pytest.mark.parametrize("backups", [False, True], ids=["no backups", "backups"])
@pytest.mark.parametrize(("size", "keys"), [(4 * MIB, 1), (4 * MIB, 60), (200, 10)])
def test_a_disk_of_the_documented_size_is_enough(size, keys, backups, retain):
    writer = Writer(snapshot_retain=retain, disk=needed_bytes(keys * size))
    for number in range(40):
        writer.write(max(60 * MIB // size // 2, keys), size, keys=keys, pause=size / (50 * MIB))
        if backups:
            writer.back_up()
        if number % 15 == 14:
            writer.restart()
    assert "snapshot.taken" in writer.node.event_types()
    assert not {"storage.full", "snapshot.failed"} & set(writer.node.event_types())


def test_without_a_past_a_large_disk_is_not_used_more():
    writer = Writer()
    assert writer.write(600) < needed_bytes(4 * MIB)


@pytest.mark.parametrize(("entries", "kept"), [(10, 10), (10_000, 15), (32_768, 31)])
def test_the_lower_of_both_limits_applies_and_more_entries_raise_that_of_the_bytes(entries, kept):
    writer = Writer(snapshot_trailing=entries)
    writer.write(50)
    writer.back_up()
    assert writer.trailing == kept


@pytest.mark.long
@pytest.mark.parametrize("retain", [0, 86400], ids=["no past", "a past"])
def test_a_start_frees_a_disk_that_trailing_entries_have_filled(retain):
    # As in 0.7.0, only their number limits them at first.
    writer = Writer(snapshot_trailing=10**9, snapshot_retain=retain)
    writer.write(250)
    writer.back_up()
    writer.node.fs.capacity_bytes = writer.used("wal")
    writer.node.settings = replace(writer.node.settings, snapshot_trailing=10_000)
    writer.cluster.kill(1)
    writer.cluster.restart(1)
    writer.cluster.run_for(5)
    assert writer.used() < 600 * MIB
    writer.write(300, pause=0.1)
    writer.restart()
    assert local_value(writer.cluster, 1, b"k0")


def test_a_start_neither_reads_nor_drops_a_past_of_large_entries():
    writer = Writer(snapshot_retain=86400)
    writer.write(200)
    writer.back_up()
    writer.cluster.run_for(2)
    writer.cluster.kill(1)
    writer.node.fs.read_to.clear()
    writer.cluster.restart(1)
    segments = writer.node.storage.segment_numbers()
    read = [number for number in segments if writer.node.fs.read_to[segment_path(f"{DATA}/wal", number)] > HEAD_BYTES]
    assert len(read) <= 3 < 10 < len(segments)
    assert writer.trailing == 15
    writer.cluster.run_for(2)
    assert writer.node.running.status().first_log_index == 1


def new_member(**settings):
    """Return a leader with 40 MiB of data, and a member that has begun to get its snapshot, which takes 10 seconds."""
    writer = Writer(3, snapshot_send_rate=4 * MIB, **settings)
    writer.write(300, keys=10, pause=0.05)
    writer.back_up()
    added = writer.client.ask(writer.node.id, change(writer.client, add_learner(4)))
    writer.cluster.join(4, added.members)
    writer.cluster.run_until(lambda: writer.node.running.snapshots.sent_to(4)[1])
    return writer, writer.cluster.nodes[4]


@pytest.mark.long
@pytest.mark.parametrize(
    ("retain", "disk"), [(0, None), (86400, None), (86400, 1600 * MIB)], ids=["no past", "a past", "a past that yields"]
)
def test_a_member_that_gets_a_snapshot_under_steady_writes_needs_no_second_one(retain, disk):
    writer, member = new_member(snapshot_retain=retain, disk=disk)
    for _ in range(12):
        writer.write(20, pause=0.05)
        writer.back_up()
    assert member.event_types().count("snapshot.installed") == writer.node.event_types().count("snapshot.sending") == 1
    assert writer.node.running.node.commit_index - member.running.node.commit_index <= 1
    assert writer.trailing == 15


@pytest.mark.long
def test_held_entries_go_without_another_snapshot_once_the_member_has_them():
    writer, _ = new_member()
    writer.write(50)
    writer.back_up()
    assert writer.trailing > 50
    writer.cluster.settle()
    writer.cluster.run_for(1)
    assert writer.trailing == 15


@pytest.mark.long
@pytest.mark.parametrize("disk", [None, needed_bytes(40 * MIB)], ids=["a large disk", "a small disk"])
def test_a_member_that_stalls_holds_a_bounded_log(disk):
    writer, member = new_member(disk=disk)
    member.paused = True
    assert writer.write(700, pause=0.05) < needed_bytes(40 * MIB) + 1024 * MIB
    assert not {"storage.full", "snapshot.failed"} & set(writer.node.event_types())
    assert writer.trailing == 15
    member.paused = False
    member.turn()
    writer.cluster.settle(60)


def test_a_reload_changes_the_trailing_entries():
    writer = Writer()
    writer.node.running.configure(replace(writer.node.settings, snapshot_trailing=3))
    writer.write(20)
    writer.back_up()
    assert writer.trailing == 3


@pytest.mark.long
def test_a_large_snapshot_raises_the_limit_of_the_held_entries(monkeypatch):
    monkeypatch.setattr(f"{COMPACTION}.HELD_BYTES", 0)
    writer, _ = new_member()
    writer.write(30, pause=0.05)
    writer.back_up()
    assert writer.trailing > 30


@pytest.mark.long
def test_healing_ends_a_hold_and_the_log_is_compacted_again_afterward():
    writer, member = new_member()
    member.paused = True
    writer.write(40)
    writer.node.fs.flip_bit(segment_path(f"{DATA}/wal", writer.node.storage.segment_numbers()[-2]), 8 * 900)
    writer.node.running.configure(writer.node.settings)
    writer.cluster.run_until(lambda: "storage.healed" in writer.node.event_types())
    writer.write(50, pause=0.05)
    writer.back_up()
    assert writer.trailing == 15


@pytest.mark.long
@pytest.mark.parametrize("end", ["caught up", "too far behind"])
def test_a_leader_with_damaged_files_keeps_its_log_when_a_hold_ends(end, monkeypatch):
    """The disk damages each new snapshot, so the held entries are the leader's only copy of those writes."""
    writer, member = new_member()
    leader, finish = writer.node.running, SnapshotWriter.finish

    def finish_badly(snapshot):
        stored = finish(snapshot)
        if stored.path in writer.node.fs.files() and stored.index > held_from:
            damage(writer.node, stored.path)
        return stored

    held_from = leader.snapshots.newest.index
    writer.write(50)
    with monkeypatch.context() as patch:
        patch.setattr(SnapshotWriter, "finish", finish_badly)
        writer.back_up()
        # A reload begins a scrub.
        leader.configure(writer.node.settings)
        writer.cluster.run_until(lambda: leader.healer.damage)
        assert list(leader.snapshots.compaction._holds) == [member.id]
        if end == "too far behind":
            patch.setattr(f"{COMPACTION}.HELD_BYTES", 0)
        writer.cluster.run_until(lambda: not leader.snapshots.compaction._holds, 60)
        writer.cluster.run_for(1)
        assert leader.healer.damage
        assert leader.node.log_snapshot_index == held_from
    writer.cluster.run_until(lambda: not leader.healer.damage, 120)
    assert leader.node.log_snapshot_index > held_from
