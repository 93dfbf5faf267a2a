"""A member that lacks compacted entries gets them from the archive, unless a snapshot is the better choice."""

from dataclasses import replace

import pytest

from raftnode.replica.snapshots import catch_up
from raftnode.storage.inspect import DataDirReader
from raftnode.storage.wal_open import segment_path
from raftnode.wire import client as wire
from raftnode.wire.kv import PutExpiring, encode
from tests.support.replicas import DATA, SETTINGS, Cluster, change, local_value, put, remove

VALUE = b"v" * 500


class Trio:
    """Three voters with a past, of which one stays behind."""

    def __init__(self, seed=0):
        self.cluster = Cluster(3, seed=seed, settings=replace(SETTINGS, snapshot_retain=3600.0), segment_bytes=4096)
        self.client = self.cluster.client()
        self.behind = self.cluster.followers(self.cluster.leader())[0]
        self.write(3)
        self.cluster.settle()

    @property
    def leader(self):
        return self.cluster.leader(but=[self.behind])

    @property
    def others(self):
        return [node for node in (1, 2, 3) if node != self.behind]

    def write(self, count, keys=1):
        for number in range(count):
            request = put(self.client, b"k%d" % (number % keys), VALUE)
            assert isinstance(self.client.ask(self.leader, request), wire.Written)

    def go_on_without_it(self, count=60, keys=1):
        self.cluster.kill(self.behind)
        self.write(count, keys)
        self.compact()

    def compact(self):
        self.cluster.run_for(0.5)
        for node in self.others:
            self.client.ask(node, wire.TriggerSnapshot(self.client.next_id()))
        self.cluster.run_for(1.5)

    def gets_a_snapshot(self):
        """Let the member return, and check that it catches up."""
        if self.cluster.nodes[self.behind].replica is None:
            self.cluster.restart(self.behind)
        self.cluster.settle()
        assert local_value(self.cluster, self.behind, b"k0") == VALUE
        has_snapshot = "snapshot.installed" in self.cluster.nodes[self.behind].event_types()
        assert has_snapshot == (self.cluster.replica(self.behind).status().past_index > 0)
        return has_snapshot


@pytest.mark.parametrize("others_restart", [False, True])
def test_a_returning_member_keeps_its_past(others_restart):
    trio = Trio()
    trio.go_on_without_it()
    for node in trio.others if others_restart else ():
        trio.cluster.kill(node)
        trio.cluster.restart(node)
    assert trio.cluster.replica(trio.leader).node.log_snapshot_index > 50
    assert not trio.gets_a_snapshot()


def test_a_new_member_gets_a_snapshot():
    trio = Trio()
    trio.write(20)
    trio.compact()
    trio.cluster.take_in(trio.client, trio.leader, 4)
    assert "snapshot.installed" in trio.cluster.nodes[4].event_types()


@pytest.mark.parametrize(
    ("limit", "keys", "expected"), [(10_000, 1, True), (50_000, 1, False), (10_000, 100, False)], ids=str
)
def test_a_member_gets_a_snapshot_if_it_lacks_more_than_the_limit_and_the_snapshot(limit, keys, expected, monkeypatch):
    monkeypatch.setattr(catch_up, "LACKING_BYTES_MAX", limit)
    trio = Trio()
    trio.write(keys, keys)
    trio.cluster.settle()
    trio.go_on_without_it()
    assert trio.gets_a_snapshot() == expected


def test_a_member_that_lacks_more_than_the_archive_has_gets_a_snapshot():
    trio = Trio()
    trio.go_on_without_it()
    for node in trio.others:
        assert any(trio.cluster.nodes[node].storage.discard_archive(20) for _ in range(10))
    assert trio.gets_a_snapshot()


def test_a_member_gets_a_snapshot_instead_of_damaged_entries():
    trio = Trio()
    trio.go_on_without_it()
    trio.cluster.nodes[trio.leader].fs.flip_bit(segment_path(f"{DATA}/wal", 3), 8 * 900)
    assert trio.gets_a_snapshot()


def test_a_member_with_a_full_disk_gets_no_entries_until_it_has_space():
    trio = Trio()
    trio.go_on_without_it()
    sender = trio.cluster.replica(trio.leader)._catch_up
    send, sent = sender._send, []
    sender._send = lambda peer, request: sent.extend(request.entries) or send(peer, request)
    trio.cluster.restart(trio.behind)
    fs = trio.cluster.nodes[trio.behind].fs
    fs.capacity_bytes = 1 << 40
    fs.capacity_bytes -= fs.room_bytes()
    trio.cluster.run_for(2)
    assert not sent

    fs.capacity_bytes = 1 << 40
    assert not trio.gets_a_snapshot()
    assert sent


def test_an_older_member_gets_the_archive_only_up_to_a_level_that_it_lacks():
    """The leader refuses to connect to such a member. The test lifts that guard to reach the one behind it."""
    trio = Trio()
    cluster, client = trio.cluster, trio.client
    cluster.kill(trio.behind)
    trio.write(10)
    lock = wire.Write(client.next_id(), 0, 1, 0, encode(PutExpiring(b"lock", b"", 600_000)))
    assert isinstance(client.ask(trio.leader, lock), wire.Written)
    trio.write(20)
    trio.compact()
    (level_index,) = cluster.levels
    assert cluster.nodes[trio.leader].storage.archive.has(level_index)

    cluster.replica(trio.leader).admission.level = cluster.nodes[trio.behind].level = 1
    cluster.restart(trio.behind)
    cluster.run_for(0.5)
    assert cluster.replica(trio.behind).node.last_log_index == level_index - 1


@pytest.mark.parametrize("is_running", [False, True])
def test_a_removed_member_gets_no_more_of_the_archive(is_running, monkeypatch):
    monkeypatch.setattr(catch_up, "ENTRIES_AT_ONCE", 1)
    monkeypatch.setattr(catch_up, "WINDOW_REQUESTS", 1)
    trio = Trio()
    trio.go_on_without_it()
    cluster, leader = trio.cluster, trio.leader
    sender = cluster.replica(leader)._catch_up
    send, sent = sender._send, []
    sender._send = lambda peer, request: sent.append(request) or send(peer, request)
    cluster.restart(trio.behind)
    cluster.run_until(lambda: sent and sent[-1].entries)
    if not is_running:
        cluster.kill(trio.behind)
    assert isinstance(trio.client.ask(leader, change(trio.client, remove(trio.behind))), wire.MembersChanged)
    assert sent[-1].prev_log_index + 1 < cluster.nodes[leader].storage.archive.end.index

    sent.clear()
    cluster.run_for(2)
    assert not sent
    assert "snapshot.sending" not in cluster.nodes[leader].event_types()


def test_a_deposed_leader_loses_its_long_tail_and_keeps_its_past():
    trio = Trio()
    trio.behind = old = trio.cluster.leader()
    for node in trio.others:
        trio.cluster.kill(node)
    for _ in range(40):
        trio.client.send(old, put(trio.client, b"lost"))
    trio.cluster.run_for(0.5)
    assert trio.cluster.replica(old).node.last_log_index > 40
    trio.cluster.kill(old)
    for node in trio.others:
        trio.cluster.restart(node)
    trio.write(60)
    trio.compact()
    assert not trio.gets_a_snapshot()
    assert local_value(trio.cluster, old, b"lost") is None


def test_a_deposed_leader_whose_tail_filled_segments_restarts_after_its_next_snapshot():
    trio = Trio()
    cluster = trio.cluster
    trio.behind = old = cluster.leader()
    for node in trio.others:
        cluster.kill(node)
    for _ in range(300):
        trio.client.send(old, put(trio.client, b"lost"))
    cluster.run_for(0.5)
    cluster.kill(old)
    for node in trio.others:
        cluster.nodes[node].settings = SETTINGS
        cluster.restart(node)
    trio.write(10)
    trio.compact()
    assert trio.gets_a_snapshot()
    trio.write(30)
    cluster.settle()
    trio.client.ask(old, wire.TriggerSnapshot(trio.client.next_id()))
    cluster.run_for(1.5)
    cluster.kill(old)

    with DataDirReader(DATA, cluster.nodes[old].fs) as reader:
        found = reader.verify()
    assert (found.damage, found.past_damage) == ([], [])
    cluster.restart(old)
    assert cluster.nodes[old].storage.archive.first_index == found.first_index < 20
    cluster.settle()


@pytest.mark.long
@pytest.mark.parametrize("seed", range(5))
def test_lost_requests_are_sent_again_while_the_archive_grows(seed, monkeypatch):
    monkeypatch.setattr(catch_up, "ENTRIES_AT_ONCE", 2)
    trio = Trio(seed)
    trio.go_on_without_it()
    send, rng = trio.cluster.replica(trio.leader)._catch_up._send, trio.cluster.rng
    trio.cluster.replica(trio.leader)._catch_up._send = lambda *request: rng.random() < 0.3 or send(*request)
    trio.cluster.restart(trio.behind)
    for _ in range(3):
        trio.write(10)
        trio.client.ask(trio.leader, wire.TriggerSnapshot(trio.client.next_id()))
    assert not trio.gets_a_snapshot()


def test_a_node_that_stores_entries_and_applies_none_keeps_its_cache_within_the_budget():
    cluster = Cluster(3, settings=replace(SETTINGS, log_cache_bytes=2000, check_quorum=False))
    leader, client = cluster.leader(), cluster.client()
    cluster.settle()
    for node in cluster.followers(leader):
        cluster.kill(node)
    for _ in range(20):
        client.send(leader, put(client, b"k", VALUE))
    cluster.run_for(0.1)
    core = cluster.replica(leader).node
    assert core.last_log_index >= core.last_applied + 20
    assert core._state.log.cached_bytes <= 2000
