"""A restarted node has everything that it knew to be committed, and refuses a log that has lost its end."""

import errno
import itertools

import pytest

from raftnode.replica.durability import WATERMARK_SECONDS
from raftnode.storage.wal import WalDamaged
from raftnode.wire import client as wire
from raftnode.wire.client import Consistency
from raftnode.wire.kv import Get, encode
from tests.support.filesystem import Fault
from tests.support.replicas import DATA, Client, Cluster, change, local_value, promote, put, remove, value_of

KEYS = 30
WAL = f"{DATA}/wal"


def local_get(client: Client, key: bytes) -> wire.Read:
    return wire.Read(client.next_id(), encode(Get(key)), Consistency.LOCAL)


def written(cluster: Cluster, seconds: float = 0.0) -> int:
    """Write KEYS keys, let `seconds` pass, and stop all nodes at once. Return a follower."""
    leader = cluster.leader()
    client = cluster.client()
    for number in range(KEYS):
        assert isinstance(client.ask(leader, put(client, b"k%d" % number)), wire.Written)
    cluster.run_for(seconds)
    survivor = cluster.followers(leader)[0]
    for node in (1, 2, 3):
        cluster.kill(node)
    return survivor


@pytest.mark.parametrize("power", [True, False], ids=["kill", "power loss"])
def test_a_lone_survivor_applies_what_it_knew_to_be_committed(power: bool) -> None:
    """Without a leader: it can only have been committed (§5.4.3). A second is enough for it to know on its disk."""
    cluster = Cluster()
    survivor = written(cluster, WATERMARK_SECONDS + 0.2)
    if not power:
        cluster.crash(survivor, keep=lambda piece: True)
    cluster.restart(survivor)
    client = cluster.client()
    answer = client.ask(survivor, local_get(client, b"k%d" % (KEYS - 1)))
    assert value_of(answer) == b"v"
    taken = client.ask(survivor, wire.TriggerSnapshot(client.next_id()))
    assert isinstance(taken, wire.SnapshotTaken)
    assert taken.snapshot.index == cluster.replica(survivor).node.last_log_index
    assert cluster.replica(survivor).node.leader_id is None


def test_without_the_second_the_last_batch_says_what_is_committed() -> None:
    """All but the last write at most is there."""
    cluster = Cluster()
    survivor = written(cluster)
    cluster.crash(survivor, keep=lambda piece: False)
    cluster.restart(survivor)
    cluster.run_for(0.01)
    assert [local_value(cluster, survivor, b"k%d" % number) for number in range(KEYS - 2)] == [b"v"] * (KEYS - 2)


def test_local_requests_wait_until_a_restarted_node_is_complete() -> None:
    """The first answer after a start already has everything, however long applying it takes."""
    cluster = Cluster()
    survivor = written(cluster, WATERMARK_SECONDS + 0.2)
    cluster.restart(survivor)
    replica, client = cluster.replica(survivor), cluster.client()
    assert replica.node.last_applied == 0
    assert replica.node.commit_index >= KEYS
    asked = [client.send(survivor, local_get(client, b"k%d" % (KEYS - 1)))]
    asked.append(client.send(survivor, wire.TriggerSnapshot(client.next_id())))
    cluster.run_until(lambda: all(client.answer(at) for at in asked))
    assert value_of(client.answer(asked[0])) == b"v"
    taken = client.answer(asked[1])
    assert isinstance(taken, wire.SnapshotTaken)
    assert taken.snapshot.index == replica.node.commit_index


def test_a_local_read_says_what_it_may_lack() -> None:
    """Where nothing says that the end of the log is committed; with a leader there is nothing to say."""
    cluster = Cluster()
    leader = cluster.leader()
    client = cluster.client()
    answer = client.ask(leader, local_get(client, b"k"))
    assert isinstance(answer, wire.ReadResult)
    assert answer.unapplied == 0
    cluster.kill(cluster.followers(leader)[0])
    cluster.kill(cluster.followers(leader)[0])
    client.send(leader, put(client, b"k"))
    cluster.run_for(0.1)
    cluster.kill(leader)
    cluster.restart(leader)
    answer = client.ask(leader, local_get(client, b"k"))
    assert isinstance(answer, wire.ReadResult)
    assert answer.unapplied == cluster.replica(leader).node.last_log_index - answer.applied_index > 0


def test_an_idle_node_writes_nothing() -> None:
    """The watermark is written while the log or the commit index moves, and at most once a second."""
    cluster = Cluster()
    cluster.leader()
    cluster.run_for(3.0)
    before = {node.id: node.fs.changes for node in cluster.nodes.values()}
    cluster.run_for(10.0)
    assert {node.id: node.fs.changes for node in cluster.nodes.values()} == before


def test_a_log_that_lost_its_end_is_refused() -> None:
    """Cut between two writes, where nothing in it looks torn."""
    cluster = Cluster()
    survivor = written(cluster, WATERMARK_SECONDS + 0.2)
    segment = f"{WAL}/segment-000000000001.wal"
    whole = cluster.nodes[survivor].fs.contents(segment)
    for part in (1.1, 2, 3):
        cluster.nodes[survivor].fs.put(segment, whole[: int(len(whole) / part)])
        with pytest.raises(WalDamaged, match="its end is lost"):
            cluster.restart(survivor)
        cluster.kill(survivor)


def test_an_old_log_beside_a_newer_snapshot_is_refused() -> None:
    """The whole directory wal/ was replaced by an earlier copy: only the snapshot knows."""
    cluster = Cluster()
    leader = cluster.leader()
    client = cluster.client()
    fs = cluster.nodes[leader].fs
    client.ask(leader, put(client, b"early"))
    cluster.run_for(WATERMARK_SECONDS + 0.2)
    copy = {path: fs.contents(path) for path in fs.files() if path.startswith(WAL)}
    for number in range(KEYS):
        client.ask(leader, put(client, b"k%d" % number))
    assert isinstance(client.ask(leader, wire.TriggerSnapshot(client.next_id())), wire.SnapshotTaken)
    cluster.kill(leader)
    for path, data in copy.items():
        cluster.nodes[leader].fs.put(path, data)
    with pytest.raises(WalDamaged, match="this node has taken a snapshot of entry"):
        cluster.restart(leader)


def test_a_snapshot_of_entries_that_found_no_room_does_not_accuse_the_log() -> None:
    """The others have committed them, so they are applied here; then the power goes before the log has room."""
    cluster = Cluster()
    leader = cluster.leader()
    client = cluster.client()
    cluster.settle()
    full = cluster.followers(leader)[0]
    cluster.nodes[full].fs.faults.append(Fault("pwrite", errno.ENOSPC, path="*/wal/segment-*", count=1000))
    for number in range(KEYS):
        client.ask(leader, put(client, b"k%d" % number))
    cluster.run_until(lambda: local_value(cluster, full, b"k0") == b"v")
    assert cluster.replica(full).durability.full
    assert isinstance(client.ask(full, wire.TriggerSnapshot(client.next_id())), wire.SnapshotTaken)
    cluster.crash(full, keep=lambda piece: False)
    cluster.restart(full)
    cluster.settle()
    assert local_value(cluster, full, b"k%d" % (KEYS - 1)) == b"v"


def member_events(cluster: Cluster, node: int) -> list[wire.EventRecord]:
    return cluster.replica(node).events.after("", "member.[acpr][dhre]*")[0]


@pytest.mark.parametrize("seconds", [0.0, WATERMARK_SECONDS + 0.2], ids=["at once", "with the watermark"])
def test_a_restart_reports_no_old_change_of_the_members_as_new(seconds: float) -> None:
    """The log is applied again, and each change stays the one event that it was, with its time."""
    cluster = Cluster()
    leader, client = cluster.leader(), cluster.client()
    cluster.take_in(client, leader, 4)
    assert isinstance(client.ask(leader, change(client, promote(4))), wire.MembersChanged)
    cluster.kill(4)
    assert isinstance(client.ask(leader, change(client, remove(4))), wire.MembersChanged)
    follower = cluster.followers(leader)[0]
    cluster.run_until(lambda: len(member_events(cluster, follower)) == 3)
    cluster.run_for(seconds)
    before = {node: member_events(cluster, node) for node in (leader, follower)}
    assert [event.type for event in before[leader]] == ["member.added", "member.promoted", "member.removed"]
    for _ in range(2):
        for node in before:
            cluster.kill(node)
            cluster.restart(node)
        cluster.settle()
        assert {node: member_events(cluster, node) for node in before} == before


def test_the_start_names_the_newest_snapshot_also_if_the_log_reaches_further_back() -> None:
    cluster = Cluster()
    leader, client = cluster.leader(), cluster.client()
    taken = client.ask(leader, wire.TriggerSnapshot(client.next_id()))
    cluster.kill(leader)
    cluster.restart(leader)
    assert cluster.replica(leader).node.log_snapshot_index == 0
    started = cluster.replica(leader).events.after("", "node.started")[0][-1]
    assert started.data["snapshot_index"] == taken.snapshot.index > 0


def test_the_log_of_0_1_0_is_applied_without_events_of_its_changes() -> None:
    """It says neither what was committed nor what was reported: nothing in it is new."""
    cluster = Cluster()
    leader, client = cluster.leader(), cluster.client()
    cluster.take_in(client, leader, 4)
    follower = cluster.followers(leader)[0]
    cluster.kill(follower)
    fs = cluster.nodes[follower].fs
    for path in fs.files():
        if "/events/" in path or path.endswith("high-watermark"):
            fs.remove(path)
    cluster.restart(follower)
    assert cluster.replica(follower).node.commit_index < cluster.replica(follower).node.last_log_index
    cluster.settle()
    assert member_events(cluster, follower) == []
    assert cluster.nodes[follower].event_types()[0] == "node.started"


def test_a_lone_voter_leads_at_once() -> None:
    """Nobody else could lead: to wait for an election timeout would only make its clients wait."""
    cluster = Cluster(voters=1)
    cluster.run_until(lambda: cluster.leading() == 1, timeout=0.1)
    cluster.kill(1)
    cluster.restart(1)
    cluster.run_until(lambda: cluster.leading() == 1, timeout=0.1)


def test_a_turn_that_applies_a_long_log_ends_in_time_for_new_connections(monkeypatch: pytest.MonkeyPatch) -> None:
    """A busy machine needed seconds for one turn, and the others gave up their connections to the restarted node."""
    monkeypatch.setattr("raftnode.replica.replica.READY_BYTES_MAX", 200)
    monkeypatch.setattr("raftnode.replica.replica.APPLIED_AT_ONCE", 2)
    cluster = Cluster(1)
    client = cluster.client()
    for number in range(KEYS):
        client.ask(cluster.leader(), put(client, b"k%d" % number))
    cluster.kill(1)
    cluster.restart(1)
    replica = cluster.replica(1)
    # Each look at the clock takes as long as the whole turn may.
    moments = itertools.count(replica.clock(), 0.2)
    replica._stall_detector._clock = lambda: next(moments)
    replica.turn()
    assert 0 < replica.node.last_applied < KEYS / 2
