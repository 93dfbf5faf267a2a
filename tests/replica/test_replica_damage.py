"""Files that are damaged while their node runs: it goes on, says so, and replaces what it can."""

import errno
from dataclasses import replace

import pytest

from raftnode.config.settings import NodeSettings
from raftnode.replica.snapshots import snapshot_transfer as transfers
from raftnode.wire import client as wire
from raftnode.wire.client import ErrorCode
from tests.replica.damage import damage, files, fill
from tests.support.filesystem import Fault
from tests.support.replicas import SETTINGS, Cluster, failed

SMALL: NodeSettings = replace(SETTINGS, snapshot_entries=20, snapshot_trailing=0)


def test_a_list_leaves_out_an_old_snapshot_that_is_damaged() -> None:
    """Nothing needs it, so it is removed. One event names the file, however often somebody asks."""
    cluster = Cluster(1, settings=SMALL)
    client = cluster.client()
    fill(cluster, client, 60)
    node = cluster.nodes[1]
    old, newest = files(node, ".snap")
    node.fs.flip_bit(old, 8 * 20)
    for _ in range(2):
        listed = client.ask(1, wire.ListSnapshots(client.next_id()))
        assert isinstance(listed, wire.SnapshotsResult)
        assert [found.file for found in listed.snapshots] == [newest.rpartition("/")[2]]
    assert failed(client.ask(1, wire.ReadSnapshot(client.next_id(), 40, 1))).code is ErrorCode.NOT_FOUND
    assert files(node, ".snap") == [newest]
    assert node.event_types().count("storage.damaged") == 1
    assert node.failure is None


def test_an_old_snapshot_that_is_damaged_is_one_event() -> None:
    """Also if a reader finds it, whose request then fails."""
    cluster = Cluster(1, settings=SMALL)
    client = cluster.client()
    fill(cluster, client, 60, bytes(500))
    node = cluster.nodes[1]
    old = client.ask(1, wire.ListSnapshots(client.next_id())).snapshots[-1]
    damage(node, next(file for file in files(node, ".snap") if file.endswith(old.file)))
    for code in (ErrorCode.REFUSED, ErrorCode.NOT_FOUND):
        assert failed(client.ask(1, wire.ReadSnapshot(client.next_id(), old.index, old.term))).code is code
    assert node.event_types().count("storage.damaged") == 1


@pytest.mark.parametrize("kind", [wire.GetLog, wire.GetLogDigest])
def test_a_reader_of_a_damaged_entry_is_told_so(kind) -> None:
    """The answer does not ask for a new member, because the node heals itself."""
    cluster = Cluster(1, settings=replace(SETTINGS, log_cache_bytes=1 << 12), segment_bytes=64 * 1024)
    client = cluster.client()
    fill(cluster, client, 60, bytes(3000))
    node = cluster.nodes[1]
    node.fs.flip_bit(files(node, ".wal")[0], 8 * 8000)
    answer = failed(client.ask(1, kind(client.next_id(), 1, 20)))
    assert (answer.code, "is damaged at byte" in answer.message) == (ErrorCode.REFUSED, True)
    assert "new member" not in answer.message
    assert "storage.damaged" in node.event_types()
    fill(cluster, client, 1)


@pytest.mark.parametrize("entries", [0, 1])
def test_a_damaged_snapshot_is_replaced_before_a_member_gets_it(monkeypatch: pytest.MonkeyPatch, entries: int) -> None:
    """With or without a new entry since; the member was away, and the log no longer has what it needs."""
    monkeypatch.setattr(transfers, "CHUNK_BYTES", 2000)
    cluster = Cluster(settings=SMALL)
    client = cluster.client()
    victim = cluster.followers(cluster.leader())[0]
    cluster.kill(victim)
    fill(cluster, client, 39 + entries, bytes(500))
    leader = cluster.nodes[cluster.leader()]
    damage(leader, files(leader, ".snap")[-1])
    cluster.restart(victim)
    cluster.settle()
    assert cluster.replica(victim).counters["peer_messages_refused"] == 0
    assert leader.event_types().count("storage.damaged") == 1
    assert cluster.replica(victim).node.last_applied == cluster.replica(cluster.leader()).node.last_applied


def test_a_backup_of_a_damaged_snapshot_waits_for_another_one() -> None:
    """The client asks again, as for everything that is busy."""
    cluster = Cluster(1, settings=SMALL)
    client = cluster.client()
    fill(cluster, client, 39, bytes(500))
    node = cluster.nodes[1]
    damage(node, files(node, ".snap")[-1])
    request = wire.ReadSnapshot(client.next_id())
    assert failed(client.ask(1, request)).code is ErrorCode.BUSY
    cluster.run_for(1.0)
    piece = client.ask(1, wire.ReadSnapshot(client.next_id()))
    assert isinstance(piece, wire.SnapshotPiece)
    assert piece.snapshot.index == cluster.replica(1).node.last_applied
    # It would also be right after a restart.
    cluster.crash(1)
    cluster.restart(1)
    cluster.run_for(5.0)
    assert node.failure is None


def test_a_snapshot_that_was_deleted_is_replaced() -> None:
    """An operator who needs room on the disk deletes it. The log no longer has what it covers."""
    cluster = Cluster(1, settings=SMALL)
    fill(cluster, cluster.client(), 39)
    node = cluster.nodes[1]
    cluster.replica(1).snapshots.replace_missing()
    assert "storage.damaged" not in node.event_types()
    for path in files(node, ".snap"):
        node.fs.remove(path)
    node.fs.faults.append(Fault("list_directory", errno.EIO))
    for _ in range(3):
        cluster.replica(1).snapshots.replace_missing()
    cluster.run_for(1.0)
    assert node.event_types().count("storage.damaged") == 1
    cluster.crash(1)
    cluster.restart(1)
    cluster.run_for(5.0)
    assert node.failure is None


def sending(monkeypatch: pytest.MonkeyPatch) -> tuple[Cluster, int, int]:
    """Return a cluster whose leader has sent a part of its snapshot to a member, and the numbers of both."""
    monkeypatch.setattr(transfers, "CHUNK_BYTES", 2000)
    cluster = Cluster(settings=SMALL)
    client = cluster.client()
    victim = cluster.followers(cluster.leader())[0]
    cluster.kill(victim)
    fill(cluster, client, 39, bytes(500))
    leader = cluster.leader()
    cluster.restart(victim)
    cluster.run_until(lambda: cluster.replica(leader).snapshots.sent_to(victim)[1] > 2000)
    return cluster, leader, victim


def test_a_snapshot_that_is_damaged_while_it_is_sent_is_replaced(monkeypatch: pytest.MonkeyPatch) -> None:
    """The member refuses it again and again, until the leader reads its file once more."""
    cluster, leader, victim = sending(monkeypatch)
    newest = files(cluster.nodes[leader], ".snap")[-1]
    cluster.nodes[leader].fs.flip_bit(newest, 8 * (len(cluster.nodes[leader].fs.contents(newest)) - 100))
    cluster.settle()
    assert cluster.nodes[leader].event_types().count("storage.damaged") == 1
    assert cluster.replica(victim).node.last_applied == cluster.replica(leader).node.last_applied


def test_a_snapshot_that_cannot_be_read_while_it_is_sent_is_replaced(monkeypatch: pytest.MonkeyPatch) -> None:
    """The disk fails in the middle of the file, which was whole: the leader goes on."""
    cluster, leader, victim = sending(monkeypatch)
    cluster.nodes[leader].fs.faults.append(Fault("pread", errno.EIO, path="*.snap"))
    cluster.settle()
    assert cluster.nodes[leader].failure is None
    assert cluster.replica(victim).node.last_applied == cluster.replica(leader).node.last_applied


def test_many_readers_of_a_snapshot_read_it_once() -> None:
    """Each would keep its own file open."""
    cluster = Cluster(1, settings=SMALL)
    client = cluster.client()
    fill(cluster, client, 39, bytes(500))
    requests = [client.send(1, wire.ReadSnapshot(client.next_id())) for _ in range(100)]
    cluster.run_for(1.0)
    assert all(isinstance(client.answer(request), wire.SnapshotPiece) for request in requests)
    assert len(cluster.replica(1).requests.snapshots._unread) == 0
