"""A full disk: nothing is promised that is not durable, reads go on, and so does everything when there is room."""

import errno
from dataclasses import replace

from raftnode.core.types import NodeRole
from raftnode.wire.client import (
    Consistency,
    ErrorCode,
    GetStatus,
    SnapshotTaken,
    StatusResult,
    TriggerSnapshot,
    Written,
)
from tests.support.filesystem import Fault
from tests.support.full_disk import fill, make_room
from tests.support.replicas import SETTINGS, Cluster, failed, get, local_value, put, value_of


def test_a_leader_without_room_refuses_writes_and_serves_reads() -> None:
    """The write that finds the disk full may still be committed by the others; the next one is refused at once."""
    cluster = Cluster()
    client = cluster.client()
    leader = cluster.leader()
    assert isinstance(client.ask(leader, put(client, b"before")), Written)
    fill(cluster, leader)
    client.ask(leader, put(client, b"unlucky", b"x" * 1000))
    answer = failed(client.ask(leader, put(client, b"refused")))
    assert (answer.code, answer.outcome) == (ErrorCode.NO_SPACE, "not_done")
    assert cluster.replica(leader).status().storage_state == "full"
    assert client.ask(leader, get(client, b"before")) is not None
    assert "storage.full" in cluster.nodes[leader].event_types()


def test_a_leader_hands_over_as_soon_as_its_disk_is_full() -> None:
    """No election timeout passes: the write that found no room leaves with the leadership."""
    cluster = Cluster()
    client = cluster.client()
    old = cluster.leader()
    fill(cluster, old)
    client.send(old, put(client, b"unlucky", b"x" * 1000))
    seconds = SETTINGS.election_timeout_min / 2
    cluster.run_until(lambda: cluster.leading(but=[old]) is not None, seconds, "another leader")
    leader = cluster.leader(but=[old])
    assert isinstance(client.ask(leader, put(client, b"after")), Written)
    assert local_value(cluster, leader, b"unlucky") == b"x" * 1000
    (begun,) = cluster.replica(old).events.after("", "transfer.begun")[0]
    assert begun.data["by"] == "disk"
    assert "No space left on device" in str(begun.data["reason"])


def test_the_next_leader_allows_for_a_member_that_has_no_room_for_its_term() -> None:
    """Such a member must not answer, so the leader cannot tell it from one that hangs."""
    cluster = Cluster()
    client, old = cluster.client(), cluster.leader()
    fill(cluster, old)
    client.send(old, put(client, b"unlucky", b"x" * 1000))
    cluster.run_for(3 * SETTINGS.election_timeout_max)
    (impaired,) = cluster.replica(cluster.leader(but=[old])).events.after("", "member.impaired")[0]
    assert "its disk may be full" in str(impaired.data["reason"])


def test_a_leader_without_room_goes_on_if_no_other_voter_has_any() -> None:
    """It serves reads. The first one that has room takes over."""
    cluster = Cluster()
    client = cluster.client()
    old = cluster.leader()
    others = cluster.followers(old)
    for node in (*others, old):
        fill(cluster, node, room=0)
    client.send(old, put(client, b"unlucky", b"x" * 1000))
    cluster.run_for(SETTINGS.election_timeout_min / 2)
    assert cluster.leading() == old
    assert "transfer.begun" not in cluster.nodes[old].event_types()


def test_another_node_leads_when_the_leaders_disk_stays_full() -> None:
    """Writes go on elsewhere; the full node follows again when it has room."""
    cluster = Cluster()
    client = cluster.client()
    old = cluster.leader()
    fill(cluster, old)
    client.ask(old, put(client, b"unlucky", b"x" * 1000))
    cluster.run_until(
        lambda: any(n != old and cluster.replica(n).node.role is NodeRole.LEADER for n in cluster.nodes),
        what="another leader",
    )
    leader = cluster.leader()
    assert isinstance(client.ask(leader, put(client, b"after")), Written)
    make_room(cluster, old)
    cluster.settle()
    assert local_value(cluster, old, b"after") == b"v"
    assert local_value(cluster, old, b"unlucky") is not None
    assert cluster.replica(old).status().storage_state == "ok"


def test_a_follower_without_room_acknowledges_nothing_and_catches_up_later() -> None:
    """The others commit without it. Each of its answers is held against its disk as it leaves."""
    cluster = Cluster()
    client = cluster.client()
    leader = cluster.leader()
    full, _ = cluster.followers(leader)
    fill(cluster, full)
    for number in range(20):
        assert isinstance(client.ask(leader, put(client, b"k%d" % number, b"x" * 200)), Written)
    assert cluster.replica(full).status().storage_state == "full"
    stable = cluster.replica(full).node.status().stable_index
    assert cluster.replica(leader).node.match_index_for(full) == stable
    make_room(cluster, full)
    cluster.settle()
    assert local_value(cluster, full, b"k19") == b"x" * 200
    assert cluster.nodes[full].event_types().count("storage.recovered") == 1


def test_a_follower_without_room_keeps_no_more_in_memory() -> None:
    """What it cannot write it does not take: its log stays where it was."""
    cluster = Cluster()
    client = cluster.client()
    leader = cluster.leader()
    full, _ = cluster.followers(leader)
    fill(cluster, full)
    client.ask(leader, put(client, b"first", b"x" * 1000))
    cluster.run_for(0.2)
    last = cluster.replica(full).node.last_log_index
    for number in range(20):
        client.ask(leader, put(client, b"k%d" % number))
    assert cluster.replica(full).node.last_log_index == last
    assert cluster.replica(full).node.leader_id == leader


def test_a_node_without_room_neither_votes_nor_campaigns() -> None:
    """A vote that is not durable could be given twice."""
    cluster = Cluster()
    client = cluster.client()
    leader = cluster.leader()
    full, other = cluster.followers(leader)
    fill(cluster, full, room=10)
    client.ask(leader, put(client, b"first", b"x" * 1000))
    cluster.run_for(0.2)
    cluster.kill(leader)
    cluster.run_for(10.0)
    assert cluster.replica(full).node.role is not NodeRole.LEADER
    assert cluster.replica(other).node.role is not NodeRole.LEADER
    make_room(cluster, full)
    cluster.run_until(lambda: cluster.leading() is not None, what="a leader, now that both can vote")


def test_nothing_acknowledged_is_lost_when_full_nodes_lose_power() -> None:
    """All disks fill up under writes, all lose power, and there is room again."""
    cluster = Cluster()
    client = cluster.client()
    leader = cluster.leader()
    for node in cluster.nodes:
        fill(cluster, node, room=2000)
    acknowledged = []
    for number in range(30):
        answer = client.ask(leader, put(client, b"k%d" % number, b"x" * 150))
        if isinstance(answer, Written):
            acknowledged.append(number)
        else:
            break
    assert 0 < len(acknowledged) < 30
    for node in list(cluster.nodes):
        cluster.crash(node)
        make_room(cluster, node)
    for node in list(cluster.nodes):
        cluster.restart(node)
    cluster.settle()
    for node in cluster.nodes:
        for number in acknowledged:
            assert local_value(cluster, node, b"k%d" % number) == b"x" * 150


def test_a_snapshot_without_room_fails_and_leaves_the_node_as_it_is() -> None:
    """Whoever asked is told; the node goes on, and the snapshot is taken when there is room."""
    cluster = Cluster()
    client = cluster.client()
    leader = cluster.leader()
    for number in range(50):
        client.ask(leader, put(client, b"k%d" % number, b"x" * 200))
    cluster.settle()
    fill(cluster, leader, room=500)
    answer = failed(client.ask(leader, TriggerSnapshot(client.next_id())))
    assert answer.code is ErrorCode.NO_SPACE
    assert cluster.replica(leader).snapshots.newest is None
    assert parts(cluster, leader) == []
    assert "snapshot.failed" in cluster.nodes[leader].event_types()
    make_room(cluster, leader)
    assert isinstance(client.ask(leader, TriggerSnapshot(client.next_id())), SnapshotTaken)
    assert isinstance(client.ask(leader, put(client, b"on")), Written)


def test_a_snapshot_that_found_no_room_is_not_tried_again_at_once() -> None:
    """The next try comes after ten seconds: to write half a snapshot in every turn would help nobody."""
    cluster = Cluster(1, settings=replace(SETTINGS, snapshot_bytes=5000))
    client = cluster.client()
    leader = cluster.leader()
    fill(cluster, leader, room=7000)
    for number in range(10):
        assert isinstance(client.ask(leader, put(client, b"k%d" % number, b"x" * 500)), Written)
    events = cluster.nodes[leader].event_types
    cluster.run_until(lambda: "snapshot.failed" in events())
    cluster.run_for(9.0)
    assert events().count("snapshot.failed") == 1
    make_room(cluster, leader)
    cluster.run_for(1.5)
    assert "snapshot.taken" in events()


def test_the_status_has_a_failed_snapshot_until_one_succeeds() -> None:
    """Also after a restart. The node tries again, although only an operator had asked for the snapshot."""
    cluster = Cluster(1)
    client, leader = cluster.client(), cluster.leader()
    assert isinstance(client.ask(leader, put(client, b"k", b"x" * 50_000)), Written)
    fill(cluster, leader, room=20_000)
    assert not isinstance(client.ask(leader, TriggerSnapshot(client.next_id())), SnapshotTaken)
    node = cluster.nodes[leader]
    assert node.running.status().snapshot_failure
    cluster.kill(leader)
    cluster.restart(leader)
    assert node.running.status().snapshot_failure
    make_room(cluster, leader)
    cluster.run_for(11.0)
    assert node.running.status().snapshot_index
    assert not node.running.status().snapshot_failure


def test_a_full_disk_is_told_once() -> None:
    """Each try to write finds it full again; an operator hears of it when it begins and when it ends."""
    cluster = Cluster()
    client = cluster.client()
    leader = cluster.leader()
    full, _ = cluster.followers(leader)
    fill(cluster, full)
    client.ask(leader, put(client, b"unlucky", b"x" * 1000))
    cluster.run_for(5.0)
    assert cluster.nodes[full].event_types().count("storage.full") == 1


def test_a_full_disk_is_told_before_a_write_fails() -> None:
    """The log has room of its own for the next entries, and the leader counts the node as full already."""
    cluster = Cluster(room_bytes=1 << 16)
    client = cluster.client()
    leader = cluster.leader()
    client.ask(leader, put(client, b"k"))
    full, _ = cluster.followers(leader)
    fill(cluster, full, room=0)
    cluster.run_for(3.0)
    make_room(cluster, full)
    cluster.run_for(3.0)
    told = [event for event in cluster.nodes[full].event_types() if event.startswith("storage.")]
    assert told == ["storage.full", "storage.recovered"]


def test_a_disk_that_takes_one_short_record_is_still_full() -> None:
    """The next entry may not fit, so the node has not recovered."""
    cluster = Cluster()
    client, leader = cluster.client(), cluster.leader()
    full, _ = cluster.followers(leader)
    cluster.settle()
    fill(cluster, full, room=0)
    client.ask(leader, put(client, b"k"))
    cluster.run_until(lambda: cluster.replica(full).durability.full)
    fill(cluster, full, room=3000)
    cluster.run_for(3.0)
    assert not cluster.replica(full).durability.full
    assert "storage.recovered" not in cluster.nodes[full].event_types()
    make_room(cluster, full)
    cluster.run_until(lambda: "storage.recovered" in cluster.nodes[full].event_types())


def test_a_node_without_room_ignores_a_snapshot() -> None:
    """There is nothing wrong with it, so it is not refused: it is taken when there is room."""
    cluster = Cluster(settings=replace(SETTINGS, snapshot_trailing=0))
    client = cluster.client()
    leader = cluster.leader()
    full, _ = cluster.followers(leader)
    fill(cluster, full)
    client.ask(leader, put(client, b"unlucky", b"x" * 1000))
    cluster.run_until(lambda: cluster.replica(full).durability.full)
    for number in range(10):
        client.ask(leader, put(client, b"k%d" % number))
    assert isinstance(client.ask(leader, TriggerSnapshot(client.next_id())), SnapshotTaken)
    cluster.run_until(lambda: "snapshot.sending" in cluster.nodes[leader].event_types())
    cluster.run_for(3.0)
    assert "peer.refused" not in cluster.nodes[full].event_types()
    make_room(cluster, full)
    cluster.settle()
    assert local_value(cluster, full, b"k9") == b"v"


def test_a_snapshot_is_not_told_as_installed_before_the_log_is_cut_durably() -> None:
    """There was room for the snapshot, and none for the log. The answer is held against the disk as it leaves."""
    cluster = Cluster(settings=replace(SETTINGS, snapshot_trailing=0))
    client = cluster.client()
    leader = cluster.leader()
    behind, _ = cluster.followers(leader)
    cluster.settle()
    cluster.kill(behind)
    for number in range(10):
        client.ask(leader, put(client, b"k%d" % number))
    assert isinstance(client.ask(leader, TriggerSnapshot(client.next_id())), SnapshotTaken)
    cluster.restart(behind)
    cluster.nodes[behind].fs.faults.append(Fault("pwrite", errno.ENOSPC, path="*/wal/segment-*", count=3))
    cluster.run_until(lambda: "snapshot.installed" in cluster.nodes[behind].event_types())
    assert cluster.replica(behind).durability.full
    assert "snapshot.sent" not in cluster.nodes[leader].event_types()
    cluster.settle()
    assert local_value(cluster, behind, b"k9") == b"v"


def test_a_lone_voter_without_room_for_its_term_tells_nobody_of_it() -> None:
    """It elects itself, and its learner hears of the new term when that is durable: again held against the disk."""
    cluster = Cluster(1)
    client = cluster.client()
    leader = cluster.leader()
    cluster.take_in(client, leader, 2)
    cluster.kill(1)
    cluster.restart(1)
    fill(cluster, 1, room=0)
    cluster.run_until(lambda: cluster.replica(1).node.role is NodeRole.LEADER)
    cluster.run_for(1.0)
    assert cluster.replica(2).node.current_term < cluster.replica(1).node.current_term
    make_room(cluster, 1)
    cluster.settle()
    assert cluster.replica(2).node.current_term == cluster.replica(1).node.current_term


def test_a_killed_node_starts_without_any_room_and_serves_reads() -> None:
    """It ended because its start could not be counted. With room again, it takes part again."""
    cluster = Cluster()
    client, leader = cluster.client(), cluster.leader()
    client.ask(leader, put(client, b"k"))
    cluster.settle()
    cluster.run_for(2.0)
    node, _ = cluster.followers(leader)
    cluster.kill(node)
    fill(cluster, node, room=0)
    cluster.restart(node)
    cluster.run_for(3.0)
    assert value_of(client.ask(node, get(client, b"k", Consistency.LOCAL))) == b"v"
    make_room(cluster, node)
    client.ask(leader, put(client, b"later"))
    cluster.run_until(lambda: local_value(cluster, node, b"later") == b"v")


def test_status_is_answered_by_a_node_without_room() -> None:
    """The operator sees which node it is."""
    cluster = Cluster()
    client = cluster.client()
    leader = cluster.leader()
    fill(cluster, leader)
    client.ask(leader, put(client, b"unlucky", b"x" * 1000))
    answer = client.ask(leader, GetStatus(client.next_id()))
    assert isinstance(answer, StatusResult)
    assert answer.status.storage_state == "full"


def parts(cluster: Cluster, node: int) -> list[str]:
    """Return the snapshots of a node that were begun and not finished."""
    return [path for path in cluster.nodes[node].fs.files() if path.endswith(".part")]


def test_a_snapshot_that_finds_no_room_for_its_beginning_leaves_nothing_behind() -> None:
    """It is tried again and again: whatever a try left would stay until the node is restarted."""
    cluster = Cluster()
    client = cluster.client()
    leader = cluster.leader()
    assert isinstance(client.ask(leader, put(client, b"k")), Written)
    fill(cluster, leader, room=0)
    for _ in range(3):
        assert failed(client.ask(leader, TriggerSnapshot(client.next_id()))).code is ErrorCode.NO_SPACE
    assert parts(cluster, leader) == []


def test_a_received_snapshot_that_finds_no_room_leaves_nothing_behind() -> None:
    """What arrived of it is begun again, so it may not hold the room that the next try needs."""
    cluster = Cluster()
    client = cluster.client()
    leader = cluster.leader()
    behind, _ = cluster.followers(leader)
    cluster.settle()
    cluster.kill(behind)
    for number in range(40):
        client.ask(leader, put(client, b"k%d" % number, b"x" * 1000))
    assert isinstance(client.ask(leader, TriggerSnapshot(client.next_id())), SnapshotTaken)
    cluster.restart(behind)
    fill(cluster, behind, room=10_000)
    cluster.run_for(5.0)
    assert parts(cluster, behind) == []
    make_room(cluster, behind)
    cluster.settle()
    assert local_value(cluster, behind, b"k39") == b"x" * 1000
