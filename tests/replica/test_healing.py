"""A running node finds damage in its files and heals it, so that it can start again."""

import errno
import random
from dataclasses import replace
from itertools import count

import pytest

from raftnode.core.errors import StorageError
from raftnode.core.types import LogEntry
from raftnode.replica import shutdown
from raftnode.replica.reporting.events import EventLog
from raftnode.replica.snapshots import scrubbing
from raftnode.storage.event_files import EventFiles
from raftnode.storage.snapshots import SnapshotWriter
from raftnode.storage.wal import Wal, WalDamaged
from raftnode.wire import client as wire
from tests.replica.damage import damage, files, fill
from tests.support.filesystem import Fault, SimulatedFilesystem
from tests.support.replicas import SETTINGS, Cluster, failed, put

INTERVAL = 20.0
SMALL_CACHE = replace(SETTINGS, log_cache_bytes=1 << 12, snapshot_trailing=10_000, scrub_interval=INTERVAL)


def filled(voters=1, entries=30, **settings):
    """Return a cluster whose log has several segments and is not in memory, and a client."""
    cluster = Cluster(voters, settings=replace(SMALL_CACHE, **settings), segment_bytes=8192, room_bytes=1500)
    client = cluster.client()
    fill(cluster, client, entries, b"v" * 1000)
    return cluster, client


def events(node, kind):
    return [record.data for record in node.running.events.after("", kind)[0]]


def read_log(client, node):
    failed(client.ask(node.id, wire.GetLog(client.next_id(), node.running.node.log_snapshot_index + 1, 1000)))


def run_until_healed(cluster, node):
    cluster.run_until(lambda: events(node, "storage.healed") and not node.running.healer.damage, 2 * INTERVAL)


def check_restart(cluster, node):
    """The node has the same state, term and vote after a loss of power."""
    before = node.running.machine.digest(), node.storage.load_hard_state()
    cluster.crash(node.id, keep=lambda piece: False)
    cluster.restart(node.id)
    hard_state = node.storage.load_hard_state()
    cluster.settle()
    assert (node.running.machine.digest(), hard_state) == before


@pytest.mark.parametrize("segment", [0, 1, -1], ids=["oldest", "middle", "newest"])
def test_a_damaged_segment_is_replaced_whatever_trailing_entries_says(segment):
    cluster, client = filled()
    node = cluster.nodes[1]
    segments = files(node, ".wal")
    node.fs.flip_bit(segments[segment], 8 * 1000)
    read_log(client, node)
    assert list(node.running.status().damaged_files) == [segments[segment]]
    run_until_healed(cluster, node)
    assert node.running.status().damaged_files == {}
    assert [(event["file"], event["kind"]) for event in events(node, "storage.[dh]*")] == [
        (segments[segment], "log")
    ] * 2
    # The intact entries after the damage stay for members that are behind.
    assert [path for path in files(node, ".wal") if path in segments] == segments[segment:][1:]
    check_restart(cluster, node)


@pytest.mark.long
def test_a_scrub_finds_every_flipped_bit_that_a_start_would_refuse():
    """Heads, batches, the zeros after the last batch, and both snapshots."""
    rng = random.Random(1)
    for _ in range(40):
        cluster, _ = filled(entries=12, snapshot_entries=5, scrub_interval=2.0)
        node = cluster.nodes[1]
        path = rng.choice(files(node, ".wal") + files(node, ".snap"))
        size = len(node.fs.contents(path))
        node.fs.flip_bit(path, 8 * rng.choice([rng.randrange(size), rng.randrange(60), size - 1]) + rng.randrange(8))
        run_until_healed(cluster, node)
        assert [event["file"] for event in events(node, "storage.damaged")] == [path]
        check_restart(cluster, node)


def test_a_scrub_finds_a_segment_that_has_lost_its_end():
    cluster, _ = filled()
    node = cluster.nodes[1]
    node.fs.open(files(node, ".wal")[-1], writable=True).truncate(512)
    run_until_healed(cluster, node)
    check_restart(cluster, node)


@pytest.mark.parametrize("ending", ["wal", "snap"])
def test_a_file_that_the_disk_cannot_read_is_replaced(ending):
    cluster, _ = filled(snapshot_entries=20)
    node = cluster.nodes[1]
    node.fs.faults.append(Fault("pread", errno.EIO, path=f"*.{ending}"))
    run_until_healed(cluster, node)
    assert "Input/output error" in events(node, "storage.damaged")[0]["reason"]
    check_restart(cluster, node)


def test_one_damaged_file_makes_the_node_check_the_others():
    cluster, client = filled()
    node = cluster.nodes[1]
    damaged = files(node, ".wal")[0:3:2]
    for path in damaged:
        damage(node, path)
    read_log(client, node)
    cluster.run_for(1.0)
    assert [event["file"] for event in events(node, "storage.healed")] == damaged
    check_restart(cluster, node)


@pytest.mark.long
def test_scrubs_beside_writes_and_compactions_raise_no_false_alarm(monkeypatch):
    monkeypatch.setattr(scrubbing, "STEP_BYTES", 1)
    cluster, _ = filled(3, 300, snapshot_entries=20, snapshot_trailing=10, scrub_interval=0.01, scrub_rate=1 << 20)
    for node in cluster.nodes.values():
        assert len(events(node, "storage.scrubbed")) > 10
        assert not events(node, "storage.damaged")


def test_a_scrub_keeps_its_interval_and_its_rate(monkeypatch):
    monkeypatch.setattr(scrubbing, "STEP_BYTES", 1000)
    cluster, _ = filled(scrub_rate=10_000)
    cluster.run_for(2.5 * INTERVAL)
    first, second = events(cluster.nodes[1], "storage.scrubbed")
    assert first == second
    assert first["bytes"] > 30_000
    assert first["seconds"] == pytest.approx(first["bytes"] / 10_000, abs=0.2)


def test_restarts_neither_postpone_a_scrub_nor_add_one():
    cluster, _ = filled()
    for _ in range(9):
        cluster.run_for(0.3 * INTERVAL)
        cluster.kill(1)
        cluster.restart(1)
    assert len(cluster.replica(1).events.after("", "storage.scrubbed")[0]) == 2


def test_a_lost_event_or_one_from_the_future_counts_as_long_ago():
    times = [100.0]
    log = EventLog("n1", 1, 1, lambda: times[-1], EventFiles(file_bytes=1, files_max=2))
    log.emit("storage.scrubbed", 1)
    times.append(50.0)
    assert log.seconds_since("storage.scrubbed") == float("inf")
    for _ in range(2):
        log.emit("node.started", 1)
    assert log.seconds_since("storage.scrubbed") == float("inf")


def test_scrubs_are_switched_off_and_on_without_a_restart():
    cluster, _ = filled()
    node = cluster.nodes[1]
    node.running.configure(replace(SMALL_CACHE, scrub_interval=0.0))
    cluster.run_for(3 * INTERVAL)
    assert not events(node, "storage.scrubbed")
    node.running.configure(SMALL_CACHE)
    cluster.run_for(1.0)
    assert len(events(node, "storage.scrubbed")) == 1


def lagging_follower():
    """Return a cluster whose leader has a damaged entry that a stopped follower needs."""
    cluster, client = filled(3, 0)
    leader = cluster.nodes[cluster.leader()]
    behind, other = cluster.followers(leader.id)
    cluster.kill(behind)
    for _ in range(7):
        client.ask(leader.id, put(client, b"k", b"v" * 900))
    (segment,) = files(leader, ".wal")
    leader.fs.flip_bit(segment, 8 * 1500)
    return cluster, client, leader, behind, other


def test_a_follower_that_needs_the_damaged_entries_gets_the_snapshot():
    cluster, _, leader, behind, _ = lagging_follower()
    term = leader.running.node.current_term
    cluster.restart(behind)
    cluster.settle()
    assert "snapshot.installed" in cluster.nodes[behind].event_types()
    assert (cluster.leader(), leader.running.node.current_term) == (leader.id, term)
    run_until_healed(cluster, leader)
    check_restart(cluster, leader)


def test_the_segment_stays_while_it_has_entries_beyond_the_snapshot():
    """They can be committed only by the follower that needs the damaged entries, so it gets an earlier snapshot."""
    cluster, client, leader, behind, other = lagging_follower()
    (segment,) = files(leader, ".wal")
    cluster.kill(other)
    request = client.send(leader.id, put(client, b"k", b"last"))
    read_log(client, leader)
    cluster.run_for(0.5)
    core = leader.running.node
    assert core.log_snapshot_index == core.last_applied == core.last_log_index - 1
    assert segment in files(leader, ".wal")
    assert list(leader.running.status().damaged_files) == [segment]
    cluster.restart(behind)
    run_until_healed(cluster, leader)
    assert isinstance(client.answer(request), wire.Written)
    check_restart(cluster, leader)


def test_the_log_stays_until_a_snapshot_reads_back(monkeypatch):
    """The disk damages each new snapshot for a while. The node does not write one after another without a pause."""
    cluster, client = filled(snapshot_trailing=0)
    node = cluster.nodes[1]
    finish = SnapshotWriter.finish

    def finish_badly(writer):
        stored = finish(writer)
        damage(node, stored.path)
        return stored

    segments = files(node, ".wal")
    damage(node, segments[0])
    with monkeypatch.context() as patch:
        patch.setattr(SnapshotWriter, "finish", finish_badly)
        read_log(client, node)
        cluster.run_for(5.0)
    assert files(node, ".wal") == segments
    assert len(events(node, "snapshot.taken")) == 2
    assert len(node.running.status().damaged_files) == 2
    run_until_healed(cluster, node)
    check_restart(cluster, node)


def test_healing_waits_for_free_space():
    cluster, client = filled()
    node = cluster.nodes[1]
    node.fs.flip_bit(files(node, ".wal")[-1], 8 * 1000)
    node.fs.capacity_bytes = 0
    read_log(client, node)
    cluster.run_for(15.0)
    assert node.running.status().damaged_files
    node.fs.capacity_bytes = None
    run_until_healed(cluster, node)
    check_restart(cluster, node)


def test_a_damaged_entry_that_is_not_applied_stops_the_node():
    """No snapshot of this node can replace it."""
    cluster, _ = filled()
    node = cluster.nodes[1]
    cluster.kill(1)
    cluster.restart(1)
    damage(node, files(node, ".wal")[1])
    cluster.run_for(1.0)
    assert isinstance(node.failure, WalDamaged)


@pytest.mark.long
@pytest.mark.parametrize("keep", [lambda piece: False, lambda piece: True, lambda piece: piece % 2 == 0])
def test_after_a_crash_at_any_point_of_the_healing_the_node_has_everything_or_refuses_to_start(keep):
    outcomes = []
    for change in count(1):
        cluster, client = filled(entries=12)
        node = cluster.nodes[1]
        state, vote = node.running.machine.digest(), node.storage.load_hard_state()
        segment = files(node, ".wal")[-1]
        node.fs.flip_bit(segment, 8 * 1000)
        node.fs.crash_at = node.fs.changes + change
        client.send(1, wire.GetLog(client.next_id(), 1, 1000))
        cluster.run_for(0.5)
        if node.failure is None:
            break
        cluster.crash(1, keep=keep)
        try:
            cluster.restart(1)
        except StorageError as error:
            outcomes.append(error.file)
            # Nothing else was lost: without the damage, it starts.
            cluster.kill(1)
            node.fs.flip_bit(segment, 8 * 1000)
            cluster.restart(1)
        else:
            outcomes.append("started")
        assert node.storage.load_hard_state() == vote
        cluster.settle()
        assert node.running.machine.digest() == state
    assert set(outcomes) == {segment, "started"}


def test_a_node_that_is_stopped_heals_first():
    cluster, client = filled()
    node = cluster.nodes[1]
    damage(node, files(node, ".wal")[0])
    read_log(client, node)
    node.running.begin_shutdown()
    cluster.run_until(lambda: node.running.shutdown_ready, 1.0)
    check_restart(cluster, node)


def test_a_node_that_cannot_heal_stops_all_the_same():
    cluster, client = filled()
    node = cluster.nodes[1]
    damage(node, files(node, ".wal")[0])
    node.fs.capacity_bytes = 0
    read_log(client, node)
    node.running.begin_shutdown()
    cluster.run_until(lambda: node.running.shutdown_ready, shutdown.HEALING_TIMEOUT + 1)


def test_damage_soon_after_a_scrub_gets_another_one():
    cluster, client = filled(entries=50, scrub_interval=86400.0)
    node = cluster.nodes[1]
    for damaged in (files(node, ".wal")[:1], files(node, ".wal")[1:4:2]):
        for path in damaged:
            damage(node, path)
        read_log(client, node)
        cluster.run_for(scrubbing.EXTRA_SCRUB_SECONDS / 2 + 1)
    assert len(events(node, "storage.healed")) == 3
    check_restart(cluster, node)


def test_a_reload_begins_a_scrub():
    """So an operator can make a node heal the damage that `raftctl log verify` has found."""
    cluster, _ = filled()
    node = cluster.nodes[1]
    damage(node, files(node, ".wal")[0])
    node.running.configure(SMALL_CACHE)
    cluster.run_for(1.0)
    assert events(node, "storage.healed")


def test_a_new_segment_counts_only_if_its_head_reads_back(monkeypatch):
    """It is about to be the only copy of the term and the vote."""
    cluster, client = filled()
    node = cluster.nodes[1]
    node.fs.flip_bit(files(node, ".wal")[-1], 8 * 1000)
    wrong, create = [bytes(512)], node.storage._create_part
    monkeypatch.setattr(node.storage, "_create_part", lambda path, data: create(path, wrong.pop() if wrong else data))
    read_log(client, node)
    run_until_healed(cluster, node)
    assert not wrong
    assert len(events(node, "storage.damaged")) == 1
    check_restart(cluster, node)


@pytest.mark.parametrize("fault", [Fault("list_directory", errno.EIO), Fault("open", errno.EMFILE, path="*.snap")])
def test_a_scrub_that_cannot_look_at_the_snapshots_finds_no_damage(fault):
    cluster, _ = filled(snapshot_entries=20)
    node = cluster.nodes[1]
    node.fs.faults.append(replace(fault))
    cluster.run_until(lambda: events(node, "storage.scrubbed"))
    assert not events(node, "storage.damaged")


def test_a_lack_of_file_descriptors_does_not_cost_a_snapshot():
    cluster, client = filled(snapshot_entries=20)
    node = cluster.nodes[1]
    node.fs.faults.append(Fault("open", errno.EMFILE, path="*.snap", skip=1))
    assert failed(client.ask(1, wire.ReadSnapshot(client.next_id()))).code is wire.ErrorCode.BUSY
    assert not events(node, "storage.damaged")


def test_a_large_write_between_two_steps_of_a_scrub_is_no_damage():
    """It ends far after where the file ended when the scrub began."""
    log = Wal.open("/wal", SimulatedFilesystem(0))

    def write(size):
        log.append([LogEntry(1, log.last_index + 1, b"x" * size)])
        log.sync()

    for _ in range(20):
        write(100_000)
    scrub = log.scrub(1)
    first = next(scrub)
    write(2 << 20)
    assert first + sum(scrub) >= 20 * 100_000
