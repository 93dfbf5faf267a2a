"""The work and the watches that a node counts for each client."""

from collections import defaultdict

import pytest

from raftnode.machine.kv.machine import KvMachine
from raftnode.replica.process import Process
from raftnode.replica.snapshots.snapshot_transfer import SnapshotTaking
from raftnode.wire import client as wire
from raftnode.wire import kv
from raftnode.wire.traffic import REQUEST_S, Traffic
from raftnode.wire.usage import MeasureKeys
from tests.support.replicas import Cluster, Node, put

SLOW_S = 20 * REQUEST_S


class Stage:
    """A leader, the rows of its clients, and a clock that `slow()` advances."""

    def __init__(self, monkeypatch):
        self.rows, self._patch, self._spent = defaultdict(Traffic), monkeypatch, 0.0
        monkeypatch.setattr(Process, "traffic_of", lambda _, connection: self.rows[connection.client])
        monkeypatch.setattr(Node, "clock", lambda node, real=Node.clock: real(node) + self._spent)
        self.cluster = Cluster(1)
        self.leader = self.cluster.leader()
        self.culprit, self.victim = self.cluster.client(), self.cluster.client()
        self.victim.ask(self.leader, put(self.victim, b"jobs/1"))

    def slow(self, owner, name, seconds=SLOW_S, applies=lambda *_: True):
        real = getattr(owner, name)

        def slowly(*arguments):
            self._spent += seconds * applies(*arguments)
            return real(*arguments)

        self._patch.setattr(owner, name, slowly)

    def work(self):
        return self.rows[self.culprit].work_s, self.rows[self.victim].work_s


@pytest.fixture
def stage(monkeypatch):
    return Stage(monkeypatch)


@pytest.mark.parametrize("consistency", wire.Consistency)
@pytest.mark.parametrize(("seconds", "work_s"), [(SLOW_S, 8 * SLOW_S), (REQUEST_S / 2, 0)])
def test_only_a_slow_read_of_a_batch_counts_also_if_it_was_deferred(stage, consistency, seconds, work_s):
    stage.slow(KvMachine, "_answer", seconds)
    for _ in range(8):
        for client, query in ((stage.culprit, MeasureKeys(b"", b"/", 1)), (stage.victim, kv.Get(b"jobs/1"))):
            client.send(stage.leader, wire.Read(client.next_id(), kv.encode(query), consistency))
    stage.cluster.run_for(0.1)
    assert stage.work() == (pytest.approx(work_s), 0)


def test_only_the_slow_entry_of_a_batch_counts(stage):
    stage.slow(KvMachine, "apply", applies=lambda _machine, _index, command: b"slow" in command)
    for _ in range(2):
        for client, key in ((stage.culprit, b"slow"), (stage.victim, b"quick")):
            client.send(stage.leader, put(client, key))
    stage.cluster.run_for(0.1)
    assert stage.work() == (pytest.approx(2 * SLOW_S), 0)


@pytest.mark.parametrize(
    ("owner", "name", "call"),
    [
        (KvMachine, "_answer", lambda index: wire.Watch(0, kv.encode(kv.Changes(b"jobs/", 0)), 1000)),
        (KvMachine, "evaluate", lambda index: wire.EvaluateWrite(0, kv.encode(kv.Put(b"a", b"")))),
        (KvMachine, "digest_input", lambda index: wire.GetKeysDigest(0, index)),
        (KvMachine, "describe", lambda index: wire.GetLog(0, index, index, summaries=True)),
        (Process, "details", lambda index: wire.GetDetails(0)),
    ],
)
def test_each_kind_of_slow_answer_counts(stage, owner, name, call):
    stage.slow(owner, name)
    answer = stage.culprit.ask(stage.leader, call(stage.cluster.replica(stage.leader).node.last_applied))
    assert (type(answer) is wire.Failed, stage.work()) == (False, (pytest.approx(SLOW_S), 0))


def test_the_clients_that_wait_for_a_snapshot_share_its_work(stage, monkeypatch):
    def step(taking, clock, real=SnapshotTaking.step):
        stored = real(taking, clock) if len(stage.cluster.replica(stage.leader).requests.snapshots) == 2 else None
        taking.seconds = SLOW_S
        return stored

    monkeypatch.setattr(SnapshotTaking, "step", step)
    monkeypatch.setattr("raftnode.replica.snapshots.scheduler.Snapshots._rest", lambda *_: True)
    for client in (stage.culprit, stage.victim):
        client.send(stage.leader, wire.TriggerSnapshot(0))
    stage.cluster.run_for(0.5)
    assert stage.work() == (pytest.approx(SLOW_S / 2), pytest.approx(SLOW_S / 2))


def test_a_watch_counts_until_its_answer_or_its_client_is_gone(stage):
    row, revision = stage.rows[stage.culprit], stage.cluster.replica(stage.leader).node.last_applied
    for prefix, wait_ms in ((b"a", 9000), (b"b", 500), (b"c", 9000)):
        query = kv.encode(kv.Changes(prefix, revision))
        stage.culprit.send(stage.leader, wire.Watch(stage.culprit.next_id(), query, wait_ms))
    stage.culprit.send(stage.leader, wire.GetLog(0, 900, 900, wait_ms=9000))
    counts = []
    for step in (lambda: None, lambda: stage.victim.ask(stage.leader, put(stage.victim, b"a")), stage.culprit.hang_up):
        step()
        stage.cluster.run_for(0.3)
        counts.append(row.watches)
    assert (counts, row.polls, stage.rows[stage.victim].watches) == ([3, 1, 0], 3, 0)
