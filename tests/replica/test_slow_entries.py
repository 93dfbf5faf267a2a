"""A short entry can delete 10,000 keys. A node applies such entries for a bounded time, and the rest in later turns."""

from dataclasses import replace

import pytest

from raftnode.core.storage import data_bytes
from raftnode.core.types import LogEntry
from raftnode.replica.replica import APPLYING_SECONDS
from tests.support.replicas import SETTINGS, Cluster, Observer, put

ENTRIES = 30


class SlowMachines(Observer):
    """Lets each command take more than half of a turn's time for applying."""

    def __init__(self, cluster, nodes):
        self.most_in_a_turn = self._in_turn = 0
        self._nodes = nodes
        cluster.observer = self
        for node in nodes:
            replica = cluster.replica(node)
            replica.clock = lambda real=replica.clock: real() + self._in_turn * APPLYING_SECONDS * 0.6

    def applied(self, node, index, data, outcome):
        self._in_turn += node.id in self._nodes
        self.most_in_a_turn = max(self.most_in_a_turn, self._in_turn)

    def turned(self, node, *, rests):
        self._in_turn = 0


def burst(cluster):
    client, leader = cluster.client(), cluster.leader()
    for number in range(ENTRIES):
        client.send(leader, put(client, b"k%d" % number))
    return client


@pytest.mark.parametrize("has_room", [True, False])
def test_a_burst_of_slow_entries_takes_many_turns_unless_the_backlog_is_too_large(monkeypatch, has_room):
    """The leader and the followers applied all of them in one turn, and were silent for that time."""
    if not has_room:
        monkeypatch.setattr("raftnode.replica.replica.BACKLOG_BYTES_MAX", 0)
    cluster = Cluster()
    cluster.leader()
    machines = SlowMachines(cluster, cluster.nodes)
    client = burst(cluster)
    cluster.run_for(1.0)
    assert len(client.answers) == ENTRIES
    assert [len(cluster.replica(node).machine.inner) for node in cluster.nodes] == [ENTRIES] * 3
    assert machines.most_in_a_turn == (2 if has_room else ENTRIES)


def test_a_snapshot_replaces_the_backlog():
    cluster = Cluster(settings=replace(SETTINGS, snapshot_entries=2 * ENTRIES, snapshot_trailing=0))
    leader = cluster.leader()
    follower = next(node for node in cluster.nodes.values() if node.id != leader)
    SlowMachines(cluster, [follower.id])
    schedule = follower.schedule_turn
    follower.schedule_turn = lambda delay: schedule(max(delay, 0.2))
    burst(cluster)
    cluster.run_until(lambda: len(follower.running.machine.inner) > 0, what="the first entries")
    cluster.network.cut(leader, follower.id)
    cluster.run_for(0.01)
    burst(cluster)
    burst(cluster)
    cluster.run_for(0.1)
    cluster.heal()
    while "snapshot.installed" not in follower.event_types():
        assert follower.running.node.last_applied < ENTRIES, "the backlog ended before the snapshot arrived"
        cluster.step()
    cluster.run_for(5.0)
    assert follower.running.machine.digest() == cluster.replica(leader).machine.digest()


def test_the_work_for_a_backlog_is_linear(monkeypatch):
    """Each turn copied and measured the whole backlog."""

    def counted(entries):
        measured.append(len(entries))
        return data_bytes(entries)

    measured = []
    for module in ("replica", "backlog"):
        monkeypatch.setattr(f"raftnode.replica.{module}.data_bytes", counted, raising=False)
    cluster = Cluster(1)
    cluster.leader()
    SlowMachines(cluster, cluster.nodes)
    client = burst(cluster)
    cluster.run_for(1.0)
    assert len(client.answers) == ENTRIES
    assert ENTRIES <= sum(measured) <= 3 * ENTRIES


def test_a_snapshot_also_replaces_its_own_last_entry():
    cluster = Cluster(1)
    replica = cluster.replica(cluster.leader())
    replica._backlog.add([LogEntry(1, index, b"abc") for index in (7, 8, 9)])
    replica.snapshot_installed(8)
    assert ([entry.index for entry in replica._backlog.entries], replica._backlog.size_bytes) == ([9], 3)
