"""A node keeps its recent past, and that never costs it anything else."""

from dataclasses import replace
from pathlib import Path

import pytest

from raftnode.config.settings import NodeSettings
from raftnode.replica.snapshots.retention import BATCH_BYTES_MIN, FREE_BYTES_MIN, STEPS
from raftnode.storage.wal import WalDamaged
from raftnode.storage.wal_open import segment_path
from raftnode.wire import client as wire
from tests.support.replicas import DATA, SETTINGS, Cluster, local_value, put

RETAIN = 40.0
WRITES = 10


class Lone:
    """A cluster of one node, with several segments between two snapshots."""

    def __init__(self, **settings: float) -> None:
        self.cluster = Cluster(1, settings=replace(SETTINGS, snapshot_retain=RETAIN, **settings), segment_bytes=2048)
        self.node, self.client = self.cluster.nodes[self.cluster.leader()], self.cluster.client()

    def back_up(self, times: int = 1) -> int:
        """Write, and take a snapshot. Return its index."""
        for _ in range(times):
            for _ in range(WRITES):
                assert isinstance(self.client.ask(1, put(self.client, b"k", b"v" * 500)), wire.Written)
            taken = self.client.ask(1, wire.TriggerSnapshot(self.client.next_id()))
        self.cluster.run_for(0.2)
        return taken.snapshot.index

    def restart(self) -> None:
        self.cluster.crash(1)
        self.cluster.restart(1)
        self.cluster.settle()

    @property
    def past(self) -> int:
        """The oldest state that the status names, which the files must have."""
        status = self.node.running.status()
        assert status.past_index in [0, *self.snapshots]
        assert status.first_log_index <= status.past_index + 1
        return status.past_index

    @property
    def snapshots(self) -> list[int]:
        return [stored.index for stored in self.node.running.snapshot_store.list()]

    @property
    def has_reported(self) -> bool:
        return self.node.running.events.newest(("storage.past_dropped",)) is not None

    def leave_free(self, size: int) -> None:
        self.node.fs.capacity_bytes = 1 << 40
        self.node.fs.capacity_bytes -= self.node.fs.room_bytes() - size


def test_the_past_covers_its_time_with_few_snapshots_through_backups_and_restarts() -> None:
    lone, times = Lone(), {0: 0.0}
    for number in range(40):
        index = lone.back_up()
        times[index] = lone.cluster.clock.now
        lone.cluster.run_for(3)
        if number % 7 == 6:
            lone.restart()
        age = lone.cluster.clock.now - times[lone.past]
        assert not lone.past or RETAIN - 1 <= age <= 1.5 * RETAIN
        assert len(lone.snapshots) <= STEPS + 3
    assert lone.past
    lone.cluster.run_for(RETAIN)
    assert (lone.past, len(lone.snapshots), lone.has_reported) == (index, 2, False)
    assert lone.node.storage.first_index == index - SETTINGS.snapshot_trailing + 1


def test_a_full_budget_loses_only_the_oldest_part() -> None:
    lone = Lone(snapshot_retain_bytes=100 * BATCH_BYTES_MIN)
    lone.back_up(10)
    for _ in range(10):
        assert 60 <= lone.back_up() - lone.past <= 100


def test_a_reload_gives_up_the_past() -> None:
    lone = Lone()
    newest = lone.back_up(3)
    lone.node.running.configure(SETTINGS)
    lone.cluster.run_for(2)
    assert (lone.past, len(lone.snapshots)) == (newest, 2)


def test_a_low_disk_gives_up_the_past_and_says_so() -> None:
    lone = Lone()
    newest = lone.back_up(3)
    lone.leave_free(FREE_BYTES_MIN // 2)
    lone.cluster.run_for(2)
    assert (lone.past, lone.has_reported, lone.node.running.status().retains_past) == (newest, True, False)
    lone.leave_free(2 * FREE_BYTES_MIN)
    lone.back_up(3)
    assert lone.past == newest


@pytest.mark.parametrize("crashes", [False, True])
def test_a_disk_that_is_too_full_to_record_the_compaction_is_freed(crashes: bool) -> None:
    lone = Lone()
    lone.back_up(3)
    lone.leave_free(0)
    lone.client.send(1, put(lone.client, b"large", b"v" * 8000))
    lone.cluster.run_until(lambda: 1 not in lone.node.storage.segment_numbers())
    assert lone.node.storage.has_unsynced
    if crashes:
        lone.restart()
    lone.cluster.run_for(2)
    assert isinstance(lone.client.ask(1, put(lone.client, b"next")), wire.Written)
    assert local_value(lone.cluster, 1, b"k")


@pytest.mark.parametrize("is_running", [False, True])
def test_damage_in_the_past_costs_only_the_past(is_running: bool) -> None:
    lone = Lone()
    lone.back_up(3)
    lone.client.ask(1, put(lone.client, b"last"))
    for number in (1, 3):
        lone.node.fs.flip_bit(segment_path(f"{DATA}/wal", number), 8 * 900)
    if is_running:
        lone.node.running.configure(lone.node.settings)
        lone.cluster.run_for(5)
    for is_first in (True, False):
        lone.restart()
        assert (lone.past > 0, local_value(lone.cluster, 1, b"last")) == (True, b"v")
        assert not is_first or lone.has_reported != is_running


def test_damage_in_a_segment_that_the_snapshot_does_not_cover_stops_the_start_and_removes_nothing() -> None:
    lone = Lone()
    lone.back_up(2)
    needed = lone.node.storage.segment_numbers()[-1]
    for _ in range(WRITES):
        lone.client.ask(1, put(lone.client, b"k", b"w" * 500))
    numbers, files = lone.node.storage.segment_numbers(), lone.node.fs.list_directory(f"{DATA}/wal")
    for number in range(needed, numbers[-1] + 1):
        lone.node.fs = lone.node.fs.kill()
        lone.node.stop_running()
        lone.node.fs.flip_bit(path := segment_path(f"{DATA}/wal", number), 8 * 20)
        with pytest.raises(WalDamaged, match=path):
            lone.cluster.restart(1)
        lone.node.fs.flip_bit(path, 8 * 20)
        assert lone.node.fs.list_directory(f"{DATA}/wal") == files


@pytest.mark.parametrize(
    ("chosen", "seconds"),
    [({"entries": 5}, 86400), ({"keep": 2}, 0), ({"trailing_entries": 10_000}, 0), ({"keep": 2, "retain": 60}, 60)],
)
def test_older_settings_for_the_disk_keep_their_effect(chosen: dict[str, int], seconds: int) -> None:
    values = {f"snapshot.{name}": value for name, value in chosen.items()}
    assert NodeSettings.from_values(Path(), values).snapshot_retain == seconds
